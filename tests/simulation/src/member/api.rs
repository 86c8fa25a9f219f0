//! What `server/api` does with a request: whom it asks, what it waits for, and for how long. Answers go to the checks.

use super::message::Message;
use super::{Process, REQUEST_TIMEOUT_MS, auth};
use crate::clock::{Micros, ms};
use crate::host::Host;
use crate::network::{self, Party};
use crate::planted::Planted;
use rusd_messages::lease::{KeepAlive, Remaining, TimeToLive};
use rusd_messages::live_leases::InPlace;
use rusd_messages::raft::{Asker, ProposeChange, ReadIndex, UrgentReadIndex};
use rusd_messages::{Index, LeaseId, MemberId, Pending, RequestId, Term};
use rusd_proto::conf_change::ConfChange;
use rusd_proto::etcdserverpb::{InternalRaftRequest, RangeRequest};
use rusd_proto::{ApplyResult, EtcdError};
use rusd_state::kv::range::range;
use rusd_storage::At;

/// What a client or an operator asks for.
#[derive(Debug)]
pub enum Ask {
    Write(Box<InternalRaftRequest>),
    Read(Read),
    Change(ConfChange),
    MoveLeader(MemberId),
    Hash,
    Defragment,
}

/// What needs a view that is new enough.
#[derive(Clone, Debug)]
pub enum Read {
    Range(RangeRequest),
    /// With the follower that has forwarded it.
    KeepAlive(LeaseId, Option<Asker>),
    TimeToLive(LeaseId, Option<Asker>),
    /// With this password.
    Login(&'static str),
    /// The member's own read, which finds an index by which its start was committed.
    Joined,
}

/// Who asks.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The newest entry that any client knew of then.
    pub known: u64,
    /// The newest term with a leader then.
    pub elected: Term,
    /// Its place in the history of the registers, if it has one.
    pub operation: Option<usize>,
}

/// A request that has come to its member.
#[derive(Clone, Copy)]
struct Call {
    caller: Caller,
    asked_us: Micros,
    term: Term,
}

/// How far a request is.
enum Stage {
    Writing(RequestId, Pending<ApplyResult>),
    /// A compaction that is answered when what it superseded is removed.
    Removing(RequestId, Pending<ApplyResult>),
    /// It waits for leadership to be confirmed.
    Confirming(Pending<Result<Index, EtcdError>>, Read),
    /// It waits for readers to see so much.
    Applying(Index, Read),
    Renewing(LeaseId, Pending<Result<i64, EtcdError>>),
    Asking(Pending<Result<Option<Remaining>, EtcdError>>),
    /// The auth actor keeps the deadline.
    LoggingIn(&'static str, auth::Token),
    Defragmenting(Pending<Result<(), EtcdError>>),
}

/// The requests that wait in a process.
#[derive(Default)]
pub struct Api {
    calls: Vec<(Call, Stage)>,
    /// When a probe would last have said that writes stand still.
    stalled_us: Micros,
}

impl Api {
    /// Whether every request has had its answer.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }
}

impl Process {
    /// A request has come. A learner only serves reads of its own state.
    pub(super) fn asked(&mut self, what: Ask, caller: Caller, host: &mut Host) {
        let call = Call {
            caller,
            asked_us: host.now_us(),
            term: self.status.raft.term(),
        };
        let stage = match what {
            Ask::Hash => return host.checks.hashed(self.views.hash_kv(At::Newest).unwrap()),
            Ask::Read(Read::Range(request)) if request.serializable => {
                return self.range(&request, caller, host);
            }
            Ask::Read(Read::Joined) => self.confirm(Read::Joined, host),
            _ if self.status.raft.is_learner() => return,
            Ask::MoveLeader(target) => {
                return host.send(Party::Api, Party::Raft, Message::MoveLeader(target));
            }
            Ask::Write(request) => {
                let is_long = request
                    .compaction
                    .is_some_and(|compaction| compaction.physical);
                match self.propose(Party::Api, *request, None, host) {
                    (id, pending) if is_long => Stage::Removing(id, pending),
                    (id, pending) => Stage::Writing(id, pending),
                }
            }
            Ask::Change(change) if !self.admits_change(&change, host) => return,
            Ask::Change(change) => {
                let id = self.ids.next();
                let message = |reply| Message::Change(ProposeChange { id, change, reply });
                Stage::Writing(id, host.call(Party::Api, Party::Raft, message))
            }
            Ask::Defragment => Stage::Defragmenting(host.call(
                Party::Api,
                Party::EngineWriter,
                Message::Defragment,
            )),
            Ask::Read(read) if self.reads_alone(host) => Stage::Applying(Index(0), read),
            Ask::Read(read) => self.confirm(read, host),
        };
        self.api.calls.push((call, stage));
    }

    /// As `note_joined` in `src/node.rs`, but with one attempt.
    pub(super) fn note_joined(&mut self, host: &mut Host) {
        let caller = Caller {
            known: host.checks.known(),
            elected: host.checks.consensus.newest_term(),
            operation: None,
        };
        self.asked(Ask::Read(Read::Joined), caller, host);
    }

    fn confirm(&self, read: Read, host: &mut Host) -> Stage {
        let Some(index) = self.lease_index(host) else {
            let message = |reply| match read {
                Read::KeepAlive(_, asker) | Read::TimeToLive(_, asker) => {
                    let read = ReadIndex { reply };
                    Message::UrgentReadIndex(UrgentReadIndex { read, asker })
                }
                _ => Message::ReadIndex(ReadIndex { reply }),
            };
            return Stage::Confirming(host.call(Party::Api, Party::Raft, message), read);
        };
        host.tally.count("lease reads");
        match host.has(Planted::LeaseReadOfAppliedState) {
            true => Stage::Applying(Index(0), read),
            false => Stage::Applying(index, read),
        }
    }

    fn reads_alone(&self, host: &Host) -> bool {
        let leads = self.status.raft.leader() == Some(self.identity.member);
        self.status.raft.reads_are_local() || leads && host.has(Planted::ReadWithoutReadIndex)
    }

    /// Takes in the answers that have come, and gives up where none came in time.
    pub(super) fn poll(&mut self, host: &mut Host) {
        if self.api.is_idle() {
            return;
        }
        if self.shows_a_stall(host) {
            self.api.stalled_us = host.now_us();
        }
        let mut calls = std::mem::take(&mut self.api.calls);
        calls.retain_mut(|(call, stage)| {
            self.waits(*call, stage, host) && !self.gives_up(*call, stage, host)
        });
        self.api.calls = calls;
    }

    /// Whether a request has waited for as long as it may. That is not left to those who are asked: they may stand
    /// still.
    fn gives_up(&self, call: Call, stage: &Stage, host: &Host) -> bool {
        let waited_us = host.now_us() - call.asked_us;
        let is_long = matches!(
            stage,
            Stage::Removing(..) | Stage::Defragmenting(_) | Stage::LoggingIn(..)
        );
        if is_long || waited_us < ms(REQUEST_TIMEOUT_MS) {
            return false;
        }
        let keeps_deadline = !host.has(Planted::DeadlineKeptByRaft);
        assert!(
            keeps_deadline || waited_us < ms(REQUEST_TIMEOUT_MS + 1_000),
            "a request has no answer after {waited_us} us"
        );
        // Among several members, or where every hop may take seconds, nobody need stand still for that.
        let has_no_excuse = host.settings.stays_alone() && host.settings.hop_us < ms(50);
        let is_write = matches!(stage, Stage::Writing(..));
        assert!(
            !(is_write && has_no_excuse) || self.api.stalled_us > call.asked_us,
            "a write has no answer, and probes say that all is well"
        );
        keeps_deadline
    }

    /// Goes on with a request as far as that is possible; true if it still waits.
    fn waits(&mut self, call: Call, stage: &mut Stage, host: &mut Host) -> bool {
        match stage {
            Stage::Writing(id, pending) | Stage::Removing(id, pending) => {
                let answer = pending.now();
                if let Some(Ok(answer)) = &answer {
                    host.note(format_args!("answer to {id}: {answer:?}"));
                    host.checks.answered(*id, call.caller.known, answer);
                    if let (Some(operation), Ok(reply)) = (call.caller.operation, answer) {
                        host.registers.wrote(operation, reply, host.now_us());
                    }
                }
                answer.is_none()
            }
            Stage::Renewing(lease, pending) => {
                let answer = pending.now();
                if let Some(Ok(Ok(ttl_s @ 1..))) = answer {
                    renewed(*lease, ttl_s, call, host);
                }
                answer.is_none()
            }
            Stage::Asking(pending) => {
                let answer = pending.now();
                if let Some(Ok(Ok(Some(left)))) = &answer {
                    assert!(left.ttl_s <= left.granted_ttl_s);
                }
                answer.is_none()
            }
            Stage::LoggingIn(password, token) => {
                auth::waits(token, password, call.caller.known, host)
            }
            Stage::Defragmenting(pending) => pending.now().is_none(),
            Stage::Confirming(pending, read) => match pending.now() {
                Some(Ok(Ok(index))) => {
                    *stage = Stage::Applying(index, read.clone());
                    self.waits(call, stage, host)
                }
                answer => answer.is_none(),
            },
            Stage::Applying(index, _) if self.mvcc.shown.applied_index() < index.0 => true,
            Stage::Applying(_, read) => self
                .read(read, call, host)
                .map(|next| *stage = next)
                .is_some(),
        }
    }

    /// Answers from the newest view, or asks the lease timer.
    fn read(&mut self, read: &Read, call: Call, host: &mut Host) -> Option<Stage> {
        let at_ms = self.clock.shows_ms(call.asked_us);
        let leads = self.status.raft.leader() == Some(self.identity.member)
            && self.status.raft.term() == call.term;
        // "Not found" is an answer too.
        if let Read::KeepAlive(..) | Read::TimeToLive(..) = read
            && leads
        {
            host.checks
                .renews(network::id(host.member), call.caller.elected);
        }
        match *read {
            Read::Range(ref request) => self.range(request, call.caller, host),
            Read::Joined => rusd_messages::Writer::of(&self.status.joined)
                .set_once(Index(self.mvcc.shown.applied_index())),
            Read::Login(password) => {
                return Some(Stage::LoggingIn(password, auth::log_in(password, host)));
            }
            _ if !leads && !host.has(Planted::RenewalByDeposedLeader) => {}
            Read::KeepAlive(id, _) => match self.live_leases.renew(id, at_ms) {
                InPlace::Renewed(ttl_s) => {
                    self.lease.deadlines.renewed(id.0, at_ms);
                    renewed(id, ttl_s, call, host);
                }
                InPlace::Unknown => {}
                InPlace::Closed => {
                    let message = |reply| Message::KeepAlive(KeepAlive { id, at_ms, reply });
                    return Some(Stage::Renewing(
                        id,
                        host.call(Party::Api, Party::Lease, message),
                    ));
                }
            },
            Read::TimeToLive(id, _) => {
                let message = |reply| Message::TimeToLive(TimeToLive { id, at_ms, reply });
                return Some(Stage::Asking(host.call(Party::Api, Party::Lease, message)));
            }
        }
        None
    }

    fn range(&self, request: &RangeRequest, caller: Caller, host: &mut Host) {
        let view = &self.mvcc.shown;
        let answer = range(&**view, request)
            .map_err(|error| error.into_reply().unwrap_or(EtcdError::Compacted));
        host.note(format_args!("range: {answer:?}"));
        host.checks
            .range(caller.known, view.applied_index(), request, &answer);
        if let (Some(operation), Ok(response)) = (caller.operation, &answer) {
            host.registers.read(operation, response, host.now_us());
        }
    }
}

fn renewed(lease: LeaseId, ttl_s: i64, call: Call, host: &mut Host) {
    host.note(format_args!("lease {} is renewed", lease.0));
    host.tally.count("renewals");
    host.checks
        .renews(network::id(host.member), call.caller.elected);
    host.checks
        .leases
        .lasts(lease.0, ttl_s, call.asked_us, call.caller.known);
}
