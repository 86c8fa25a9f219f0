//! The thread that measures the disk, and passes the verdict of [`Space`] to those who act on it.
//!
//! It is a thread of its own because a measurement may wait for a stalled disk.

use super::graph::Unlinked;
use crate::api::DiskBudget;
use crate::disk::DataDir;
use crate::disk::space::{Space, Usage, Verdict};
use arc_swap::ArcSwap;
use flume::RecvTimeoutError;
use prometheus::{IntGauge, IntGaugeVec};
use rusd_messages::members::RaiseAlarm;
use rusd_messages::metrics::{gauge, gauges};
use rusd_messages::{Clock, MemberId, Port, Published, RaftStatus, Reply};
use rusd_mvcc::engine::{DiskReports, DiskSpace};
use rusd_proto::etcdserverpb::AlarmType;
use rusd_storage::Views;
use rusd_storage::engine::{EngineDir, EngineKind, Volume};
use std::error::Error;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing::{info, warn};

const PAUSE: Duration = Duration::from_secs(1);
/// The pause while the data changes and less than [`NEAR_BYTES`] may be written. A follower admits nothing itself, so
/// only frequent measurements let it raise the alarm in time.
const NEAR_PAUSE: Duration = Duration::from_millis(50);
const NEAR_BYTES: u64 = 1 << 30;
/// The shortest pause, however many writes wait.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The largest budget. Writes then ask for a measurement at least this often.
const BUDGET_BYTES_MAX: u64 = 1 << 30;

struct Metrics {
    used: IntGaugeVec,
    free: IntGaugeVec,
    size: IntGaugeVec,
    is_short: IntGauge,
    is_full: IntGauge,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    used: gauges(
        "rusd_disk_used_bytes",
        "Disk space that the storage, the Raft log and the checkpoint take.",
        &["part"],
    ),
    free: gauges(
        "rusd_disk_free_bytes",
        "Free space on the file systems of the storage and of the Raft log.",
        &["part"],
    ),
    size: gauges(
        "rusd_disk_size_bytes",
        "Size of the file systems of the storage and of the Raft log.",
        &["part"],
    ),
    is_short: gauge(
        "rusd_disk_short",
        "1 while the checkpoint and the retained Raft log give way for lack of disk space.",
    ),
    is_full: gauge(
        "rusd_disk_full",
        "1 while writes are refused because the data does not fit on the disk.",
    ),
});

/// Where the Raft log is, and the size of its segments.
pub(super) struct LogFiles {
    dir: PathBuf,
    segment_bytes: u64,
}

impl LogFiles {
    /// `segment_bytes` is `--raft-log-segment-bytes`.
    pub(super) fn new(dir: &DataDir, segment_bytes: u64) -> Self {
        Self {
            dir: dir.log.clone(),
            segment_bytes: crate::disk::segment_bytes(segment_bytes, &dir.log),
        }
    }
}

/// Dropping it ends the thread.
pub(super) struct DiskMonitor {
    pub(super) budget: Arc<DiskBudget>,
    stop: Option<flume::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Monitor {
    engines: Arc<EngineDir>,
    log: PathBuf,
    member: MemberId,
    space: Space,
    clock: Clock,
    budget: Arc<DiskBudget>,
    granted_bytes: i64,
    writer: DiskReports,
    /// What the engine writer was told last.
    reported: Option<DiskSpace>,
    status: Arc<RaftStatus>,
    views: Views,
    published: Arc<ArcSwap<Published>>,
    raise_alarm: Port<RaiseAlarm>,
    last: Option<(Usage, Verdict)>,
    has_failed: bool,
}

impl DiskMonitor {
    /// Takes the first measurement, and starts the thread.
    pub(super) fn start(
        log: LogFiles,
        engines: &Arc<EngineDir>,
        member: MemberId,
        actors: &Unlinked,
    ) -> io::Result<Self> {
        let (budget, requests) = DiskBudget::new();
        let budget = Arc::new(budget);
        let mut monitor = Monitor {
            space: Space::new(log.segment_bytes),
            clock: Clock::start(),
            engines: engines.clone(),
            log: log.dir,
            member,
            granted_bytes: budget.left_bytes(),
            budget: budget.clone(),
            writer: actors.mvcc.disk_reports(),
            reported: None,
            status: actors.status.clone(),
            views: actors.publications.views.clone(),
            published: actors.publications.published.clone(),
            raise_alarm: actors.members.ports.raise_alarm.clone(),
            last: None,
            has_failed: false,
        };
        let first = monitor.turn();
        let (stop, stopped) = flume::bounded(0);
        let thread = std::thread::Builder::new().name("disk-monitor".to_owned());
        let thread = thread.spawn(move || {
            let (mut pause, mut began) = (first, Instant::now());
            loop {
                let is_asked = requests.recv_timeout(pause).is_ok();
                let rest = match is_asked {
                    true => PAUSE_MIN.saturating_sub(began.elapsed()),
                    false => Duration::ZERO,
                };
                if stopped.recv_timeout(rest) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                began = Instant::now();
                pause = monitor.turn();
            }
        })?;
        Ok(Self {
            budget,
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for DiskMonitor {
    fn drop(&mut self) {
        self.stop = None;
        self.budget.ask_for_measurement();
        // The thread holds the engine, which must be released before the directory can be opened again.
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

impl Monitor {
    fn measure(&self) -> Result<Usage, Box<dyn Error>> {
        let Self { engines, log, .. } = self;
        let unwritten_bytes = self.status.apply_load.unwritten_bytes();
        let unpersisted_bytes = self.status.unpersisted_bytes();
        let (base, stats) = (engines.base(), engines.engine().stats()?);
        let is_shared = base.metadata()?.dev() == log.metadata()?.dev();
        // Free space comes last. What is removed meanwhile then counts twice, instead of not at all.
        Ok(Usage {
            engine_bytes: stats.disk_bytes,
            unused_bytes: stats.free_bytes,
            reuses_space: engines.options().kind != EngineKind::Sled,
            logical_bytes: self.views.peek().sizes().used_bytes(),
            unwritten_bytes,
            unpersisted_bytes,
            checkpoint_bytes: EngineDir::checkpoint_bytes(base),
            copies_bytes: engines.copies_bytes(),
            log_bytes: crate::disk::log_bytes(log)?,
            storage: Volume::of(base)?,
            log: (!is_shared).then(|| Volume::of(log)).transpose()?,
        })
    }

    /// Measures and acts. Returns the pause until the next turn.
    fn turn(&mut self) -> Duration {
        let admitted = (self.budget.left_bytes(), self.budget.in_flight_bytes());
        let applied_bytes = self.status.apply_load.bytes();
        let usage = match self.measure() {
            Ok(usage) => usage,
            Err(error) => {
                // The first failure may be that of an engine which has just been replaced.
                if std::mem::replace(&mut self.has_failed, true) && self.last.take().is_some() {
                    warn!(%error, "cannot measure the disk; writes are admitted without a check of its free space");
                    self.granted_bytes = i64::MAX;
                    self.budget.grant(i64::MAX, false, true);
                    self.status.set_unpersisted_bytes_max(None);
                }
                return self.last.map_or(PAUSE, |_| NEAR_PAUSE);
            }
        };
        self.has_failed = false;
        let verdict = self.space.measured(self.clock.now_ms(), &usage);
        let before = self.last.replace((usage, verdict));
        self.report(&usage, verdict, before.map(|(_, verdict)| verdict));
        let logical_before = before.map_or(usage.logical_bytes, |(it, _)| it.logical_bytes);
        let is_wanted = self.grant(verdict, admitted)
            || usage.logical_bytes != logical_before
            || usage.unwritten_bytes > 0
            || verdict.wants_persist;
        (self.status).set_unpersisted_bytes_max(Some(verdict.unpersisted_bytes_max));
        self.limit_housekeeping(verdict, is_wanted);
        let is_raised = || {
            self.published
                .load()
                .has_alarm_of(self.member, AlarmType::Nospace)
        };
        if verdict.is_full && usage.logical_bytes > logical_before && !is_raised() {
            let (alarm, reply) = (AlarmType::Nospace, Reply::ignored());
            // If it is refused, the next growth asks again.
            let _refused = self.raise_alarm.tell(RaiseAlarm { alarm, reply });
        }
        // Writes through other members spend none of the budget, and could fill the disk within one pause.
        let due_bytes = applied_bytes + verdict.budget_bytes.min(BUDGET_BYTES_MAX) / 4;
        let load = &self.status.apply_load;
        load.wake_at(due_bytes, self.budget.waker());
        match is_wanted && verdict.budget_bytes < NEAR_BYTES {
            true => NEAR_PAUSE,
            false => PAUSE,
        }
    }

    /// True if writes were admitted since the last grant, or may be waiting.
    /// The pair is the budget and the bytes in flight before the measurement, which may have missed those writes.
    fn grant(&mut self, verdict: Verdict, (left_before, in_flight): (i64, u64)) -> bool {
        let left = self.budget.left_bytes();
        let spent = self.granted_bytes.saturating_sub(left);
        let unseen = left_before
            .saturating_sub(left)
            .saturating_add_unsigned(in_flight);
        let bytes = verdict.budget_bytes.min(BUDGET_BYTES_MAX) as i64;
        self.granted_bytes = bytes.saturating_sub(unseen.max(spent));
        self.budget
            .grant(self.granted_bytes, verdict.is_full, verdict.has_room);
        spent > 0 || self.granted_bytes <= 0 && !verdict.is_full
    }

    fn limit_housekeeping(&mut self, verdict: Verdict, is_wanted: bool) {
        let Verdict {
            is_short,
            wants_persist,
            kept_bytes_max,
            retained_bytes_max,
            ..
        } = verdict;
        self.status
            .set_retained_bytes_max(is_short.then_some(retained_bytes_max));
        let space = DiskSpace {
            is_short,
            wants_persist,
            kept_bytes_max,
        };
        // While space is short, each report has the engine persisted and the log truncated.
        let is_due = self.reported != Some(space) || is_short && is_wanted || wants_persist;
        if is_due && self.writer.space(space) {
            self.reported = Some(space);
        }
    }

    fn report(&self, usage: &Usage, verdict: Verdict, before: Option<Verdict>) {
        let set = |gauges: &IntGaugeVec, part, bytes: u64| {
            let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
            gauges.with_label_values(&[part]).set(bytes);
        };
        let log = usage.log.unwrap_or(usage.storage);
        set(
            &METRICS.used,
            "storage",
            usage.engine_bytes + usage.copies_bytes,
        );
        set(&METRICS.used, "log", usage.log_bytes);
        set(&METRICS.used, "checkpoint", usage.checkpoint_bytes);
        for (part, volume) in [("storage", usage.storage), ("log", log)] {
            if volume != Volume::UNLIMITED {
                set(&METRICS.free, part, volume.free_bytes);
                set(&METRICS.size, part, volume.total_bytes);
            }
        }
        METRICS.is_short.set(verdict.is_short.into());
        METRICS.is_full.set(verdict.is_full.into());
        let (was_short, was_full) = before.map_or((false, false), |it| (it.is_short, it.is_full));
        let spare = |it: Volume| it.free_bytes.saturating_mul(16) / it.reserve_bytes();
        let (path, volume) = match spare(log) < spare(usage.storage) {
            true => (self.log.display(), log),
            false => (self.engines.base().display(), usage.storage),
        };
        let free_bytes = volume.free_bytes;
        match (was_short, verdict.is_short) {
            (false, true) => warn!(
                %path, free_bytes, wanted_bytes = volume.margin_bytes(),
                "the disk is short of space; no checkpoint is kept, and the Raft log is not retained for slow members \
                 or the backup. Free space or enlarge the volume"
            ),
            (true, false) => info!(%path, free_bytes, "the disk has enough space again"),
            _ => {}
        }
        if verdict.is_full && !was_full {
            warn!(
                %path, free_bytes, reserve_bytes = volume.reserve_bytes(),
                "the data does not fit on the disk; the next write raises NOSPACE. Free space, enlarge the volume, or \
                 delete keys, compact and defragment. Then run `etcdctl alarm disarm`"
            );
        }
    }
}
