//! The transport of snapshots: it carries requests and pages between members, and performs the steps that the cores of
//! the snapshot actor name. Power may be lost after every step.

use super::World;
use crate::clock::ms;
use crate::engine::VirtualEngine;
use crate::host::Event;
use crate::member::Process;
use crate::member::message::{Install, Message};
use crate::member::peers::Identity;
use crate::member::snapshots::TIMEOUTS;
use crate::member::stalls::Stall;
use crate::network::{MemberNumber, Party, id, number};
use crate::planted::Planted;
use rusd_messages::lineage::Lineage;
use rusd_messages::raft::OfferSnapshot;
use rusd_messages::snapshot::{
    self as messages, Attempt, Attempted, CatchUpStatus, Failure, FailureKind, FindPin, FoundPin,
    Outcome, PageRead, Progress, Rescue, RescueStep, StartSend, Step,
};
use rusd_messages::{Index, Pending, Reply};
use rusd_snapshot::Receiver;
use rusd_state::StateMachine;
use rusd_state::snapshot::{Cursor, Page, Pin, Staging};
use rusd_storage::engine::{Engine, Tree, WriteBatch};
use std::sync::Arc;

/// How often a task checks for a reply.
const POLL_MS: u64 = 20;

/// The task of an outgoing transfer.
pub struct CatchUp {
    leader: Identity,
    start: StartSend,
    waits: Sending,
}

/// What that task waits for.
enum Sending {
    Connection,
    Response(Pending<CatchUpStatus>),
    Actor(Pending<bool>),
}

impl CatchUp {
    pub fn new(leader: Identity, start: StartSend) -> Self {
        Self {
            leader,
            start,
            waits: Sending::Connection,
        }
    }
}

/// The task of an incoming transfer.
pub struct Fetch {
    member: MemberNumber,
    owner: Owner,
    source: MemberNumber,
    /// The next page request.
    wanted: (Index, Option<Cursor>),
    engine: Arc<VirtualEngine>,
    staging: Option<Staging>,
    page: Option<Page>,
    /// That of the source, after the first page.
    lineage: Lineage,
    machine: Option<Box<StateMachine>>,
}

/// Which core runs it.
enum Owner {
    Process(Identity),
    Rescue(Box<Receiver>),
}

/// What that task waits for.
pub enum Stage {
    Source(Pending<RescueStep>),
    Step(Pending<Step>),
    Page,
    Pin(Identity, Pending<Pin>),
    Offer(Pending<bool>),
    Done(Pending<()>),
}

impl Fetch {
    fn new(member: MemberNumber, owner: Owner, source: MemberNumber, least: Index) -> Self {
        let engine = Arc::new(VirtualEngine::empty());
        Self {
            member,
            owner,
            source,
            wanted: (least, None),
            staging: Some(Staging::new(engine.clone())),
            engine,
            page: None,
            lineage: Lineage::default(),
            machine: None,
        }
    }

    fn failed(&self, kind: FailureKind) -> Outcome {
        let reason = String::new();
        match self.wanted {
            (_, None) => Outcome::Failed(Failure { kind, reason }),
            (_, Some(_)) => Outcome::FetchFailed(Failure { kind, reason }),
        }
    }
}

/// Gives a core a message that wants a reply.
fn call<T>(core: impl FnOnce(Reply<T>)) -> Pending<T> {
    let (reply, pending) = Reply::channel();
    core(reply);
    pending
}

impl World {
    /// A process, unless it has ended.
    pub(super) fn running(&mut self, identity: Identity) -> Option<&mut Process> {
        let process = self.members[number(identity.member)].process.as_mut();
        process.filter(|process| process.identity.incarnation == identity.incarnation)
    }

    /// Whether a request reaches the snapshot actor of `server`, and its response comes back.
    pub(super) fn is_connected(&self, client: MemberNumber, server: MemberNumber) -> bool {
        let (weather, now_us) = (&self.host.weather, self.host.now_us());
        self.process(server).is_some_and(Process::snapshots_run)
            && !weather.is_cut(client, server, now_us)
            && self.can_dial(client, server)
    }

    pub(super) fn catch_up(&mut self, mut task: CatchUp) {
        let Some(leader) = self.running(task.leader) else {
            return;
        };
        if leader.snapshots_run() && !self.attempt(&mut task) {
            return;
        }
        self.host.clock.after(ms(POLL_MS), Event::CatchUp(task));
    }

    /// False when the transfer is over.
    fn attempt(&mut self, task: &mut CatchUp) -> bool {
        let (leader, member) = (number(task.leader.member), number(task.start.wanted.member));
        let passes = self.is_connected(leader, member) && self.reaches(task.leader, member);
        let headers = self.process(leader).unwrap().headers();
        let is_new = matches!(task.waits, Sending::Connection);
        let passes = passes && (!is_new || self.accepts(member, headers));
        let attempt = match &mut task.waits {
            Sending::Actor(pending) => {
                let again = pending.now().map(Result::unwrap);
                if again == Some(true) {
                    task.waits = Sending::Connection;
                }
                return again != Some(false);
            }
            _ if !passes => Attempt::Unanswered,
            Sending::Connection => {
                task.waits = Sending::Response(self.request_catch_up(task, member));
                return true;
            }
            Sending::Response(pending) => match pending.now() {
                None => return true,
                Some(Err(_)) => Attempt::Unanswered,
                _ if self.host.random.percent(self.host.weather.lost_percent) => {
                    Attempt::Unanswered
                }
                Some(Ok(CatchUpStatus::InProgress)) => Attempt::InProgress,
                Some(Ok(CatchUpStatus::NotLeader)) => Attempt::Failed(FailureKind::Rejected),
                Some(Ok(CatchUpStatus::Ended(Ok(())))) => Attempt::Arrived,
                Some(Ok(CatchUpStatus::Ended(Err(failure)))) => Attempt::Failed(failure.kind),
            },
        };
        self.host.member = leader;
        let (process, id) = (
            self.members[leader].process.as_mut().unwrap(),
            task.start.id,
        );
        let sender = &mut process.snapshots.sender;
        task.waits = Sending::Actor(call(|reply| {
            sender.attempted(Attempted { id, attempt, reply })
        }));
        process.report_snapshots(&mut self.host);
        true
    }

    fn request_catch_up(&mut self, task: &CatchUp, member: MemberNumber) -> Pending<CatchUpStatus> {
        let (from, least) = (task.leader.member, task.start.wanted.log_begins_after);
        let process = self.members[member].process.as_mut().unwrap();
        call(|reply| {
            let request = messages::CatchUp { from, least, reply };
            if let Some(start) = process.snapshots.receiver.catch_up(request) {
                let owner = Owner::Process(process.identity);
                let fetch = Fetch::new(member, owner, number(start.from), start.least);
                let event = Event::Fetch(Box::new((fetch, Stage::Page)));
                self.host.clock.after(0, event);
            }
        })
    }

    /// A member that cannot start fetches the state of any other.
    pub(super) fn rescue(&mut self, member: MemberNumber) {
        let mut core = Box::new(Receiver::new(TIMEOUTS, Arc::default()));
        let stage = self.next_source(&mut core);
        let fetch = Fetch::new(member, Owner::Rescue(core), member, Index(0));
        let event = Event::Fetch(Box::new((fetch, stage)));
        self.host.clock.after(0, event);
    }

    fn next_source(&self, core: &mut Receiver) -> Stage {
        Stage::Source(call(|reply| {
            core.rescue(Rescue {
                sources: self.members.len(),
                takes_etcd: false,
                reply,
            })
        }))
    }

    pub(super) fn fetch(&mut self, (mut fetch, stage): (Fetch, Stage)) {
        self.host.member = fetch.member;
        let runs = match &mut fetch.owner {
            Owner::Process(identity) => self.running(*identity).map(|it| it.snapshots_run()),
            Owner::Rescue(core) => {
                core.tick(self.host.now_us() / 1_000);
                Some(true)
            }
        };
        let next = match runs {
            Some(true) => self.resume(fetch, stage),
            Some(false) => Some((fetch, stage)),
            None => None,
        };
        if let Some(next) = next {
            let after_us = self.host.random.delay_us(ms(POLL_MS));
            let event = Event::Fetch(Box::new(next));
            self.host.clock.after(after_us, event);
        }
    }

    /// Continues a task until it has to wait. None when it has ended.
    fn resume(&mut self, mut fetch: Fetch, mut stage: Stage) -> Option<(Fetch, Stage)> {
        let outcome = match &mut stage {
            Stage::Source(pending) => match pending.now().map(Result::unwrap) {
                None => None,
                Some(RescueStep::Fetch(source)) => {
                    let least = Index(self.members[fetch.member].disks.log.truncated().index);
                    let fetch = Fetch::new(fetch.member, fetch.owner, source, least);
                    return Some((fetch, Stage::Page));
                }
                Some(RescueStep::Done) => {
                    self.host.clock.after(0, Event::Start(fetch.member));
                    return None;
                }
                Some(RescueStep::Removed) => return None,
            },
            Stage::Step(pending) => match pending.now().map(Result::unwrap) {
                None => None,
                Some(step) => return self.perform(&mut fetch, step).map(|next| (fetch, next)),
            },
            // TCP resends what the network loses.
            Stage::Page if self.host.random.percent(self.host.weather.lost_percent) => None,
            Stage::Page => {
                let next = self.request_page(&mut fetch, None);
                return Some((fetch, next));
            }
            Stage::Pin(source, pending) => match (pending.now(), self.running(*source)) {
                (None, Some(_)) => None,
                (Some(Ok(pin)), Some(_)) => {
                    let next = self.request_page(&mut fetch, Some(Arc::new(pin)));
                    return Some((fetch, next));
                }
                _ => Some(fetch.failed(FailureKind::Other)),
            },
            Stage::Offer(pending) => pending.now().map(|accepted| match accepted.unwrap() {
                true => Outcome::Done,
                false => Outcome::Declined,
            }),
            Stage::Done(pending) => pending.now().map(|reply| {
                reply.expect("an install that was not accepted");
                Outcome::Done
            }),
        };
        if let Some(outcome) = outcome {
            stage = self.progress(&mut fetch, outcome);
        }
        Some((fetch, stage))
    }

    fn progress(&mut self, fetch: &mut Fetch, outcome: Outcome) -> Stage {
        self.host.note(format_args!("snapshot: {outcome:?}"));
        let core = match &mut fetch.owner {
            Owner::Process(identity) => &mut self.running(*identity).unwrap().snapshots.receiver,
            Owner::Rescue(core) => core,
        };
        Stage::Step(call(|reply| core.progress(Progress { outcome, reply })))
    }

    /// The source's side of a page request.
    fn request_page(&mut self, fetch: &mut Fetch, fresh: Option<Arc<Pin>>) -> Stage {
        let (member, (index, cursor)) = (id(fetch.member), fetch.wanted.clone());
        if !self.is_connected(fetch.member, fetch.source) {
            return self.progress(fetch, fetch.failed(FailureKind::Other));
        }
        let source = self.members[fetch.source].process.as_mut().unwrap();
        if source.mvcc.core.machine().members().was_removed(member) {
            return self.progress(fetch, fetch.failed(FailureKind::Removed));
        }
        let (is_first, is_fresh) = (cursor.is_none(), fresh.is_some());
        let mut found = call(|reply| {
            source.snapshots.pins.find(FindPin {
                member,
                index,
                is_first,
                fresh,
                reply,
            })
        });
        let pin = match found.now().unwrap().unwrap() {
            FoundPin::Use(pin) => pin,
            FoundPin::Missing => return self.progress(fetch, fetch.failed(FailureKind::Rejected)),
            FoundPin::PinNow => {
                self.host.member = fetch.source;
                self.host.mark("pins");
                let pin = self.host.call(Party::Peers, Party::Mvcc, Message::Pin);
                return Stage::Pin(source.identity, pin);
            }
        };
        if is_first {
            fetch.lineage = source.lineage();
        }
        if is_first && !is_fresh {
            self.host.mark("pins shared");
        }
        let page = pin.page(&cursor.unwrap_or_default(), self.host.settings.page_bytes);
        let page = fetch.page.insert(page.unwrap());
        let is_last = page.next.is_none();
        fetch.wanted = (pin.index(), page.next.clone());
        source.snapshots.pins.page_read(PageRead {
            member,
            pin,
            is_last,
        });
        self.progress(fetch, Outcome::Fetched { is_last })
    }

    /// Starts a step. None when the task ends.
    fn perform(&mut self, fetch: &mut Fetch, step: Step) -> Option<Stage> {
        let (host, disks) = (&mut self.host, &mut self.members[fetch.member].disks);
        match step {
            Step::StageAndFetch | Step::StageLast if disks.is_full() => {
                let (kind, reason) = (FailureKind::NoSpace, String::new());
                return Some(self.progress(fetch, Outcome::Failed(Failure { kind, reason })));
            }
            Step::StageAndFetch => {
                let staging = fetch.staging.as_mut().unwrap();
                staging.take(fetch.page.take().unwrap()).unwrap();
                return Some(Stage::Page);
            }
            Step::Refetch => {
                host.mark("pages requested again");
                return Some(Stage::Page);
            }
            Step::StageLast => self.stage_last(fetch),
            Step::StageImage => panic!("no member of etcd is simulated"),
            Step::Offer if host.has(Planted::InstallWithoutOffer) => {}
            Step::Offer => {
                host.may_crash("crashes in an install: staged");
                let machine = fetch.machine.as_ref().unwrap();
                let ((index, term), members) =
                    (machine.applied(), machine.members().list().to_vec());
                let source = Box::new(std::mem::take(&mut fetch.lineage));
                let offer = |reply| {
                    Message::OfferSnapshot(
                        OfferSnapshot {
                            index,
                            term,
                            members,
                            reply,
                        },
                        source,
                    )
                };
                return Some(Stage::Offer(host.call(Party::Peers, Party::Raft, offer)));
            }
            Step::Install => {
                host.may_crash("crashes in an install: held");
                let install = |reply| {
                    Message::Install(Install {
                        engine: fetch.engine.clone(),
                        machine: fetch.machine.take().unwrap(),
                        reply,
                    })
                };
                return Some(Stage::Done(host.call(Party::Peers, Party::Mvcc, install)));
            }
            Step::ResetLog => {
                let reset = host.call(Party::Peers, Party::Raft, Message::SnapshotInstalled);
                self.delay_log_reset();
                return Some(Stage::Done(reset));
            }
            Step::Replace => {
                host.mark("engines fetched");
                disks.replace_engine(fetch.engine.clone());
            }
            Step::Discard => fetch.staging = None,
            Step::End(result) => return self.end(fetch, result.is_ok()),
        }
        Some(self.progress(fetch, Outcome::Done))
    }

    /// A learner of a sole voter keeps checkpoints. If its log stalls, it makes one of the new state before the reset.
    fn delay_log_reset(&mut self) {
        if self.host.checks.roster().voters().len() == 1 && self.host.fails(90) {
            self.stall(&[Stall::Raft]);
        }
    }

    fn stage_last(&mut self, fetch: &mut Fetch) {
        let mut staging = fetch.staging.take().unwrap();
        staging.take(fetch.page.take().unwrap()).unwrap();
        let machine = staging.finish(self.host.settings.store.clone()).unwrap();
        self.host.checks.machine(&machine);
        if let Owner::Rescue(_) = fetch.owner {
            let log = &mut self.members[fetch.member].disks.log;
            log.adopt_lineage(&fetch.lineage, machine.applied());
        }
        if self.host.has(Planted::InstallWithoutMarker) {
            let mut batch = WriteBatch::new();
            batch.delete(Tree::Meta.key(b"installed"));
            fetch.engine.write(&batch).unwrap();
            fetch.engine.persist().unwrap();
        }
        fetch.machine = Some(Box::new(machine));
    }

    fn end(&mut self, fetch: &mut Fetch, succeeded: bool) -> Option<Stage> {
        if !succeeded {
            self.host.mark("snapshots given up");
        } else if fetch.machine.is_none() {
            self.host.mark("installs");
            self.host.may_crash("crashes in an install: done");
        }
        match &mut fetch.owner {
            Owner::Process(_) => None,
            Owner::Rescue(core) => Some(self.next_source(core)),
        }
    }
}
