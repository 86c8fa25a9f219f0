//! The thread that measures the disk, and publishes the plan that [`Space`] makes of each measurement.
//!
//! It is a thread of its own because a measurement may wait for a stalled disk. It measures only while the member's
//! [files](FileIntegrity) are in place.

mod report;

use super::file_integrity::FileIntegrity;
use super::graph::Graph;
use arc_swap::ArcSwap;
use flume::RecvTimeoutError;
use rusd_api::DiskBudget;
use rusd_disk::DataDir;
use rusd_disk::space::{self, Peers, Plan, Space, Spending, Usage, Verdict};
use rusd_held_files::Watch;
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::disk_status::DiskStatus;
use rusd_messages::members::RaiseAlarm;
use rusd_messages::space::{DiskPlan, Refusal};
use rusd_messages::watch::WatchDemand;
use rusd_messages::{Clock, MemberId, MemberStatus, Port, Published, Reply, Writer};
use rusd_mvcc::engine::{DiskReports, DiskSpace};
use rusd_process::MemoryUse;
use rusd_proto::etcdserverpb::AlarmType;
use rusd_raft::{Log, LogError};
use rusd_storage::Views;
use rusd_storage::engine::{EngineDir, EngineKind, Volume};
use std::error::Error;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing::warn;

/// The shortest pause, however many writes wait.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The files that the monitor will measure and watch.
pub(super) struct Files {
    log: PathBuf,
    segment_bytes: u64,
    integrity: FileIntegrity,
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
        Ok(Self {
            log: dir.log.clone(),
            segment_bytes: rusd_disk::segment_bytes(segment_bytes, &dir.log),
            integrity: FileIntegrity::hold(dir, log, engines, budget.0.waker())?,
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
    plans: Writer<DiskStatus>,
    views: Views,
    published: Arc<ArcSwap<Published>>,
    raise_alarm: Port<RaiseAlarm>,
    connections: Arc<Connections>,
    demand: Arc<WatchDemand>,
    last: Option<Plan>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.plans.amend(|plan| plan.waits_for_space = false);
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
            space: Space::new(files.segment_bytes),
            clock: graph.clock,
            engines: engines.clone(),
            log: files.log,
            member,
            budget: budget.clone(),
            writer: graph.disk_reports.clone(),
            reported: None,
            status: graph.status.clone(),
            plans: Writer::of(&graph.status.disk),
            views: graph.publications.views.clone(),
            published: graph.publications.published.clone(),
            raise_alarm: graph.ports.members.raise_alarm.clone(),
            demand: graph.demand.clone(),
            last: None,
            connections: graph.connections.clone(),
        };
        graph.status.peers.wake_on_short(budget.waker());
        let mut integrity = files.integrity;
        let (watch, first) = (integrity.watch.clone(), monitor.turn(&mut integrity));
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
                    return integrity.keep_witnesses(|| monitor.stop_writes());
                }
                began = Instant::now();
                pause = monitor.turn(&mut integrity);
            }
        })?;
        Ok(Self {
            budget,
            watch,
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
            is_starting: self.status.joined.get().is_none(),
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
    fn turn(&mut self, integrity: &mut FileIntegrity) -> Duration {
        if !integrity.check(|| self.stop_writes()) {
            return space::PAUSE;
        }
        if self.plans.lacks_files.get() {
            self.drop_plan();
        }
        self.plan()
    }

    /// The member's files are not in place.
    fn stop_writes(&self) {
        self.plans.publish(DiskPlan {
            lacks_files: true,
            appends_paused: true,
            short_of_space: false,
            waits_for_space: true,
            ..self.plans.plan()
        });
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
        // A member with watch streams asks for no snapshot, which would cancel its watchers as compacted.
        let memory_bytes = (!self.demand.events()).then(|| MemoryUse::now().spare_bytes());
        self.plans.publish(plan.published(&usage, memory_bytes));
        self.tell_engine(plan.verdict, plan.is_wanted);
        report::export(&usage, &plan);
        let before = self.last.replace(plan);
        report::log_changes((self.engines.base(), &self.log), &usage, &plan, before);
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
        // The engine writer keeps its last report, so the log keeps the matching limit.
        self.plans.publish(DiskPlan {
            retained_bytes_max: self.plans.plan().retained_bytes_max,
            ..DiskPlan::default()
        });
        self.last = None;
    }

    fn tell_engine(&mut self, verdict: Verdict, is_wanted: bool) {
        let Verdict {
            is_short,
            wants_persist,
            kept_bytes_max,
            ..
        } = verdict;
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
}
