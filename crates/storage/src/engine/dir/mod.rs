//! The directory of the live engine, its checkpoint, and how another takes its place.
//!
//! ```text
//!   <base>/CURRENT                  "engine-000002-sled\n"
//!   <base>/engine-000002-sled/      the live engine
//!   <base>/engine-000003-redb/      being rewritten, not switched to yet
//!   <base>/CHECKPOINT               "checkpoint-000005-sled index 81234 term 7\n"
//!   <base>/checkpoint-000005-sled   a complete state; see [`Checkpoint`]
//!   <base>/checkpoint-parts/        the records of a large checkpoint; see [`Parts`]
//!   <base>/damaged-000001-sled/     moved aside, for a human to look at
//! ```
//!
//! `CURRENT` and `CHECKPOINT` are [`SmallFile`](super::SmallFile)s. What they name is complete and durable before it is
//! named. Engines and checkpoints that neither names are left by a crash, and [`EngineDir::tidy`] removes them. What
//! was moved aside is never deleted.
//!
//! Defragmentation, installing a snapshot and changing to another engine are
//! all the same: [`EngineDir::begin_rewrite`], fill, [`EngineDir::switch`]. A
//! checkpoint is [`EngineDir::begin_checkpoint`], fill, [`CheckpointFile::prove`],
//! [`EngineDir::complete_checkpoint`]. An engine that does not open is replaced
//! by a [`Replacement`].

mod checkpoint;
mod checkpoint_file;
mod current;
mod import;
mod name;
mod parts;
mod replacement;
mod spare;
#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use self::current::CURRENT;
use self::name::{Listed, Name, Role, list, number_after};
use super::files::{self, Stamp};
use super::{Engine, EngineError, EngineKind, EngineOptions, Inspected, SmallFile, check_room};

pub use self::checkpoint::Checkpoint;
pub use self::checkpoint_file::{CheckpointFile, Proven};
pub use self::import::Import;
pub use self::parts::{PartFrame, PartPage, Parts, SealedParts};
pub use self::replacement::Replacement;
pub use self::spare::Spare;

struct Live {
    name: Name,
    engine: Arc<dyn Engine>,
}

/// A data directory with one live engine in it.
pub struct EngineDir {
    base: PathBuf,
    options: EngineOptions,
    live: Mutex<Live>,
    on_full: OnceLock<super::OnFull>,
    checkpoint: Mutex<Option<Checkpoint>>,
    /// The checkpoint's file and its list, when they were written or first seen.
    stamps: Mutex<[Option<Stamp>; 2]>,
    /// The highest number of a directory so far.
    last_number: Mutex<u64>,
}

/// An engine that is being filled, to take the place of the live one.
pub struct Rewrite {
    name: Name,
    dir: PathBuf,
    engine: Arc<dyn Engine>,
}

impl Rewrite {
    /// The engine to fill.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// Where it is.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether more may be written to it. It fails while there still is some
    /// space: a full disk would end the live engine and the log as well.
    pub fn check_room(&self) -> Result<(), EngineError> {
        check_room(&self.dir, 0)
    }

    /// Gives up: closes the engine and removes its directory.
    pub fn abandon(self) -> Result<(), EngineError> {
        remove(&self.dir, &*self.engine)
    }
}

/// An engine that was replaced. Readers may still be at it.
pub struct Retired {
    dir: PathBuf,
    engine: Arc<dyn Engine>,
}

impl Retired {
    /// Closes the engine, which makes calls of whoever still reads from it
    /// fail, and removes its directory. If this is never called the next open
    /// removes it.
    pub fn destroy(self) -> Result<(), EngineError> {
        // The live engine has all that this one fails to write.
        let _unwanted = self.engine.close();
        super::destroy(&self.dir)
    }
}

fn remove(dir: &Path, engine: &dyn Engine) -> Result<(), EngineError> {
    // Closing fails where the disk is full: nobody wants what it could not write,
    // and its space is wanted back.
    let closed = engine.close();
    super::destroy(dir)?;
    closed
}

fn hold(dir: &Path, kind: EngineKind) -> io::Result<()> {
    rusd_held_files::hold(dir)?;
    kind.open_file(dir)
        .map_or(Ok(()), |it| rusd_held_files::hold(&it))
}

fn io_error(path: &Path, action: &str, error: &io::Error) -> EngineError {
    EngineError::io("engine directory", path, action, error)
}

fn examine(path: &Path) -> Result<Option<fs::Metadata>, EngineError> {
    files::examine(path).map_err(|error| io_error(path, "examine", &error))
}

fn is_dir(path: &Path) -> Result<bool, EngineError> {
    Ok(examine(path)?.is_some_and(|it| it.is_dir()))
}

/// Whether `base` has a file that names an engine or a checkpoint.
fn names_anything(base: &Path) -> Result<bool, EngineError> {
    Ok(SmallFile::new(base, CURRENT).try_exists()?
        || SmallFile::new(base, checkpoint::CHECKPOINT).try_exists()?)
}

/// Creates an empty engine that is marked as unfinished.
fn create(dir: &Path, options: &EngineOptions) -> Result<Arc<dyn Engine>, EngineError> {
    current::begin(dir)?;
    super::open(dir, options).inspect_err(|_| {
        // Half an engine may be what fills the disk. If it stays, the next start removes it.
        let _left = super::destroy(dir);
    })
}

/// The highest number in a name so far. What `CURRENT` names may be gone, and its name must not be used again.
fn highest_number(base: &Path) -> Result<u64, EngineError> {
    let listed = list(base)?.into_iter().map(|listed| listed.name);
    let numbers = listed.chain(current::named(base)).map(|name| name.number);
    Ok(numbers.max().unwrap_or(0))
}

impl EngineDir {
    /// Opens the live engine of `base`, creating the first one if there is
    /// none, and [tidies](Self::tidy) the directory.
    ///
    /// Fails if it is of another kind than `options` ask for. If it is damaged
    /// the error says [`EngineError::Rebuild`] and nothing is changed; see
    /// [`Replacement`].
    pub fn open(base: &Path, options: &EngineOptions) -> Result<Self, EngineError> {
        let dir = Self::open_untidied(base, options)?;
        dir.tidy()?;
        Ok(dir)
    }

    /// As [`open`](Self::open), but it removes nothing. It is for a caller that has yet to verify the engine.
    pub fn open_untidied(base: &Path, options: &EngineOptions) -> Result<Self, EngineError> {
        fs::create_dir_all(base).map_err(|error| io_error(base, "create", &error))?;
        let mut number = highest_number(base)?;
        let (name, engine) = match current::read(base)? {
            Some(name) => {
                check_kind(base, name.kind, options.kind)?;
                let engine = super::open_existing(&base.join(name.to_string()), options)?;
                (name, engine)
            }
            None => {
                number = number_after(base, number)?;
                let name = Name {
                    role: Role::Engine,
                    number,
                    kind: options.kind,
                };
                let engine = create(&base.join(name.to_string()), options)?;
                engine.persist()?;
                current::write(base, &name)?;
                (name, engine)
            }
        };
        Self::with(base, options, Live { name, engine }, number)
    }

    fn with(
        base: &Path,
        options: &EngineOptions,
        live: Live,
        last_number: u64,
    ) -> Result<Self, EngineError> {
        let checkpoint = match checkpoint::read(base) {
            Err(error) if error.is_rebuild() => {
                tracing::warn!(%error, "the checkpoint is unusable; a new one will be created when the next is due");
                None
            }
            checkpoint => checkpoint?,
        };
        let stamps = checkpoint.as_ref().map(|it| it.stamps(base));
        Ok(Self {
            base: base.to_owned(),
            options: options.clone(),
            on_full: OnceLock::new(),
            live: Mutex::new(live),
            checkpoint: Mutex::new(checkpoint),
            stamps: Mutex::new(stamps.unwrap_or_default()),
            last_number: Mutex::new(last_number),
        })
    }

    /// Opens the live engine of `base` without a change to any file. None if there has never been one. It fails as
    /// [`open`](Self::open) does, or with [`EngineError::Full`] if the temporary directory cannot take a copy of sled.
    pub fn inspect(base: &Path, options: &EngineOptions) -> Result<Option<Inspected>, EngineError> {
        let live = is_dir(base)?.then(|| current::read(base)).transpose()?;
        let Some(name) = live.flatten() else {
            return Ok(None);
        };
        check_kind(base, name.kind, options.kind)?;
        Inspected::open(&base.join(name.to_string()), options).map(Some)
    }

    /// Removes the engines and checkpoints that are not in use, and repairs the files that name those in use. Call it
    /// before the first copy begins, and only if the live engine is known to hold the data.
    pub fn tidy(&self) -> Result<(), EngineError> {
        let (live, checkpoint) = (self.live.lock().name.clone(), self.checkpoint());
        for found in list(&self.base)? {
            let is_in_use = match (found.name.role, &checkpoint) {
                (Role::Engine, _) => found.name == live,
                (Role::Checkpoint, Some(kept)) => kept.name == found.name,
                // If `CHECKPOINT` is damaged, any of them may be the checkpoint.
                (Role::Checkpoint, None) => checkpoint::is_named(&self.base),
                (Role::Damaged, _) => true,
            };
            if !is_in_use {
                tracing::info!(
                    directory = found.text,
                    "removing an unused storage engine directory"
                );
                super::destroy(&self.base.join(&found.text))?;
            }
        }
        current::repair(&self.base, &live);
        checkpoint::repair(&self.base);
        Ok(())
    }

    /// The small files of `base` that do not match their checksummed copies. [`open`](Self::open) repairs them.
    pub fn damaged_files(base: &Path) -> Vec<PathBuf> {
        let live = current::read(base).ok().flatten();
        let live = live.map(|name| base.join(name.to_string()));
        let own = [CURRENT, checkpoint::CHECKPOINT].map(|name| SmallFile::new(base, name));
        let mark = live.as_deref().map(super::format::file);
        let files = own.into_iter().chain(mark).filter(|it| it.is_damaged());
        files.map(SmallFile::path).collect()
    }

    /// The directory that holds the engines and the checkpoint.
    pub fn base(&self) -> &Path {
        &self.base
    }

    /// The engine that the data of `base` is of, as far as names tell; `None` if
    /// there is none, or none that is on disk.
    pub fn kind_of(base: &Path) -> Result<Option<EngineKind>, EngineError> {
        if !is_dir(base)? {
            return Ok(None);
        }
        let live = match current::read(base) {
            Err(error) if error.is_rebuild() => None,
            live => live?,
        };
        let name = match live {
            Some(live) => Some(live),
            None => {
                let others = list(base)?.into_iter().map(|listed| listed.name);
                let others = others.filter(|name| name.role != Role::Damaged);
                others.max_by_key(|name| name.number)
            }
        };
        let kind = name.map(|name| name.kind);
        Ok(kind.filter(|kind| *kind != EngineKind::Memory))
    }

    /// Whether there is, or was, anything in `base`: an engine, a checkpoint, or
    /// a file that names one. What was moved aside does not count.
    pub fn holds_anything(base: &Path) -> Result<bool, EngineError> {
        if !is_dir(base)? {
            return Ok(false);
        }
        let named = names_anything(base)?;
        let is_live = |found: &Listed| found.name.role != Role::Damaged;
        Ok(named || list(base)?.iter().any(is_live))
    }

    /// The live engine.
    pub fn engine(&self) -> Arc<dyn Engine> {
        self.live.lock().engine.clone()
    }

    /// The directory of the live engine.
    pub fn engine_dir(&self) -> PathBuf {
        self.base.join(self.live.lock().name.to_string())
    }

    /// Has the member's [watch](rusd_held_files::Watch) cover the live engine. It then follows each switch.
    pub fn hold_live(&self) -> io::Result<()> {
        hold(&self.engine_dir(), self.options.kind)
    }

    /// Drops the live engine's files from the kernel's page cache, so that reads ask the disk.
    pub(crate) fn forget_cached(&self) -> Result<(), EngineError> {
        let dir = self.engine_dir();
        let forget = || -> io::Result<()> {
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                if entry.file_type()?.is_file() {
                    files::forget_cached(&fs::File::open(entry.path())?)?;
                }
            }
            Ok(())
        };
        forget().map_err(|error| io_error(&dir, "read", &error))
    }

    /// What engines are opened with.
    pub fn options(&self) -> &EngineOptions {
        &self.options
    }

    /// A name that nothing has had yet.
    fn next_name(&self, role: Role) -> Result<Name, EngineError> {
        let mut last = self.last_number.lock();
        *last = number_after(&self.base, *last)?;
        Ok(Name {
            role,
            number: *last,
            kind: self.options.kind,
        })
    }

    /// The least and the most disk space that a rewrite of the live engine is expected to take.
    fn rewrite_bytes(&self) -> Result<(u64, u64), EngineError> {
        let engine = self.engine();
        let (stats, logical_bytes) = (engine.stats()?, engine.tally().unwrap_or_default().bytes);
        let unused_bytes = stats.reclaimable_bytes(logical_bytes);
        let used_bytes = stats.disk_bytes.saturating_sub(unused_bytes);
        // Pages are not full, so the copy can be larger than its records.
        let most_bytes = match stats.free_bytes {
            Some(_) => used_bytes,
            None => stats.disk_bytes.min(3 * logical_bytes),
        };
        Ok((used_bytes.min(logical_bytes), most_bytes + most_bytes / 8))
    }

    /// Fails, with the amounts, if a rewrite of the live engine cannot fit on the disk. One that may fit is tried.
    pub fn check_rewrite_room(&self) -> Result<(), EngineError> {
        let (least_bytes, _) = self.rewrite_bytes()?;
        check_room(&self.base, least_bytes).map_err(|error| self.explain_rewrite(error))
    }

    /// Replaces a rewrite's lack of space by an error that names the space for the whole copy. Call it once the
    /// unfinished copy is removed.
    pub fn explain_rewrite(&self, error: EngineError) -> EngineError {
        match (&error, self.rewrite_bytes()) {
            (EngineError::Full { .. }, Ok((_, most_bytes))) => {
                check_room(&self.base, most_bytes).err().unwrap_or(error)
            }
            _ => error,
        }
    }

    /// Lets the live engine, and a switch to another one, wait when the disk is full. Only the first call counts.
    pub fn on_full(&self, repeat: super::OnFull) {
        self.engine().on_full(self.on_full.get_or_init(|| repeat));
    }

    /// A fresh, empty engine beside the live one.
    pub fn begin_rewrite(&self) -> Result<Rewrite, EngineError> {
        self.begin_rewrite_as(&self.options)
    }

    /// The same, of any kind. After a switch to another kind, open the directory anew.
    pub fn begin_rewrite_as(&self, options: &EngineOptions) -> Result<Rewrite, EngineError> {
        let name = Name {
            kind: options.kind,
            ..self.next_name(Role::Engine)?
        };
        let dir = self.base.join(name.to_string());
        let engine = create(&dir, options)?;
        Ok(Rewrite { name, dir, engine })
    }

    /// Makes a rewritten engine the live one: persists it, then replaces
    /// `CURRENT`. After power loss one of the two is live, whole.
    pub fn switch(&self, rewrite: Rewrite) -> Result<Retired, EngineError> {
        self.switch_after(rusd_held_files::wait, rewrite)
    }

    /// As [`switch`](Self::switch), but it fails while files are missing. `CURRENT` may then name either engine, so
    /// keep the Raft log until [`name_live`](Self::name_live) succeeds.
    pub fn try_switch(&self, rewrite: Rewrite) -> Result<Retired, EngineError> {
        let dir = rewrite.dir.clone();
        let switched = self.switch_after(rusd_held_files::check, rewrite);
        switched.inspect_err(|_| rusd_held_files::release(&dir))
    }

    /// Writes the name of the live engine to `CURRENT` again.
    pub fn name_live(&self) -> Result<(), EngineError> {
        current::write(&self.base, &self.live.lock().name)
    }

    fn switch_after(
        &self,
        find_files: fn(&Path) -> io::Result<()>,
        rewrite: Rewrite,
    ) -> Result<Retired, EngineError> {
        let on_full = self.on_full.get();
        on_full.inspect(|repeat| rewrite.engine.on_full(repeat));
        rewrite.engine.persist()?;
        find_files(&self.base)
            .and_then(|()| hold(&rewrite.dir, rewrite.name.kind))
            .map_err(|error| io_error(&rewrite.dir, "examine", &error))?;
        // Readers of the live engine must not wait for space too, so each attempt takes the lock anew.
        let name = || {
            let live = self.live.lock();
            current::write(&self.base, &rewrite.name).map(|()| live)
        };
        let mut named = rusd_held_files::attempt(&self.base, name).or_else(|failure| {
            match failure.lacked_files && find_files(&self.base).is_ok() {
                true => name(),
                false => Err(failure.error),
            }
        });
        if let (Err(EngineError::Full { .. }), Some(repeat)) = (&named, on_full) {
            let _also_in_named = repeat(&mut || {
                named = name();
                match named {
                    Err(EngineError::Full { .. }) => Err(std::io::ErrorKind::StorageFull.into()),
                    _ => Ok(()),
                }
            });
        }
        let mut live = named?;
        let old = std::mem::replace(
            &mut *live,
            Live {
                name: rewrite.name,
                engine: rewrite.engine,
            },
        );
        let dir = self.base.join(old.name.to_string());
        rusd_held_files::release(&dir);
        Ok(Retired {
            dir,
            engine: old.engine,
        })
    }
}

fn check_kind(base: &Path, found: EngineKind, wanted: EngineKind) -> Result<(), EngineError> {
    if found == wanted {
        return Ok(());
    }
    let reason = format!(
        "the data was written by the engine \"{found}\" but --storage-engine asks for \
         \"{wanted}\"; start with --storage-engine={found}, or move the data over first, with `rusdutl migrate`"
    );
    Err(EngineError::fatal("engine directory", base, reason))
}
