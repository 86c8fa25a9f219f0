//! Refuses a source whose files show that it lacks acknowledged writes.

use crate::Result;
use crate::cli::Args;
use crate::source::{HashCheck, at, open_wal};
use rusd_etcd_files::adoption::{Pair, check_pair, closer_member};
use rusd_etcd_files::wal::Tail;
use rusd_settings::Urls;
use rusd_state::StateMachine;
use rusd_storage::ReadAt;
use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};

/// What a command does about such evidence.
#[derive(Clone, Copy)]
pub struct Verdict<'a> {
    args: Args<'a>,
    refuses: bool,
}

impl<'a> Verdict<'a> {
    /// Only the commands that make a directory or a snapshot refuse.
    pub fn of(args: Args<'a>, check: HashCheck) -> Self {
        let refuses = check == HashCheck::Required && !args.is_set("allow-missing-writes");
        Self { args, refuses }
    }

    pub fn judge(self, evidence: Option<impl Display>) -> Result {
        let Some(evidence) = evidence else {
            return Ok(());
        };
        let source = self.args.path("SOURCE").ok_or("SOURCE is missing")?;
        let text = at(source)(format!("it may lack acknowledged writes: {evidence}"));
        if self.refuses {
            return Err(format!("{text}. To accept the loss, pass --allow-missing-writes").into());
        }
        eprintln!("Warning: {text}");
        Ok(())
    }

    /// Judges a `--source-wal-dir`. The backends of all members are alike, so only the flags of a restore can tell that
    /// it is another member's, which may have lagged.
    pub fn judge_owner(self, pair: &Pair) -> Result {
        let given =
            |name| self.args.0.value_source(name) == Some(clap::parser::ValueSource::CommandLine);
        let name = self
            .args
            .optional::<String>("name")
            .filter(|_| given("name"));
        let flag = "initial-advertise-peer-urls";
        let urls = self.args.optional::<Urls>(flag).filter(|_| given(flag));
        let urls = urls.map(Urls::to_strings).unwrap_or_default();
        let other = closer_member(&pair.members, pair.member, name.map(String::as_str), &urls);
        let other = other.filter(|_| self.args.path("source-wal-dir").is_some());
        self.judge(other.map(|other| {
            format!(
                "its write-ahead log belongs to member {}, but --name and --initial-advertise-peer-urls are those of \
                 member {:x} ({:?}). Give the --wal-dir that etcd had with this data directory as --source-wal-dir",
                pair.member, other.id, other.name
            )
        }))
    }

    /// Judges etcd's `snap/db` by the WAL that may still lie beside it. A WAL that cannot be read shows nothing.
    pub fn judge_backend(self, path: &Path, image: &File, machine: &mut StateMachine) -> Result {
        let Some((dir, tail)) = self
            .refuses
            .then(|| tail_beside(path, image, machine))
            .flatten()
        else {
            return Ok(());
        };
        // etcd 3.4 does not note in its backend that it has applied a request which changed nothing.
        let before = machine.views().peek().revision();
        let has_changes = tail.has_writes()
            && (tail.replay(machine).is_err() || machine.views().peek().revision() != before);
        self.judge(has_changes.then(|| {
            let dir = dir.display();
            format!("the write-ahead log in {dir} has later writes. Give the data directory as the source")
        }))
    }
}

fn tail_beside(backend: &Path, image: &File, machine: &StateMachine) -> Option<(PathBuf, Tail)> {
    let path = std::path::absolute(backend)
        .ok()
        .filter(|it| it.ends_with("snap/db"))?;
    let dir = path.parent()?.with_file_name("wal");
    let files = open_wal(&dir).ok()?;
    check_pair(image, &files).ok()?;
    Some((dir, Tail::read_all(machine, &files).ok()?))
}
