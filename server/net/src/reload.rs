//! A value that is made of files, and made again when one of them changes.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// Files that were of no use are tried again this often: the fault may have been the system's.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The newest good value. Whoever asks looks at the files, so a change counts from the next use on, with no signal and
/// no thread.
pub struct Reloading<T> {
    what: &'static str,
    paths: Vec<PathBuf>,
    parse: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    value: Arc<T>,
    stamps: Vec<Option<Stamp>>,
    retry_at: Option<Instant>,
}

/// What differs once a file is written, replaced, or reached through another link.
#[derive(PartialEq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

fn stamps(paths: &[PathBuf]) -> Vec<Option<Stamp>> {
    let files = paths.iter().map(|path| path.metadata().ok());
    let stamp = |file: std::fs::Metadata| Stamp {
        inode: file.ino(),
        bytes: file.len(),
        changed: (file.ctime(), file.ctime_nsec()),
    };
    files.map(|file| file.map(stamp)).collect()
}

impl<T> Reloading<T> {
    /// Makes the first value. `parse` reads the files at `paths`; `what` names them in the log.
    pub fn load(
        what: &'static str,
        paths: Vec<PathBuf>,
        parse: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let loaded = Loaded {
            // First, so that a change while they are read is seen the next time.
            stamps: stamps(&paths),
            value: Arc::new(parse()?),
            retry_at: None,
        };
        Ok(Self {
            what,
            paths,
            parse: Box::new(parse),
            loaded: Mutex::new(loaded),
        })
    }

    /// The value of the files as they are now, or else the last good one. Costs a system call for each file.
    pub fn current(&self) -> Arc<T> {
        self.refreshed().value.clone()
    }

    /// Whether the files as they are now cannot be loaded.
    pub(crate) fn is_failing(&self) -> bool {
        self.refreshed().retry_at.is_some()
    }

    fn refreshed(&self) -> MutexGuard<'_, Loaded<T>> {
        let stamps = stamps(&self.paths);
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if stamps != loaded.stamps || loaded.retry_at.is_some_and(|at| at <= Instant::now()) {
            loaded.stamps = stamps;
            loaded.retry_at = match (self.parse)() {
                Ok(value) => {
                    info!(paths = ?self.paths, "reloaded {}", self.what);
                    loaded.value = Arc::new(value);
                    None
                }
                Err(error) => {
                    warn!(
                        error,
                        "cannot reload {}; the previous version stays in use", self.what
                    );
                    Some(Instant::now() + RETRY_INTERVAL)
                }
            };
        }
        loaded
    }
}

impl<T> fmt::Debug for Reloading<T> {
    /// The value may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reloading").field(&self.paths).finish()
    }
}
