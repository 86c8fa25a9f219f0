//! Removes the segments that truncation has emptied.
//!
//! raft-engine may first copy the entries that remain in old segments, and a full disk ends the process. So a purge
//! waits while those entries would take more than the disk monitor allows. The monitor also ends that wait: once
//! space is short, the log is no longer retained for others, and few entries remain.
#![allow(clippy::disallowed_methods)]

use super::verify::segments;
use super::writer::failed;
use super::{LogError, LogWriter, REGION, RaftEntry};
use flume::RecvTimeoutError;
use raft_engine::internals::LogQueue;
use rusd_messages::MemberStatus;
use std::thread::JoinHandle;
use std::time::Duration;

/// A purge that lacked room is tried again after this time, or after the next truncation.
const RETRY: Duration = Duration::from_millis(200);
/// The attempts on a short disk after which truncation has done what it can. Only a purge frees space then.
const SHORT_ATTEMPTS_MAX: u32 = 10;
/// The size of a longer log is estimated from this many entries.
const SAMPLES_MAX: u64 = 128;

impl LogWriter {
    /// Removes segments that truncation has emptied. May take a while; runs beside writes.
    pub fn purge(&self) -> Result<(), LogError> {
        self.purge_for(false)
    }

    /// A short disk keeps no empty segment. Otherwise writes could wait for space that only further writes free.
    fn purge_for(&self, is_short: bool) -> Result<(), LogError> {
        let (first, last) = self.engine.file_span(LogQueue::Append);
        if !is_short && last - first < self.kept_segments {
            return Ok(());
        }
        self.engine
            .purge_expired_files()
            .map(|_regions_with_much_left| ())
            .map_err(|error| LogError::engine("remove old segments of", &self.dir, error))
    }

    /// Whether the entries that a purge may copy fit into `room_bytes`.
    pub(super) fn entries_fit(&self, room_bytes: u64) -> bool {
        let engine = &self.engine;
        let range = engine.first_index(REGION).zip(engine.last_index(REGION));
        let Some((first, last)) = range.filter(|_| self.expands || self.file_bytes() > room_bytes)
        else {
            return true;
        };
        let stride = (last.saturating_sub(first) + 1).div_ceil(SAMPLES_MAX);
        let mut bytes = 0;
        (first..=last).step_by(stride as usize).all(|index| {
            // An entry may be truncated meanwhile. The purge itself reports one that cannot be read.
            let entry = engine.get_entry::<RaftEntry>(REGION, index).ok().flatten();
            bytes += stride * entry.map_or(0, |it| it.data.len() as u64);
            bytes <= room_bytes
        })
    }

    /// raft-engine's own figure assumes that no segment exceeds its target size.
    fn file_bytes(&self) -> u64 {
        let queues = [".raftlog", ".rewrite"].map(|suffix| segments(&self.dir, suffix));
        let files = queues.into_iter().flatten().flatten();
        let sizes = files.filter_map(|(_, path)| Some(path.metadata().ok()?.len()));
        sizes.sum()
    }
}

/// Decides when a purge runs.
#[derive(Default)]
struct Wait {
    short_attempts: u32,
}

impl Wait {
    fn ends(&mut self, has_room: bool, is_short: bool) -> bool {
        let ends = has_room || self.short_attempts >= SHORT_ATTEMPTS_MAX;
        self.short_attempts = match is_short && !ends {
            true => self.short_attempts + 1,
            false => 0,
        };
        ends
    }
}

/// The thread that purges. A wake-up while it works makes it work once more.
pub(super) struct Purger {
    wake: flume::Sender<()>,
    thread: JoinHandle<()>,
}

impl Purger {
    /// `status` has the disk monitor's limits. Without it, no purge waits.
    pub(super) fn start(writer: LogWriter, status: Option<MemberStatus>) -> std::io::Result<Self> {
        let (wake, woken) = flume::bounded::<()>(1);
        let status = status.unwrap_or_default();
        let has_room = |writer: &LogWriter, status: &MemberStatus| {
            (status.disk.plan().purge_bytes_max).is_none_or(|bytes| writer.entries_fit(bytes))
        };
        let thread = std::thread::Builder::new()
            .name("log-purge".to_owned())
            .spawn(move || {
                let mut wait = Wait::default();
                for () in &woken {
                    while !wait.ends(has_room(&writer, &status), status.disk.plan().is_short()) {
                        if woken.recv_timeout(RETRY) == Err(RecvTimeoutError::Disconnected) {
                            return;
                        }
                    }
                    if !status.disk.lacks_files.get()
                        && let Err(error) = writer.purge_for(status.disk.plan().is_short())
                    {
                        failed(&error);
                    }
                }
            })?;
        Ok(Self { wake, thread })
    }

    pub(super) fn wake(&self) {
        let _already_awake = self.wake.try_send(());
    }

    pub(super) fn stop(self) {
        drop(self.wake);
        if self.thread.join().is_err() {
            panic!("failed to remove old Raft log segments");
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log::{Append, Bootstrap, Identity, Log, LogConfig, Truncated};
    use raft::eraftpb::Entry;

    #[test]
    fn p11_only_the_entries_that_remain_need_room() {
        for (count, bytes) in [(20, 50_000), (1_000, 1_000)] {
            let dir = tempfile::tempdir().unwrap();
            let mut writer = Log::open(LogConfig::new(dir.path())).unwrap().writer();
            let entry = |index| Entry {
                index,
                term: 1,
                data: vec![7; bytes].into(),
                ..Entry::default()
            };
            let mut append = Append {
                entries: (1..=count).map(entry).collect(),
                ..Append::default()
            };
            writer.write(&append).unwrap();
            assert!(!writer.entries_fit(950_000));
            assert!(writer.entries_fit(1_050_000));
            let index = count / 10 * 9;
            (append.entries, append.truncate) = (Vec::new(), Some(Truncated { index, term: 1 }));
            writer.write(&append).unwrap();
            assert!(!writer.entries_fit(95_000));
            assert!(writer.entries_fit(105_000));
        }
    }

    #[test]
    fn only_a_short_disk_loses_its_last_empty_segment() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = LogConfig::new(dir.path());
        (config.segment_bytes, config.purge_threshold_bytes) = (1 << 20, 0);
        let mut writer = Log::open(config).unwrap().writer();
        let mut append = Append::default();
        append.entries.push(Entry {
            index: 1,
            data: vec![7; 1 << 20].into(),
            ..Entry::default()
        });
        writer.write(&append).unwrap();
        (append.entries, append.truncate) = (Vec::new(), Some(Truncated { index: 1, term: 0 }));
        writer.write(&append).unwrap();
        for (is_short, left) in [(false, 2), (true, 1)] {
            writer.purge_for(is_short).unwrap();
            assert_eq!(segments(dir.path(), ".raftlog").unwrap().len(), left);
        }
    }

    #[test]
    fn p11_entries_need_their_full_size_once_compression_is_off() {
        let dir = tempfile::tempdir().unwrap();
        let open = |compresses| {
            Log::open(LogConfig {
                compresses: Some(compresses),
                ..LogConfig::new(dir.path())
            })
            .unwrap()
        };
        let (cluster, member) = (rusd_messages::ClusterId(1), rusd_messages::MemberId(1));
        let (identity, members) = (Identity { cluster, member }, Vec::new());
        open(true)
            .bootstrap(&Bootstrap { identity, members }, Default::default())
            .unwrap();
        let mut append = Append::default();
        append.entries.push(Entry {
            index: 1,
            data: vec![7; 16 << 20].into(),
            ..Entry::default()
        });
        open(true).writer().write(&append).unwrap();
        assert!(open(true).writer().entries_fit(8 << 20));
        assert!(!open(false).writer().entries_fit(8 << 20));
    }

    #[test]
    fn p11_a_purge_without_room_waits_until_the_disk_has_been_short_for_a_while() {
        let mut wait = Wait::default();
        assert!((0..100).all(|_| !wait.ends(false, false)));
        for _ in 0..2 {
            assert!((0..SHORT_ATTEMPTS_MAX).all(|_| !wait.ends(false, true)));
            assert!(wait.ends(false, true));
        }
        assert!(wait.ends(true, false));
    }
}
