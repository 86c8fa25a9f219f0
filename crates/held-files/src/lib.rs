//! Notices that the files of a running member were deleted, moved or replaced.
//!
//! A member starts a [`Watch`] over its directories. The log and the storage [`hold`] each file that they keep open,
//! and [`check`] before each create, rename or delete. Those functions find the watch by the path. They do nothing for
//! a path that no member watches, as in an offline tool.
//!
//! The only evidence is that the path of something held is absent, or names another file. An I/O error changes no
//! verdict. A file that is overwritten in place stays the same file, so the member must
//! [report](Watch::note_overwritten) that.

#![forbid(unsafe_code)]

mod held;
mod lock;
#[cfg(test)]
mod tests;

pub use held::Held;
pub use lock::HeldLock;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// One for each member in this process.
static WATCHES: Mutex<Vec<Arc<Shared>>> = Mutex::new(Vec::new());

/// Watches the files of one member, until it is dropped.
pub struct Watch(Arc<Shared>);

struct Shared {
    dirs: Vec<PathBuf>,
    state: Mutex<State>,
    polled: Condvar,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    /// The flag is set while the file is missing.
    held: BTreeMap<PathBuf, (Arc<Held>, bool)>,
    /// Once it is set, the files count as missing for good.
    overwritten: Option<PathBuf>,
    is_stopping: bool,
    /// How often a comparison has found a file missing.
    absences: u64,
}

/// Why an [`attempt`] has failed.
#[derive(Debug)]
pub struct Failure<E> {
    /// What the work has returned.
    pub error: E,
    /// Whether files were missing during the work. They may have returned since.
    pub lacked_files: bool,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch_of(path: &Path) -> Option<Arc<Shared>> {
    let covers = |it: &&Arc<Shared>| it.dirs.iter().any(|dir| path.starts_with(dir));
    locked(&WATCHES).iter().rfind(covers).cloned()
}

impl State {
    /// A directory comes before what is in it.
    fn missing(&self) -> Option<PathBuf> {
        let found = self.held.iter().find(|(_, (_, is_missing))| *is_missing);
        found.map(|it| it.0).or(self.overwritten.as_ref()).cloned()
    }
}

impl Shared {
    fn hold(&self, path: &Path, is_read_only: bool) -> io::Result<()> {
        let held = (Arc::new(Held::new(path, is_read_only)?), false);
        locked(&self.state).held.insert(path.to_owned(), held);
        Ok(())
    }

    /// Compares the chosen files with their paths. A stalled disk blocks only the caller, because no lock is held.
    fn compare(&self, is_chosen: impl Fn(&Path) -> bool) -> Option<PathBuf> {
        let chosen: Vec<_> = (locked(&self.state).held.iter())
            .filter(|(path, _)| is_chosen(path))
            .map(|(_, (held, _))| held.clone())
            .collect();
        for held in chosen {
            // A file that was released meanwhile may have been deleted by its owner.
            if let Ok(is_in_place) = held.is_in_place()
                && let Some((_, is_missing)) = locked(&self.state).held.get_mut(&held.path)
            {
                *is_missing = !is_in_place;
            }
        }
        let mut state = locked(&self.state);
        state.missing().inspect(|_| state.absences += 1)
    }
}

impl Watch {
    /// Holds `dirs`, and watches all that is held below them. `wake` asks for a [`poll`](Self::poll).
    pub fn start(dirs: Vec<PathBuf>, wake: impl Fn() + Send + Sync + 'static) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            dirs,
            state: Mutex::default(),
            polled: Condvar::new(),
            wake: Box::new(wake),
        });
        shared
            .dirs
            .iter()
            .try_for_each(|it| shared.hold(it, false))?;
        locked(&WATCHES).push(shared.clone());
        Ok(Self(shared))
    }

    /// Compares all held files with their paths, and returns one that is missing.
    pub fn poll(&self) -> Option<PathBuf> {
        let missing = self.0.compare(|_| true);
        self.0.polled.notify_all();
        missing
    }

    /// Records that a file was overwritten in place, which no comparison shows. Every later [`check`] fails.
    pub fn note_overwritten(&self, path: &Path) {
        locked(&self.0.state).overwritten = Some(path.to_owned());
    }

    /// From now on, [`wait`] fails as [`check`] does.
    pub fn end_waits(&self) {
        locked(&self.0.state).is_stopping = true;
        self.0.polled.notify_all();
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end_waits();
        locked(&WATCHES).retain(|it| !Arc::ptr_eq(it, &self.0));
    }
}

/// Watches a directory, or a file that the caller keeps open for writing.
pub fn hold(path: &Path) -> io::Result<()> {
    watch_of(path).map_or(Ok(()), |it| it.hold(path, false))
}

/// Watches a file that the caller may have opened only for reading. That takes a descriptor.
pub fn hold_read_only(path: &Path) -> io::Result<()> {
    watch_of(path).map_or(Ok(()), |it| it.hold(path, true))
}

/// Stops watching a path and all below it. Call it before the path is deleted.
pub fn release(path: &Path) {
    if let Some(watch) = watch_of(path) {
        (locked(&watch.state).held).retain(|it, _| !it.starts_with(path));
    }
}

/// Fails if `path` may now belong to someone else, or if any file of its member is known to be missing.
pub fn check(path: &Path) -> io::Result<()> {
    if let Some(watch) = watch_of(path)
        && let Some(missing) = watch.compare(|it| path.starts_with(it))
    {
        (watch.wake)();
        let text = format!("{} was deleted, moved or replaced", missing.display());
        return Err(io::Error::other(text));
    }
    Ok(())
}

/// As [`check`], but waits until the files have returned or the member stops. It is for work that cannot be skipped.
pub fn wait(path: &Path) -> io::Result<()> {
    check(path).or_else(|error| {
        let has_returned = watch_of(path).is_some_and(|watch| {
            let waits = |it: &mut State| !it.is_stopping && it.missing().is_some();
            let state = watch.polled.wait_while(locked(&watch.state), waits);
            state.is_ok_and(|it| it.missing().is_none())
        });
        has_returned.then_some(()).ok_or(error)
    })
}

/// Runs idempotent work after a [`wait`]. It runs once more if the files have gone missing in the middle of it.
pub fn when_present<T>(path: &Path, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    wait(path)?;
    attempt(path, &mut work).or_else(|failure| match failure.lacked_files {
        true => wait(path).and_then(|()| work()),
        false => Err(failure.error),
    })
}

/// Runs work on `path`, and tells whether missing files explain its failure. A [`check`] afterwards could not tell,
/// because they may have returned by then.
pub fn attempt<T, E>(path: &Path, work: impl FnOnce() -> Result<T, E>) -> Result<T, Failure<E>> {
    let absences = || watch_of(path).map(|it| locked(&it.state).absences);
    let before = absences();
    work().map_err(|error| Failure {
        error,
        lacked_files: check(path).is_err() || absences() != before,
    })
}

/// Whether a file of any member in this process is known to be missing.
pub fn is_any_missing() -> bool {
    (locked(&WATCHES).iter()).any(|it| locked(&it.state).missing().is_some())
}
