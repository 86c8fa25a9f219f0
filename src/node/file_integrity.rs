//! Checks that the member's open files are still the ones in its directory.
//!
//! While files are [missing](rusd_held_files), the member pauses its log. It does not exit, because its open files may
//! be the last copy of the data.
//!
//! The [witnesses](rusd_disk::witness) of the log show files that were overwritten in place. The member then exits,
//! because its open files no longer hold its data.

use rusd_disk::DataDir;
use rusd_disk::witness::Keeper;
use rusd_held_files::Watch;
use rusd_messages::fatal;
use rusd_raft::{Log, LogError};
use rusd_storage::engine::EngineDir;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{error, info};

/// The shortest time between two updates of the witnesses. An idle member is checked each second.
const WITNESS_PAUSE_MIN: Duration = Duration::from_millis(250);

/// The files of a running member. Dropping it fails the work that waits for missing files.
pub(super) struct FileIntegrity {
    pub(super) watch: Arc<Watch>,
    witnesses: Keeper,
    /// When the witnesses were last verified.
    witnessed: Option<Instant>,
    lacks_files: bool,
}

impl FileIntegrity {
    /// Call it before any thread works on the log or the storage. `wake` asks for a [`check`](Self::check).
    pub(super) fn hold(
        dir: &DataDir,
        log: &Log,
        engines: &EngineDir,
        wake: flume::Sender<()>,
    ) -> Result<Self, LogError> {
        let failed = |source| LogError::Io {
            action: "examine the open files of",
            path: dir.log.clone(),
            source,
        };
        let watch =
            Watch::start(dir.directories(), move || _ = wake.try_send(())).map_err(failed)?;
        dir.hold_segments()
            .and_then(|()| engines.hold_live())
            .map_err(failed)?;
        Ok(Self {
            watch: Arc::new(watch),
            witnesses: Keeper::new(dir, log),
            witnessed: None,
            lacks_files: false,
        })
    }

    /// Whether all files are in place. It calls `stop_writes` if they are not, and before it ends the process.
    pub(super) fn check(&mut self, stop_writes: impl Fn()) -> bool {
        if (self.witnessed).is_none_or(|it| it.elapsed() >= WITNESS_PAUSE_MIN) {
            self.keep_witnesses(&stop_writes);
        }
        let missing = self.watch.poll();
        let lacked_files = std::mem::replace(&mut self.lacks_files, missing.is_some());
        let Some(path) = missing else {
            if lacked_files {
                info!("the files of this member are back in place");
            }
            return true;
        };
        stop_writes();
        if !lacked_files {
            error!(
                path = %path.display(),
                "files of this member were deleted, moved or replaced; it takes no more writes. If they were moved, \
                 move them back. Unless the other members have a healthy quorum, run `etcdctl snapshot save` before \
                 any restart: this process may have the last copy of the data"
            );
        }
        false
    }

    /// Verifies the witnesses, and brings them up to date.
    pub(super) fn keep_witnesses(&mut self, stop_writes: impl Fn()) {
        self.witnessed = Some(Instant::now());
        if let Err(error) = self.witnesses.verify() {
            // Other threads run until the process has ended.
            self.watch.note_overwritten(&error.0);
            stop_writes();
            fatal("verifying its files", &error);
        }
        self.witnesses.advance();
    }
}

impl Drop for FileIntegrity {
    fn drop(&mut self) {
        self.watch.end_waits();
    }
}
