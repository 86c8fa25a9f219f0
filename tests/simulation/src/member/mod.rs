//! A member: what is on its disks, and the process that runs on them.
//!
//! ```text
//!   disks    log, engine, checkpoint                     survive a crash, as far as they were made durable
//!   process  raft, mvcc, engine_writer, hub, duties      the product's cores, and what their shells do with effects
//! ```

pub mod api;
mod auth;
mod consistency;
pub mod disks;
mod duties;
mod engine_writer;
mod extensions;
mod health;
mod hub;
pub mod message;
mod mvcc;
mod participation;
pub mod peers;
mod raft;
mod read_lease;
mod reconfiguration;
pub mod snapshots;
mod space;
pub mod stalls;

use crate::checks::Checks;
use crate::clock::{LocalClock, ms};
use crate::host::Host;
use crate::network::{PARTIES, Party};
use crate::planted::Planted;
use crate::vetting;
use api::Api;
use disks::Disks;
use duties::{Compactor, Lease, Members};
use engine_writer::EngineWriter;
use hub::WatchHub;
use message::{Input, Message};
use mvcc::Mvcc;
use participation::Supervision;
use peers::{Identity, Peers};
use raft::Raft;
use rusd_messages::raft::Propose;
use rusd_messages::watch::WatchDemand;
use rusd_messages::{Fatal, LiveLeases, MemberStatus, Pending, Reply, RequestId, Term};
use rusd_proto::ApplyResult;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::request::{self, RequestIds};
use rusd_storage::{At, Views};
use snapshots::Snapshots;
use stalls::Stalls;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

/// `--heartbeat-interval`, and how often everybody is told the time.
pub const HEARTBEAT_MS: u64 = 100;
/// `--election-timeout`.
pub const ELECTION_MS: u64 = 1_000;
/// How long a request may take.
pub const REQUEST_TIMEOUT_MS: u64 = 5_000 + 2 * ELECTION_MS;
/// How old something has to be for a probe to call it a stall.
const SHOWS_AFTER_MS: u64 = 2_000;

/// Whether the server would leave out a tick, because its core has named a later time. The simulator gives the core
/// every tick, and checks that such a one does nothing.
fn is_early(message: &Message, next_tick_ms: Option<u64>) -> bool {
    matches!(message, Message::Tick(now_ms) if next_tick_ms.is_none_or(|due_ms| *now_ms < due_ms))
}

/// A running process.
pub struct Process {
    pub identity: Identity,
    clock: LocalClock,
    pub status: MemberStatus,
    ids: RequestIds,
    pub live_leases: Arc<LiveLeases>,
    demand: Arc<WatchDemand>,
    pub views: Views,
    /// It serves clients: what was acknowledged before its start is applied.
    pub serves: bool,
    pub stalls: Stalls,
    /// Whoever has been told the time and has not come to it is not told again.
    ticking: [bool; PARTIES],
    /// The last tick that the thread of the state machine has taken.
    machine_ticked_ms: Option<u64>,
    raft: Raft,
    read_lease: read_lease::Bugs,
    pub mvcc: Mvcc,
    writer: EngineWriter,
    hub: WatchHub,
    auth: auth::Auth,
    lease: Lease,
    compactor: Compactor,
    pub snapshots: Snapshots,
    members: Members,
    monitoring: health::Monitoring,
    consistency: consistency::Consistency,
    quota: space::Quota,
    pub supervision: Supervision,
    pub peers: Peers,
    pub api: Api,
}

impl Process {
    fn start(disks: &mut Disks, host: &mut Host) -> Self {
        let machine = disks.open(host);
        host.checks.machine(&machine);
        let mut vetting = vetting::next_start(&mut disks.incarnation, &mut host.random);
        vetting.has_no_copy = std::mem::take(&mut disks.has_no_copy);
        let identity = Identity {
            member: disks.id,
            incarnation: disks.incarnation,
            is_rusd: extensions::draw_is_rusd(host),
        };
        let (live_leases, demand, status) =
            (Arc::default(), Arc::default(), MemberStatus::default());
        let views = machine.views();
        let tokens = Arc::default();
        host.checks.hashed(views.hash_kv(At::Newest).unwrap());
        let clock = read_lease::clock(host);
        let mut process = Self {
            identity,
            supervision: Supervision::start(disks, &machine, clock.shows_ms(host.now_us()), host),
            consistency: consistency::Consistency::start(
                disks.id,
                clock.shows_ms(host.now_us()),
                host,
            ),
            quota: space::Quota::default(),
            clock,
            ids: RequestIds::new(disks.id, host.boot() * 1_000_000),
            raft: Raft::start(disks, &machine, &status, vetting, host),
            read_lease: read_lease::Bugs::default(),
            writer: EngineWriter::start(disks, &machine, host),
            mvcc: Mvcc::start(machine, &live_leases, &demand, Arc::clone(&tokens)),
            auth: auth::Auth::start(tokens, host),
            hub: WatchHub::start(host, &demand),
            lease: Lease::start(&live_leases, host),
            compactor: Compactor::start(host),
            snapshots: Snapshots::start(&status.raft),
            members: Members::start(identity),
            monitoring: health::Monitoring::start(disks.id),
            peers: Peers::default(),
            api: Api::default(),
            status,
            live_leases,
            demand,
            views,
            serves: false,
            stalls: Stalls::default(),
            ticking: [false; PARTIES],
            machine_ticked_ms: None,
        };
        process.mvcc_restored(host);
        process.wake_engine_writer(host);
        host.at(host.now_us(), Input::DriveRaft);
        host.at(host.now_us(), Input::Clock);
        process.wake_monitor(host);
        process
    }

    /// The time of this process.
    pub fn now_ms(&self, host: &Host) -> u64 {
        self.clock.shows_ms(host.now_us())
    }

    /// Proposes, as everybody does; some only as the leader of a term.
    pub fn propose(
        &mut self,
        from: Party,
        request: InternalRaftRequest,
        only_in_term: Option<Term>,
        host: &mut Host,
    ) -> (RequestId, Pending<ApplyResult>) {
        let id = self.ids.next();
        let (reply, pending) = Reply::channel();
        // What the member proposes for itself is timed, and so is never abandoned.
        let reply = match from {
            Party::Api => reply,
            _ => reply.observed(|_| {}),
        };
        if let Some(term) = only_in_term {
            host.checks.consensus.proposed_as_leader(id, term);
        }
        let hides_term =
            request.lease_revoke.is_some() && host.has(Planted::RevocationByDeposedLeader);
        let propose = Propose {
            id,
            data: request::encode(id, request),
            only_in_term: only_in_term.filter(|_| !hides_term),
            reply,
        };
        host.send(from, Party::Raft, Message::Propose(propose));
        (id, pending)
    }

    fn input(&mut self, disks: &mut Disks, input: Input, host: &mut Host) {
        let party = input.party();
        if self.stalls.holds(party) && !matches!(input, Input::Resume(_)) {
            return self.stalls.keep(input);
        }
        host.note(format_args!("{input}"));
        match input {
            Input::Message { to, message, .. } => self.message(disks, to, message, host),
            Input::Clock => self.clock(host),
            Input::Monitor => self.monitor(host),
            Input::Report(from, report) => self.hear_report(from, *report, host),
            Input::LogWritten => self.log_written(disks, host),
            Input::DriveRaft => self.drive_raft(disks, host),
            Input::EngineWriter { wake } => self.engine_writer(disks, wake, host),
            Input::Persisted {
                engine,
                batches,
                covers,
            } => self.persisted(&engine, batches, covers, host),
            Input::Hash(hash) => host.checks.compaction_hashed(hash.run().unwrap()),
            Input::ContinueHub => self.continue_hub(host),
            Input::ShowView => self.mvcc.shown = self.views.load(),
            Input::Resume(stall) => {
                for input in self.stalls.end(stall) {
                    self.input(disks, input, host);
                }
            }
        }
        // Answers of the others are seldom, and seen a moment later.
        if matches!(party, Party::Api | Party::Raft | Party::Mvcc | Party::Clock)
            && !self.stalls.holds(Party::Api)
        {
            self.poll(host);
        }
    }

    fn message(&mut self, disks: &mut Disks, to: Party, message: Message, host: &mut Host) {
        if let Message::Tick(_) = message {
            self.ticking[to as usize] = false;
        }
        match to {
            Party::Raft => self.raft_message(disks, message, host),
            Party::Mvcc => self.mvcc_message(disks, message, host),
            Party::EngineWriter => self.engine_work(message, host),
            Party::Hub => self.hub_message(message, host),
            Party::History => self.history_message(message, host),
            Party::Auth => self.auth_message(message, host),
            Party::Lease => self.lease_message(message, host),
            Party::Compactor => self.compactor_message(message, host),
            Party::Members => self.members_message(message, host),
            Party::Api => {
                if let Message::Ask(ask, caller) = message {
                    self.asked(*ask, caller, host);
                }
            }
            Party::Peers | Party::LogWriter | Party::Clock | Party::Clients => {}
        }
    }

    /// Whether a probe reports stalled writes. It uses the inputs and the limit of `server/api/src/stalls.rs`.
    pub fn shows_a_stall(&self, host: &Host) -> bool {
        let now_ms = self.now_ms(host);
        let status = &self.status;
        let since = [
            &status.raft.writing,
            &status.raft.ticked,
            &status.raft.applying,
        ]
        .map(|since| since.get());
        let mut since = since.into_iter().chain([self.machine_ticked_ms]).flatten();
        since.any(|since_ms| now_ms >= since_ms + SHOWS_AFTER_MS)
    }

    /// Tells everybody the time.
    fn clock(&mut self, host: &mut Host) {
        let now_ms = self.now_ms(host);
        for to in [
            Party::Raft,
            Party::Mvcc,
            Party::Hub,
            Party::Lease,
            Party::Compactor,
            Party::Members,
        ]
        .into_iter()
        .chain(host.tokens.map(|_| Party::Auth))
        {
            if !std::mem::replace(&mut self.ticking[to as usize], true) {
                host.send(Party::Clock, to, Message::Tick(now_ms));
            }
        }
        self.tick_snapshots(now_ms, host);
        let jitter_us = host.random.delay_us(ms(HEARTBEAT_MS) / 10);
        host.at(
            self.clock.when_us(now_ms + HEARTBEAT_MS) + jitter_us,
            Input::Clock,
        );
    }
}

/// See the module.
pub struct Member {
    pub disks: Disks,
    pub process: Option<Process>,
    /// It is never started again.
    pub is_retired: bool,
}

impl Member {
    /// One that does not run.
    pub fn new(disks: Disks) -> Self {
        Self {
            disks,
            process: None,
            is_retired: false,
        }
    }

    /// Begins a process.
    pub fn start(&mut self, host: &mut Host) {
        host.reboot();
        host.mark("starts");
        host.checks.availability.started(self.disks.id);
        self.process = Some(Process::start(&mut self.disks, host));
    }

    /// Ends the process, if there is one.
    pub fn crash(&mut self, host: &mut Host) {
        if let Some(process) = self.process.take() {
            let now_us = host.now_us();
            host.checks.availability.ended(self.disks.id, now_us);
            self.disks.crash(process.raft.writing, host);
        }
    }

    /// Gives the process an input. False if it ends itself, which is a bug unless its disks give it a reason.
    pub fn survives(&mut self, input: Input, host: &mut Host) -> bool {
        let Some(process) = &mut self.process else {
            return true;
        };
        let turn = AssertUnwindSafe(|| process.input(&mut self.disks, input, host));
        let Err(panic) = catch_unwind(turn) else {
            return true;
        };
        match self.disks.reason_to_end() {
            Some(reason) if panic.is::<Fatal>() => host.mark(reason),
            _ => resume_unwind(panic),
        }
        false
    }

    /// Compares everything with the model.
    pub fn check(&self, checks: &mut Checks) {
        if let Some(process) = &self.process {
            checks.machine(process.mvcc.core.machine());
            checks.hashed(process.views.hash_kv(At::Newest).unwrap());
        }
    }
}
