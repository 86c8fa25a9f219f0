//! The thread that measures the disk, and passes the plan of [`Space`] to those who act on it.
//!
//! It also pauses the log while files of the member are [missing](rusd_held_files).
//! The member does not exit then, because its open files may be the last copy of the data.
//!
//! It keeps the [witnesses](rusd_disk::witness) of the log. If those are overwritten, the member exits: its open
//! files no longer hold its data.
//!
//! It is a thread of its own because a measurement may wait for a stalled disk.

use super::graph::Graph;
use arc_swap::ArcSwap;
use flume::RecvTimeoutError;
use prometheus::{IntGauge, IntGaugeVec};
use rusd_api::DiskBudget;
use rusd_disk::DataDir;
use rusd_disk::space::{self, Peers, Plan, Space, Spending, Usage, Verdict};
use rusd_disk::witness::Keeper;
use rusd_held_files::Watch;
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::disk_status::DiskStatus;
use rusd_messages::members::RaiseAlarm;
use rusd_messages::metrics::{gauge, gauges};
use rusd_messages::space::Refusal;
use rusd_messages::watch::WatchDemand;
use rusd_messages::{Clock, MemberId, MemberStatus, Port, Published, Reply, Writer, fatal};
use rusd_mvcc::engine::{DiskReports, DiskSpace};
use rusd_process::MemoryUse;
use rusd_proto::etcdserverpb::AlarmType;
use rusd_raft::{Log, LogError};
use rusd_storage::Views;
use rusd_storage::engine::{EngineDir, EngineKind, Volume};
use std::error::Error;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing::{error, info, warn};

/// The shortest pause, however many writes wait.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The shortest time between two updates of the witnesses. An idle member has a turn each second.
const WITNESS_PAUSE_MIN: Duration = Duration::from_millis(250);

struct Metrics {
    used: IntGaugeVec,
    free: IntGaugeVec,
    size: IntGaugeVec,
    is_short: IntGauge,
    is_full: IntGauge,
    is_paused: IntGauge,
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
        "1 while this member's disk has no room for more data.",
    ),
    is_paused: gauge(
        "rusd_disk_log_paused",
        "1 while this member takes no Raft entries because its disk is full.",
    ),
});

/// The files that the monitor will measure and watch.
pub(super) struct Files {
    log: PathBuf,
    segment_bytes: u64,
    watch: Arc<Watch>,
    witnesses: Keeper,
    budget: (DiskBudget, flume::Receiver<()>),
}

impl Files {
    /// Call it before any thread works on the log or the storage. `segment_bytes` is `--raft-log-segment-bytes`.
    pub(super) fn hold(
        dir: &DataDir,
        log: &Log,
        engines: &EngineDir,
        segment_bytes: u64,
    ) -> Result<Self, LogError> {
        let budget = DiskBudget::new();
        let monitor = budget.0.waker();
        let failed = |source| LogError::Io {
            action: "examine the open files of",
            path: dir.log.clone(),
            source,
        };
        let watch =
            Watch::start(dir.directories(), move || _ = monitor.try_send(())).map_err(failed)?;
        dir.hold_segments()
            .and_then(|()| engines.hold_live())
            .map_err(failed)?;
        Ok(Self {
            log: dir.log.clone(),
            segment_bytes: rusd_disk::segment_bytes(segment_bytes, &dir.log),
            watch: Arc::new(watch),
            witnesses: Keeper::new(dir, log),
            budget,
        })
    }
}

/// Dropping it ends the thread.
pub(super) struct DiskMonitor {
    pub(super) budget: Arc<DiskBudget>,
    pub(super) watch: Arc<Watch>,
    stop: Option<flume::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Monitor {
    watch: Arc<Watch>,
    witnesses: Keeper,
    /// When they were last verified.
    witnessed: Option<Instant>,
    engines: Arc<EngineDir>,
    log: PathBuf,
    member: MemberId,
    space: Space,
    clock: Clock,
    budget: Arc<DiskBudget>,
    writer: DiskReports,
    /// What the engine writer was told last.
    reported: Option<DiskSpace>,
    status: MemberStatus,
    verdicts: Writer<DiskStatus>,
    views: Views,
    published: Arc<ArcSwap<Published>>,
    raise_alarm: Port<RaiseAlarm>,
    connections: Arc<Connections>,
    demand: Arc<WatchDemand>,
    last: Option<Plan>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.verdicts.release_writes(false);
        self.watch.end_waits();
    }
}

impl DiskMonitor {
    /// Takes the first measurement, and starts the thread.
    pub(super) fn start(
        files: Files,
        engines: &Arc<EngineDir>,
        member: MemberId,
        graph: &Graph,
    ) -> io::Result<Self> {
        let (budget, requests) = files.budget;
        let budget = Arc::new(budget);
        let status = graph.status.clone();
        status.disk.space.wake_on_block(budget.waker());
        engines.on_full(Arc::new(move |write| status.disk.space.repeat(write)));
        let mut monitor = Monitor {
            watch: files.watch.clone(),
            witnesses: files.witnesses,
            witnessed: None,
            space: Space::new(files.segment_bytes),
            clock: graph.clock,
            engines: engines.clone(),
            log: files.log,
            member,
            budget: budget.clone(),
            writer: graph.disk_reports.clone(),
            reported: None,
            status: graph.status.clone(),
            verdicts: Writer::of(&graph.status.disk),
            views: graph.publications.views.clone(),
            published: graph.publications.published.clone(),
            raise_alarm: graph.ports.members.raise_alarm.clone(),
            demand: graph.demand.clone(),
            last: None,
            connections: graph.connections.clone(),
        };
        graph.status.peers.wake_on_short(budget.waker());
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
                    // The stop writes to the storage.
                    return monitor.keep_witnesses();
                }
                began = Instant::now();
                pause = monitor.turn();
            }
        })?;
        Ok(Self {
            budget,
            watch: files.watch,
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
        let unpersisted_bytes = self.status.raft.unpersisted_bytes();
        let (base, stats) = (engines.base(), engines.engine().stats()?);
        let is_same_device = base.metadata()?.dev() == log.metadata()?.dev();
        // Free space comes last. What is removed meanwhile then counts twice, instead of not at all.
        let mut usage = Usage {
            engine_bytes: stats.disk_bytes,
            unused_bytes: stats.free_bytes,
            reuses_space: engines.options().kind != EngineKind::Sled,
            logical_bytes: self.views.peek().sizes().used_bytes(),
            unwritten_bytes,
            unpersisted_bytes,
            checkpoint_bytes: EngineDir::checkpoint_bytes(base),
            copies_bytes: engines.copies_bytes(),
            log_bytes: rusd_disk::log_bytes(log)?,
            storage: Volume::of(base)?,
            log: None,
        };
        usage.log = space::log_volume(usage.storage, Volume::of(log)?, is_same_device);
        Ok(usage)
    }

    fn peers(&self) -> Peers {
        let (published, connected) = (self.published.load(), self.connections.all());
        let reports = |id: &MemberId| self.connections.is_rusd(*id);
        let members = &published.members;
        let mut peers = Peers {
            // A member that joins has peers before it has applied their additions.
            all_report: (members.len() > 1 || !connected.is_empty())
                && connected.keys().all(reports)
                && !(members.iter()).any(|it| {
                    it.id != self.member.0
                        && published.looks_like_etcd(it)
                        && !reports(&MemberId(it.id))
                }),
            snapshot_refused_ms: self.status.snapshot_refused.get(),
            ..Peers::default()
        };
        for voter in members.iter().filter(|it| !it.is_learner) {
            if voter.id == self.member.0 {
                peers.is_voter = true;
                continue;
            }
            let is_short = self.status.peers.is_short(MemberId(voter.id));
            // A voter that only calls cannot report. If it is full, it pauses its own log.
            let id = MemberId(voter.id);
            let only_calls = !connected.contains_key(&id)
                && self.connections.health().is_caller(id, self.clock.now_ms());
            let is_short = is_short.or(only_calls.then_some(false));
            peers.voters += 1;
            peers.with_room += usize::from(is_short == Some(false));
            peers.full += usize::from(is_short == Some(true));
        }
        peers
    }

    /// Returns the pause until the next turn.
    fn turn(&mut self) -> Duration {
        if (self.witnessed).is_none_or(|it| it.elapsed() >= WITNESS_PAUSE_MIN) {
            self.keep_witnesses();
        }
        if let Some(path) = self.watch.poll() {
            self.pause_without(&path);
            return space::PAUSE;
        }
        if self.status.disk.lacks_files.get() {
            info!("the files of this member are back in place");
            self.drop_plan();
            self.verdicts.set_lacks_files(false);
        }
        self.plan()
    }

    fn keep_witnesses(&mut self) {
        self.witnessed = Some(Instant::now());
        if let Err(error) = self.witnesses.verify() {
            // Other threads run until the process has ended.
            self.watch.note_overwritten(&error.0);
            self.pause();
            fatal("verifying its files", &error);
        }
        self.witnesses.advance();
    }

    fn pause_without(&self, path: &Path) {
        if self.verdicts.set_lacks_files(true) {
            error!(
                path = %path.display(),
                "files of this member were deleted, moved or replaced; it takes no more writes. If they were moved, \
                 move them back. Unless the other members have a healthy quorum, run `etcdctl snapshot save` before \
                 any restart: this process may have the last copy of the data"
            );
        }
        self.pause();
    }

    fn pause(&self) {
        self.verdicts.set_appends_paused(true);
        self.verdicts.set_short_of_space(false);
        self.verdicts.release_writes(true);
        self.budget.grant(0, Some(Refusal::Paused), false);
    }

    /// Measures and acts. Returns the pause until the next turn.
    fn plan(&mut self) -> Duration {
        let (left_before, in_flight_bytes) =
            (self.budget.left_bytes(), self.budget.in_flight_bytes());
        let applied_bytes = self.status.apply_load.bytes();
        let usage = match self.measure() {
            Ok(usage) => usage,
            Err(error) => return self.failed(&error),
        };
        let peers = self.peers();
        let spending = Spending {
            left_before,
            in_flight_bytes,
            left: self.budget.left_bytes(),
            is_blocked: self.status.disk.space.is_blocked(),
        };
        let plan = (self.space).plan(self.clock.now_ms(), &usage, spending, peers);
        (self.budget).grant(plan.granted_bytes, plan.refusal, plan.verdict.has_room);
        self.limit_log(Some(&plan));
        self.size_snapshots(Some(&usage));
        self.limit_housekeeping(plan.verdict, plan.is_wanted);
        if plan.verdict.is_short || MemoryUse::now().spare_bytes() == 0 {
            self.demand.holds().end_compactions();
        }
        let before = self.last.replace(plan);
        export(&usage, &plan);
        self.report(&usage, &plan, before);
        let alarm = AlarmType::Nospace;
        if plan.raises_alarm && !self.published.load().has_alarm_of(self.member, alarm) {
            let reply = Reply::ignored();
            // If it is refused, the next growth asks again.
            let _refused = self.raise_alarm.tell(RaiseAlarm { alarm, reply });
        }
        let load = &self.status.apply_load;
        load.wake_at(applied_bytes + plan.applied_bytes_max, self.budget.waker());
        plan.pause
    }

    fn failed(&mut self, error: &dyn std::fmt::Display) -> Duration {
        let (pause, ends_plan) = self.space.failed();
        if ends_plan {
            warn!(%error, "cannot measure the disk; writes are admitted without a check of its free space");
            self.drop_plan();
        }
        pause
    }

    fn drop_plan(&mut self) {
        self.budget.grant(i64::MAX, None, true);
        self.limit_log(None);
        self.size_snapshots(None);
        self.last = None;
    }

    /// A member with watch streams asks for no snapshot, which would cancel its watchers as compacted.
    fn size_snapshots(&self, usage: Option<&Usage>) {
        let room = |it: &Usage| it.snapshot_room_bytes(MemoryUse::now().spare_bytes());
        let room_bytes = usage.filter(|_| !self.demand.events()).map(room);
        self.verdicts.set_snapshot_room_bytes(room_bytes);
        self.verdicts
            .set_data_bytes(usage.map(|it| it.logical_bytes));
    }

    fn limit_log(&self, plan: Option<&Plan>) {
        self.verdicts
            .set_unpersisted_bytes_max(plan.map(|it| it.verdict.unpersisted_bytes_max));
        self.verdicts
            .set_purge_bytes_max(plan.map(|it| it.verdict.purge_bytes_max));
        self.verdicts
            .set_has_room_for_spare(plan.is_some_and(|it| it.verdict.has_room_for_spare));
        self.verdicts
            .set_appends_paused(plan.is_some_and(|it| it.pauses_appends));
        self.verdicts
            .set_short_of_space(plan.is_some_and(|it| it.lacks_room));
        self.verdicts
            .release_writes(plan.is_some_and(|it| it.waits_for_space));
    }

    fn limit_housekeeping(&mut self, verdict: Verdict, is_wanted: bool) {
        let Verdict {
            is_short,
            wants_persist,
            kept_bytes_max,
            retained_bytes_max,
            ..
        } = verdict;
        self.verdicts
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

    fn report(&self, usage: &Usage, plan: &Plan, before: Option<Plan>) {
        let log = usage.log.unwrap_or(usage.storage);
        let spare = |it: Volume| it.free_bytes.saturating_mul(16) / it.reserve_bytes();
        let (for_storage, for_log) = usage.wanted_bytes(true);
        let (path, volume, wanted_bytes) = match spare(log) < spare(usage.storage) {
            true => (self.log.display(), log, for_log),
            false => (self.engines.base().display(), usage.storage, for_storage),
        };
        let free_bytes = volume.free_bytes;
        if before.is_none() && usage.storage.total_bytes < space::SUPPORTED_BYTES_MIN {
            warn!(
                path = %self.engines.base().display(), size_bytes = usage.storage.total_bytes,
                "the file system is smaller than 256 MiB, so a burst of large writes can fill it. Enlarge the volume"
            );
        }
        match (
            before.is_some_and(|it| it.verdict.is_short),
            plan.verdict.is_short,
        ) {
            (false, true) => warn!(
                %path, free_bytes, wanted_bytes,
                "the disk is short of space; no checkpoint is kept, and the Raft log is not retained for slow members \
                 or the backup. Free space or enlarge the volume"
            ),
            (true, false) => info!(%path, free_bytes, "the disk has enough space again"),
            _ => {}
        }
        let state = |it: &Plan| (it.refusal, it.pauses_appends);
        if before.map_or((None, false), |it| state(&it)) == state(plan) {
            return;
        }
        match state(plan) {
            (None, _) => info!(%path, free_bytes, "writes are accepted again"),
            (_, true) => warn!(
                %path, free_bytes,
                "the data does not fit on the disk; this member takes no entries until it has \
                 room. Free space or enlarge the volume"
            ),
            (Some(Refusal::Alarm), _) => warn!(
                %path, free_bytes,
                "the data does not fit on the disk; the next write raises NOSPACE. Free space, enlarge the volume, or \
                 delete keys, compact and defragment. Then run `etcdctl alarm disarm`"
            ),
            _ => warn!(
                %path, free_bytes, has_room = !plan.lacks_room,
                "no quorum of members has disk space; writes that add data are refused until one has. Free space on \
                 the full members, or delete keys and compact. `rusdctl doctor` names those members"
            ),
        }
    }
}

fn export(usage: &Usage, plan: &Plan) {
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
    METRICS.is_short.set(plan.verdict.is_short.into());
    METRICS.is_full.set(plan.lacks_room.into());
    METRICS.is_paused.set(plan.pauses_appends.into());
}
