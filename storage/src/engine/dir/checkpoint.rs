//! The checkpoint: a complete state as of some entry of the log, never written again.
//!
//! ```text
//!   <base>/CHECKPOINT              "checkpoint-000005-sled index 81234 term 7\n"
//!   <base>/checkpoint-000005-sled  every entry through 81234, and none beyond; see [`CheckpointFile`]
//! ```
//!
//! With the log from there on it is as good as the live engine, and takes its place if that is damaged
//! ([`Replacement`](super::Replacement)). The file says the index, so that nothing has to be opened to know how much
//! of the log is needed. It is replaced atomically, once the new checkpoint is durable and has been read back, and only
//! then is the old one removed: after a crash at any moment one of the two is named and whole.
//!
//! Earlier builds kept a second engine directory of such a name. It is not read: the next checkpoint takes its place.

use std::io;
use std::path::Path;
use std::time::SystemTime;

use super::name::{Name, Role, list};
use super::{CheckpointFile, EngineDir, Proven, io_error, parts};
use crate::engine::{EngineError, files};

pub(super) const CHECKPOINT: &str = "CHECKPOINT";

/// The checkpoint of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub(super) name: Name,
    /// The last entry of the log that is part of it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// When it was completed.
    pub made: SystemTime,
}

impl Checkpoint {
    fn parse(text: &str, made: SystemTime) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let ["index", index, "term", term] = words.get(1..)? else {
            return None;
        };
        Some(Self {
            name: Name::parse(words.first()?).filter(|name| name.role == Role::Checkpoint)?,
            index: index.parse().ok()?,
            term: term.parse().ok()?,
            made,
        })
    }

    /// The name of its file.
    pub fn name(&self) -> String {
        self.name.to_string()
    }
}

/// The checkpoint of `base`. One that is named and cannot be used is an error that says so.
pub(super) fn read(base: &Path) -> Result<Option<Checkpoint>, EngineError> {
    let path = base.join(CHECKPOINT);
    let text = files::read_text(&path).map_err(|error| io_error(&path, "read", &error))?;
    let Some(text) = text else {
        return Ok(None);
    };
    let made = path
        .metadata()
        .and_then(|metadata| metadata.modified())
        .map_err(|error| io_error(&path, "read the date of", &error))?;
    let unusable = |reason| Err(EngineError::rebuild("checkpoint", &path, reason));
    let Some(checkpoint) = Checkpoint::parse(&text, made) else {
        return unusable(format!("it does not name a checkpoint: {text:?}"));
    };
    let named = base.join(checkpoint.name());
    if named.is_dir() {
        return unusable(format!(
            "{} has an older format, which only the release that wrote it can restore",
            checkpoint.name
        ));
    }
    if !named.is_file() {
        return unusable(format!("{} does not exist", checkpoint.name));
    }
    Ok(Some(checkpoint))
}

/// Names a checkpoint, which has to be durable.
pub(super) fn write(base: &Path, name: &Name, index: u64, term: u64) -> io::Result<()> {
    let text = format!("{name} index {index} term {term}\n");
    files::replace(base, CHECKPOINT, text.as_bytes())
}

/// Whether there is, or was to be, a checkpoint.
pub(super) fn is_named(base: &Path) -> bool {
    base.join(CHECKPOINT).exists()
}

impl EngineDir {
    /// The checkpoint of `base`, without opening anything. An error that says
    /// [`EngineError::Rebuild`] means that there is one which cannot be used.
    pub fn checkpoint_of(base: &Path) -> Result<Option<Checkpoint>, EngineError> {
        read(base)
    }

    /// The checkpoint.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.checkpoint.lock().clone()
    }

    /// A file to become the next checkpoint.
    pub fn begin_checkpoint(&self) -> Result<CheckpointFile, EngineError> {
        CheckpointFile::create(&self.base, self.next_name(Role::Checkpoint)?)
    }

    /// A file to become the next checkpoint, whose records are in [`Parts`](super::Parts).
    pub fn begin_incremental_checkpoint(&self) -> Result<CheckpointFile, EngineError> {
        CheckpointFile::create_with_parts(&self.base, self.next_name(Role::Checkpoint)?)
    }

    /// Makes a file that was read back, the state with every entry of the log
    /// through `index` and none beyond, the checkpoint in place of the one before.
    pub fn complete_checkpoint(
        &self,
        proven: Proven,
        index: u64,
        term: u64,
    ) -> Result<Checkpoint, EngineError> {
        let checkpoint = Checkpoint {
            name: proven.name,
            index,
            term,
            made: SystemTime::now(),
        };
        if let Err(error) = write(&self.base, &checkpoint.name, index, term) {
            // If the new one is named nevertheless, a power loss may bring the name of the old one back: both stay.
            let is_named = |named: Checkpoint| named.name == checkpoint.name;
            if read(&self.base).is_ok_and(|named| !named.is_some_and(is_named)) {
                self.remove_unnamed(&checkpoint.name());
            }
            return Err(io_error(&self.base.join(CHECKPOINT), "write", &error));
        }
        *self.checkpoint.lock() = Some(checkpoint.clone());
        // Also one of an earlier format, which was never this directory's.
        for other in list(&self.base).unwrap_or_default() {
            if other.name.role == Role::Checkpoint && other.name != checkpoint.name {
                self.remove_unnamed(&other.text);
            }
        }
        parts::remove_unlisted(&self.base, Some(&checkpoint.name()));
        Ok(checkpoint)
    }

    /// Gives the checkpoint up. Returns the one there was.
    pub fn remove_checkpoint(&self) -> Result<Option<Checkpoint>, EngineError> {
        let path = self.base.join(CHECKPOINT);
        files::remove_if_there(&path).map_err(|error| io_error(&path, "remove", &error))?;
        let before = self.checkpoint.lock().take();
        if let Some(before) = &before {
            self.remove_unnamed(&before.name());
        }
        parts::remove_unlisted(&self.base, None);
        Ok(before)
    }

    fn remove_unnamed(&self, checkpoint: &str) {
        let path = self.base.join(checkpoint);
        if let Err(error) = files::remove_tree(&path) {
            let path = path.display();
            tracing::warn!(%error, %path, "cannot remove an old checkpoint; the next start removes it");
        }
    }
}
