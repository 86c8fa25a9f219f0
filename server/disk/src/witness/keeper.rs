//! Keeps the witnesses of a running member up to date, and notices when another program overwrites them.

use super::{FileId, NAME, Witness};
use crate::DataDir;
use rusd_raft::Log;
use rusd_raft::log::Synced;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thiserror::Error;
use tracing::warn;

/// A witness has a valid text that this process did not leave there.
#[derive(Debug, Error)]
#[error(
    "{} was overwritten while this member ran, as by `cp` into its directory. Its log and its storage may have been \
     overwritten too, so it cannot serve. Wait until the copy has ended. If the other members have a healthy quorum, \
     replace this one. Otherwise put a whole copy or a restored backup into an empty data directory",
    .0.display()
)]
pub struct Overwritten(pub PathBuf);

/// See the module.
pub struct Keeper {
    /// None for a log without serial numbers.
    fingerprint: Option<u32>,
    is_synced: bool,
    synced: Synced,
    files: [Kept; 2],
}

struct Kept {
    path: PathBuf,
    /// It stays open, because the path may come to name the witness of another directory.
    file: Option<(File, FileId)>,
    /// None while the content is unknown.
    written: Option<Witness>,
    has_warned: bool,
}

impl Keeper {
    /// It touches no file before the first [`advance`](Self::advance).
    pub fn new(dir: &DataDir, log: &Log) -> Self {
        Self {
            fingerprint: log.fingerprint(),
            is_synced: log.syncs(),
            synced: log.synced(),
            files: [&dir.log, &dir.store].map(|it| Kept {
                path: it.join(NAME),
                file: None,
                written: None,
                has_warned: false,
            }),
        }
    }

    /// Reads the witnesses back. A read error and a damaged text are no evidence.
    ///
    /// After an error the witnesses name the last synced record again. A supervisor restarts the member at once, and it
    /// must not serve the older data as if nothing was lost.
    pub fn verify(&mut self) -> Result<(), Overwritten> {
        let mut overwritten = None;
        for kept in &mut self.files {
            let (Some((file, _)), Some(written)) = (&kept.file, kept.written) else {
                continue;
            };
            match Witness::read(file) {
                Ok(Some(found)) if found == written => continue,
                Ok(Some(_)) => overwritten = Some(Overwritten(kept.path.clone())),
                Ok(None) => {}
                Err(_) => continue,
            }
            kept.written = None;
        }
        let Some(overwritten) = overwritten else {
            return Ok(());
        };
        self.advance();
        Err(overwritten)
    }

    /// Rewrites the witnesses if the log has grown. It syncs nothing. A failure is repeated by the next call.
    pub fn advance(&mut self) {
        let (Some(log), record) = (self.fingerprint, self.synced.record()) else {
            return;
        };
        for kept in &mut self.files {
            if kept.written.is_some_and(|it| it.record == record) {
                continue;
            }
            let written = kept.write(log, self.is_synced, record);
            if let Err(error) = &written
                && !std::mem::replace(&mut kept.has_warned, true)
            {
                let path = kept.path.display();
                warn!(%path, %error, "failed to record how far the Raft log is synced; retrying");
            }
            kept.written = written.ok();
        }
    }
}

impl Kept {
    fn write(&mut self, log: u32, is_synced: bool, record: u64) -> io::Result<Witness> {
        let (file, id) = match &mut self.file {
            Some(open) => open,
            closed => closed.insert(open(&self.path)?),
        };
        let witness = Witness {
            log,
            is_synced,
            record,
            file: *id,
        };
        file.write_all_at(witness.encode().as_bytes(), 0)?;
        Ok(witness)
    }
}

fn open(path: &Path) -> io::Result<(File, FileId)> {
    rusd_held_files::check(path)?;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)?;
    let id = FileId::of(&file.metadata()?);
    Ok((file, id))
}
