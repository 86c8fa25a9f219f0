//! The spare: a file of synced zeros that becomes the next segment.
//!
//! An append to preallocated space changes an extent, so its sync also commits the file system's journal. An append
//! over written zeros changes no metadata.
//!
//! One lock covers all I/O on the spare, and its rename. So no zero is written to a file that has a segment's name.
//! An append only tries that lock, and creates an empty segment if it fails.
#![allow(clippy::disallowed_methods)]

use super::pace::{CHUNK_BYTES, Pace};
use super::state::Prewritten;
use crate::metrics;
use flume::RecvTimeoutError;
use rusd_messages::MemberStatus;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The spare's name in the log's directory. No release takes it for a segment.
pub const SPARE_FILE: &str = "spare-segment";
/// How often the free space is checked while the log does not grow.
const POLL: Duration = Duration::from_secs(1);
/// Chunks that may wait for the thread. Further ones are dropped.
const QUEUE_CHUNKS: usize = 16;
/// Larger writes would make larger folios in the page cache, which each append would then dirty.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// Writes so many zeros at the file's position.
pub(super) fn write_zeros(file: &mut File, bytes: u64) -> io::Result<()> {
    let mut pieces = (0..bytes).step_by(ZEROS.len());
    pieces
        .try_for_each(|at| file.write_all(&ZEROS[..(bytes - at).min(ZEROS.len() as u64) as usize]))
}

/// Whether `dir` is on ext4 or XFS. Other file systems copy on write, are in memory, or have not been measured.
pub(super) fn overwrites_in_place(dir: &Path) -> bool {
    cfg!(target_os = "linux")
        && rustix::fs::statfs(dir).is_ok_and(|it| matches!(it.f_type, 0xef53 | 0x5846_5342))
}

#[derive(Default)]
enum State {
    #[default]
    Absent,
    /// The file, and its synced length.
    Written(File, u64),
    /// Nothing more is tried before the next segment.
    Failed,
}

/// The part that the thread shares.
struct Zeros {
    path: PathBuf,
    segment_bytes: u64,
    state: Mutex<State>,
}

impl Zeros {
    /// Adds a chunk if `is_due`. Deletes the file if the disk has no room for it.
    fn work(&self, is_due: bool, has_room: bool) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = match std::mem::take(&mut *state) {
            State::Written(..) if !has_room => {
                self.delete();
                State::Absent
            }
            State::Failed => State::Failed,
            state if is_due && has_room => self.extend(state).unwrap_or_else(|error| {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot prewrite the next Raft log segment; its syncs may be slower");
                self.delete();
                State::Failed
            }),
            state => state,
        };
    }

    fn extend(&self, state: State) -> io::Result<State> {
        let (mut file, length) = match state {
            State::Written(file, length) => (file, length),
            _ => {
                rusd_held_files::check(&self.path)?;
                let mut new = OpenOptions::new();
                // raft-engine gives its segments the same mode.
                new.write(true).create_new(true).mode(0o644);
                (new.open(&self.path)?, 0)
            }
        };
        let bytes = CHUNK_BYTES.min(self.segment_bytes - length);
        if bytes > 0 {
            write_zeros(&mut file, bytes)?;
            file.sync_data()?;
        }
        Ok(State::Written(file, length + bytes))
    }

    /// A file that stays is deleted by the next attempt, or at the next start.
    fn delete(&self) {
        let _left = rusd_held_files::check(&self.path).and_then(|()| fs::remove_file(&self.path));
    }

    /// Renames a complete spare. An incomplete one is continued.
    fn take(&self, segment: &Path) -> bool {
        let Ok(mut state) = self.state.try_lock() else {
            return false;
        };
        match std::mem::take(&mut *state) {
            State::Written(file, length) if length == self.segment_bytes => {
                (self.rename(&file, segment).inspect_err(|_| self.delete())).is_ok()
            }
            partial @ State::Written(..) => {
                *state = partial;
                false
            }
            State::Absent | State::Failed => false,
        }
    }

    fn rename(&self, file: &File, segment: &Path) -> io::Result<()> {
        rusd_held_files::check(segment)?;
        let (own, found) = (file.metadata()?, self.path.symlink_metadata()?);
        match (own.dev(), own.ino(), self.segment_bytes) == (found.dev(), found.ino(), found.len())
        {
            true => fs::rename(&self.path, segment),
            false => Err(io::Error::other("another program has changed the spare")),
        }
    }

    fn run(&self, chunks: &flume::Receiver<()>, status: &MemberStatus) {
        while !chunks.is_disconnected() {
            let is_due = chunks.recv_timeout(POLL) != Err(RecvTimeoutError::Timeout);
            self.work(is_due, status.disk.plan().has_room_for_spare);
        }
        self.work(false, false);
    }
}

/// The spare of one log. Only a running member writes one, and its thread starts with the first chunk.
pub(super) struct Spare {
    zeros: Arc<Zeros>,
    member: OnceLock<(MemberStatus, Instant, Mutex<Pace>)>,
    /// None if it could not be started.
    thread: OnceLock<Option<(flume::Sender<()>, JoinHandle<()>)>>,
    /// The number of the newest prewritten segment, or 0.
    newest: AtomicU64,
}

impl Spare {
    pub(super) fn new(dir: &Path, segment_bytes: u64) -> Self {
        let zeros = Zeros {
            path: dir.join(SPARE_FILE),
            segment_bytes,
            state: Mutex::default(),
        };
        Self {
            zeros: Arc::new(zeros),
            member: OnceLock::new(),
            thread: OnceLock::new(),
            newest: AtomicU64::new(0),
        }
    }

    /// Deletes the spare of an earlier process, whose syncs may have failed.
    pub(super) fn delete_stale(&self) {
        self.zeros.delete();
    }

    /// From now on, the spare follows the log's growth.
    pub(super) fn enable(&self, status: MemberStatus) {
        let pace = Mutex::new(Pace::new(self.zeros.segment_bytes));
        self.member.get_or_init(|| (status, Instant::now(), pace));
    }

    /// An append has ended a [step](super::pace::ends_step) of the active segment.
    #[cold]
    pub(super) fn follow(&self, from: u64, to: u64) {
        let Some((status, started, pace)) = self.member.get() else {
            return;
        };
        if (pace.lock()).is_ok_and(|mut it| it.earns_chunk(from, to, started.elapsed()))
            && status.disk.plan().has_room_for_spare
            && let Some((chunks, _)) = self.thread.get_or_init(|| self.start(status.clone()))
        {
            let _is_behind = chunks.try_send(());
        }
    }

    fn start(&self, status: MemberStatus) -> Option<(flume::Sender<()>, JoinHandle<()>)> {
        let ((chunks, queue), zeros) = (flume::bounded(QUEUE_CHUNKS), self.zeros.clone());
        let builder = std::thread::Builder::new().name("log-spare".to_owned());
        let thread = builder.spawn(move || zeros.run(&queue, &status));
        let warn = |error: &io::Error| tracing::warn!(%error, "cannot start the thread that prewrites the Raft log");
        Some((chunks, thread.inspect_err(warn).ok()?))
    }

    /// Makes the spare this segment, if it is complete.
    pub(super) fn take(&self, segment: &Path) -> bool {
        self.zeros.take(segment)
    }

    /// A segment has become the active one. `prewritten` is its number, if it is that.
    pub(super) fn activated(&self, prewritten: Option<u64>) {
        self.newest
            .fetch_max(prewritten.unwrap_or(0), Ordering::Relaxed);
        metrics::LOG_PREWRITTEN.set(prewritten.is_some().into());
    }

    /// The newest prewritten segment. Its number is 0 if there is none.
    pub(super) fn newest(&self) -> Prewritten {
        Prewritten {
            segment: self.newest.load(Ordering::Relaxed),
            bytes: self.zeros.segment_bytes,
        }
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        if let Some((chunks, thread)) = self.thread.take().flatten() {
            drop(chunks);
            let _has_panicked = thread.join();
        }
    }
}

#[cfg(test)]
mod tests;
