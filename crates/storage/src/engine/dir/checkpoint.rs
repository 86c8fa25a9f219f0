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
use std::sync::Arc;
use std::time::SystemTime;

use super::name::{Name, Role, list};
use super::{CheckpointFile, EngineDir, Proven, checkpoint_file, examine, io_error, parts};
use crate::engine::files::Stamp;
use crate::engine::{
    Engine, EngineError, Inspected, Memory, Op, SmallFile, Tree, WriteBatch, files,
};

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
    is_checked: bool,
}

impl Checkpoint {
    fn parse(text: &str, made: SystemTime, is_checked: bool) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let ["index", index, "term", term] = words.get(1..)? else {
            return None;
        };
        Some(Self {
            name: Name::parse(words.first()?).filter(|name| name.role == Role::Checkpoint)?,
            index: index.parse().ok()?,
            term: term.parse().ok()?,
            made,
            is_checked,
        })
    }

    /// The name of its file.
    pub fn name(&self) -> String {
        self.name.to_string()
    }

    /// Whether a checksum vouches for `index` and `term`. Earlier releases wrote none.
    pub fn is_checked(&self) -> bool {
        self.is_checked
    }

    pub(super) fn stamps(&self, base: &Path) -> [Option<Stamp>; 2] {
        [base.join(self.name()), parts::list_path(base, &self.name())].map(|path| Stamp::of(&path))
    }

    /// Reads all of it and verifies every checksum, with the memory of one frame. Returns its metadata and members.
    /// `goes_on` is given the bytes of each frame, and may pause. If it says no, the result is [`EngineError::Closed`].
    pub fn verify(
        &self,
        base: &Path,
        goes_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Inspected, EngineError> {
        let (path, outline) = (base.join(self.name()), Memory::new());
        let trees = [Tree::Meta, Tree::Member].map(Tree::prefix);
        let is_kept = |op: &&Op| op.key().first().is_some_and(|tree| trees.contains(tree));
        checkpoint_file::visit(&path, &mut |changes| {
            let mut kept = WriteBatch::new();
            // Copies, because a slice would keep its whole frame in memory.
            for op in changes.ops().iter().filter(is_kept) {
                match op {
                    Op::Put { key, value } => kept.put(key.to_vec(), value.to_vec()),
                    Op::Delete { key } => kept.delete(key.to_vec()),
                }
            }
            outline.write(&kept)?;
            let engine = "checkpoint";
            let goes_on = goes_on(changes.bytes() as u64);
            goes_on.then_some(()).ok_or(EngineError::Closed { engine })
        })?;
        Ok(Inspected::of(Arc::new(outline), &path))
    }

    /// Restores it to the temporary directory. [`EngineError::Full`] means that there is no room for that.
    pub fn inspect(&self, base: &Path) -> Result<Inspected, EngineError> {
        let path = base.join(self.name());
        let copy = Inspected::temporary(&path, EngineDir::checkpoint_bytes(base))?;
        checkpoint_file::restore(&path, &**copy.engine(), &mut |_| {})?;
        Ok(copy)
    }
}

/// The checkpoint of `base`. One that is named and cannot be used is an error that says so.
pub(super) fn read(base: &Path) -> Result<Option<Checkpoint>, EngineError> {
    let file = SmallFile::new(base, CHECKPOINT);
    let path = file.path();
    let copies = file.read();
    let copies = copies.map_err(|error| io_error(&path, "read", &error))?;
    let unusable = |reason: String| EngineError::rebuild("checkpoint", &path, reason);
    let find = |text: &str, is_checked| {
        let checkpoint = Checkpoint::parse(text, SystemTime::UNIX_EPOCH, is_checked);
        let checkpoint = checkpoint
            .ok_or_else(|| unusable(format!("it does not name a checkpoint: {text:?}")))?;
        match examine(&base.join(checkpoint.name()))? {
            Some(found) if found.is_dir() => Err(unusable(format!(
                "{} has an older format, which only the release that wrote it can restore",
                checkpoint.name
            ))),
            Some(found) => Ok(Checkpoint {
                made: found.modified().unwrap_or(checkpoint.made),
                ..checkpoint
            }),
            None => Err(unusable(format!(
                "{} cannot be read: it is missing",
                checkpoint.name
            ))),
        }
    };
    match copies.checked.map(|text| find(&text, true)) {
        None | Some(Err(EngineError::Rebuild { .. })) => {
            copies.plain.map(|text| find(&text, false)).transpose()
        }
        found => found.transpose(),
    }
}

fn text(name: &Name, index: u64, term: u64) -> String {
    format!("{name} index {index} term {term}\n")
}

/// Names a checkpoint, which has to be durable.
pub(super) fn write(base: &Path, name: &Name, index: u64, term: u64) -> io::Result<()> {
    SmallFile::new(base, CHECKPOINT).write(&text(name, index, term))
}

/// Makes the copies of `CHECKPOINT` agree again. The file of an earlier release gets no checksum, because its text may
/// be damaged already.
pub(super) fn repair(base: &Path) {
    let file = SmallFile::new(base, CHECKPOINT);
    match read(base) {
        Ok(Some(found)) if found.is_checked || file.is_damaged() => {
            file.repair(&text(&found.name, found.index, found.term));
        }
        // An earlier release has removed the checkpoint, and left the copy. If that stays, it is ignored.
        Ok(None) if file.exists() => drop(file.remove()),
        _ => {}
    }
}

/// Whether there is, or was to be, a checkpoint.
pub(super) fn is_named(base: &Path) -> bool {
    SmallFile::new(base, CHECKPOINT).exists()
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

    /// What the checkpoints of `base` take on the disk, finished or not.
    pub fn checkpoint_bytes(base: &Path) -> u64 {
        let listed = list(base).unwrap_or_default().into_iter();
        let files = listed.filter(|it| it.name.role == Role::Checkpoint);
        let bytes = files.filter_map(|it| Some(base.join(it.text).metadata().ok()?.len()));
        bytes.sum::<u64>() + parts::disk_bytes(base)
    }

    /// What the engines beside the live one take on the disk: copies in progress, and engines that were replaced.
    pub fn copies_bytes(&self) -> u64 {
        let live = self.live.lock().name.clone();
        let listed = list(&self.base).unwrap_or_default().into_iter();
        let copies = listed.filter(|it| it.name.role == Role::Engine && it.name != live);
        let bytes = copies.filter_map(|it| files::bytes_below(&self.base.join(it.text)).ok());
        bytes.sum()
    }

    /// Whether another process has changed or removed the checkpoint's file or its list. [`Parts`](super::Parts)
    /// watches the parts.
    pub fn is_checkpoint_disturbed(&self) -> bool {
        let found = self.checkpoint().map(|it| it.stamps(&self.base));
        found.is_some_and(|found| found != *self.stamps.lock())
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
            is_checked: true,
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
        *self.stamps.lock() = checkpoint.stamps(&self.base);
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
        let file = SmallFile::new(&self.base, CHECKPOINT);
        let removed = file.remove();
        removed.map_err(|error| io_error(&file.path(), "remove", &error))?;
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
