//! An access file on disk: reads it and the passwords that it names, and gives each mistake its line.

use super::file::{Declared, Fault, Password, checked_password};
use super::plan::{self, Change};
use super::render::name;
use super::state::State;
use crate::Result;
use rusd_command_line::FileKind;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// About 100,000 users with a role each.
const BYTES_MAX: usize = 16 << 20;
const FAULTS_SHOWN: usize = 5;

pub struct Source {
    path: PathBuf,
    content: Vec<u8>,
    pub file: Declared,
    pub prunes: bool,
}

impl Source {
    pub fn open(path: &Path, prunes: bool) -> Result<Self> {
        let mut content = Vec::new();
        let opened = File::open(if path == Path::new("-") {
            Path::new("/dev/stdin")
        } else {
            path
        });
        let read = opened.and_then(|it| it.take(BYTES_MAX as u64 + 1).read_to_end(&mut content));
        if read.map_err(|error| format!("cannot read {}: {error}", path.display()))? > BYTES_MAX {
            return Err(format!(
                "{} is longer than {BYTES_MAX} bytes: split it",
                path.display()
            ));
        }
        let mut source = Self {
            path: path.into(),
            content,
            file: Declared::default(),
            prunes,
        };
        let text = str::from_utf8(&source.content).map_err(|error| {
            (
                error.valid_up_to(),
                "this is not UTF-8: save the file as UTF-8".into(),
            )
        });
        source.file = text
            .and_then(Declared::parse)
            .map_err(|it| source.locate(&it))?;
        if prunes && !source.file.is_whole_cluster {
            return Err(format!(
                "--prune deletes all that {} does not name. If the file names the whole cluster, add \
                 `whole-cluster = true` as its first line",
                path.display()
            ));
        }
        Ok(source)
    }

    fn locate(&self, (offset, text): &Fault) -> String {
        let breaks = self.content.iter().take(*offset).filter(|it| **it == b'\n');
        format!(
            "{}, line {}: {text}",
            self.path.display(),
            breaks.count() + 1
        )
    }

    /// The state of a cluster, unless the file needs quotas or limits that the cluster lacks.
    pub fn comparable(&self, (now, has_policies): (State, bool)) -> Result<State> {
        match self
            .file
            .state
            .policies
            .keys()
            .next()
            .filter(|_| !has_policies)
        {
            Some(subject) => Err(format!(
                "{} has a {subject}, but the endpoint runs etcd: remove the quotas and limits from the file",
                self.path.display()
            )),
            None => Ok(now),
        }
    }

    pub fn changes(&self, now: &State) -> Vec<Change> {
        plan::changes(now, &self.file.state, self.prunes)
    }

    /// Fails if the file must not be applied to this state.
    pub fn check(&self, now: &State) -> Result<()> {
        let faults = plan::obstacles(now, &self.file, self.prunes);
        let mut shown = Vec::from_iter(faults.iter().take(FAULTS_SHOWN).map(|it| self.locate(it)));
        shown.extend(
            (faults.len() > FAULTS_SHOWN)
                .then(|| format!("and {} more", faults.len() - FAULTS_SHOWN)),
        );
        if shown.is_empty() {
            Ok(())
        } else {
            Err(shown.join("; "))
        }
    }

    /// The passwords of the new users and of those in `renewed`. No other password is read.
    pub fn passwords(
        &self,
        now: &State,
        renewed: &BTreeSet<&String>,
    ) -> Result<BTreeMap<String, String>> {
        if let Some(user) = renewed
            .iter()
            .find(|it| !self.file.logins.contains_key(**it))
        {
            return Err(format!(
                "--set-password: {} has no user {}",
                self.path.display(),
                name(user)
            ));
        }
        let mut passwords = BTreeMap::new();
        for (user, (offset, source)) in &self.file.logins {
            let is_renewed = renewed.contains(user);
            let (origin, content) = match source {
                _ if now.users.contains_key(user) && !is_renewed => continue,
                Password::File(file) => {
                    let path = self.path.with_file_name("").join(file);
                    (
                        path.display().to_string(),
                        FileKind::Password
                            .read_text(path)
                            .map_err(|it| it.to_string()),
                    )
                }
                // The standard error quotes a value that is not UTF-8.
                Password::Variable(variable) => (
                    format!("${variable}"),
                    std::env::var(variable).map_err(|_| "it is not set, or is not UTF-8".into()),
                ),
                _ if is_renewed => (
                    "the file".into(),
                    Err("give the user password-file or password-env".into()),
                ),
                _ => continue,
            };
            let password = content.and_then(|it| Ok(checked_password(&it)?));
            let explain = |error| {
                self.locate(&(
                    *offset,
                    format!(
                        "cannot take the password of {} from {origin}: {error}",
                        name(user)
                    ),
                ))
            };
            passwords.insert(user.clone(), password.map_err(explain)?);
        }
        Ok(passwords)
    }
}
