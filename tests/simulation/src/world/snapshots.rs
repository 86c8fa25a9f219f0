//! What `src/peer/snapshot` does: a leader tells a member to catch up, which fetches its state, stages and installs it.
//! A member whose engine is lost fetches that of any other before it starts. Power may be lost after every step.

use super::World;
use crate::clock::{Micros, ms};
use crate::engine::VirtualEngine;
use crate::host::{Event, Host};
use crate::member::Process;
use crate::member::message::{Install, Message};
use crate::member::peers::Identity;
use crate::network::{MemberNumber, Party, id, number};
use crate::planted::Planted;
use rusd_messages::raft::OfferSnapshot;
use rusd_messages::{Index, Pending};
use rusd_state::StateMachine;
use rusd_state::snapshot::{Cursor, Pin, Staging};
use rusd_storage::engine::{Engine, Tree, WriteBatch};
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;
use std::sync::Arc;

/// For how long either side waits for the other. The product has more patience than any cut here lasts.
const PATIENCE_MS: u64 = 3_000;
/// Pause after an attempt that failed.
const RETRY_PAUSE_MS: u64 = 500;
/// How often an answer is looked for.
const LOOK_MS: u64 = 20;

/// A leader asks a member again and again whether it has come as far as `least`.
pub struct CatchUp {
    pub leader: Identity,
    pub member: MemberNumber,
    pub least: Index,
    pub heard_us: Micros,
}

/// The one transfer that a process may be receiving.
#[derive(Clone, Copy, Default)]
pub enum Receiving {
    #[default]
    Nothing,
    Running,
    Over {
        arrived: bool,
    },
}

/// A state on its way.
pub struct Fetch {
    source: Identity,
    member: MemberNumber,
    /// The process that it is for; None if it is for the next one.
    receiver: Option<Identity>,
    least: Index,
    heard_us: Micros,
    engine: Arc<VirtualEngine>,
}

/// How far it is.
pub enum Stage {
    Pinning(Pending<Pin>),
    Paging(Rc<Pin>, Cursor, Staging),
    Offered(Pending<bool>, Box<StateMachine>),
    Installing(Pending<()>),
    Resetting(Pending<()>),
}

/// The next stage, or whether it has arrived.
type Step = ControlFlow<bool, Stage>;

impl World {
    /// A process, unless it has ended.
    fn running(&mut self, identity: Identity) -> Option<&mut Process> {
        let process = self.members[number(identity.member)].process.as_mut();
        process.filter(|process| process.identity.incarnation == identity.incarnation)
    }

    /// Whether a question comes to a member, and its answer back.
    fn is_answered(&mut self, by: MemberNumber, to: MemberNumber) -> bool {
        let (weather, now_us) = (&self.host.weather, self.host.now_us());
        self.process(by)
            .is_some_and(|process| !process.stalls.holds(Party::Peers))
            && !weather.is_cut(by, to, now_us)
            && !weather.is_cut(to, by, now_us)
            && !self.host.random.percent(weather.lost_percent)
    }

    pub(super) fn catch_up(&mut self, mut call: CatchUp) {
        if self.running(call.leader).is_none() {
            return;
        }
        let (leader, now_us) = (number(call.leader.member), self.host.now_us());
        let arrived =
            if self.is_answered(call.member, leader) && self.reaches(call.leader, call.member) {
                call.heard_us = now_us;
                self.answer(&call)
            } else {
                (now_us > call.heard_us + ms(PATIENCE_MS)).then_some(false)
            };
        let Some(arrived) = arrived else {
            return self.host.clock.after(ms(LOOK_MS), Event::CatchUp(call));
        };
        self.host.member = leader;
        self.host.send(
            Party::Peers,
            Party::Raft,
            Message::SnapshotSent(id(call.member), arrived),
        );
    }

    /// Whether the member has caught up; None while it is at it.
    fn answer(&mut self, call: &CatchUp) -> Option<bool> {
        let process = self.members[call.member].process.as_mut()?;
        match process.peers.receiving {
            _ if process.status.leader() != Some(call.leader.member) => Some(false),
            Receiving::Nothing if process.status.committed() >= call.least => Some(true),
            Receiving::Nothing => {
                process.peers.receiving = Receiving::Running;
                self.begin_fetch(number(call.leader.member), call.member, call.least);
                None
            }
            Receiving::Running => None,
            Receiving::Over { arrived } => {
                process.peers.receiving = Receiving::Nothing;
                Some(arrived)
            }
        }
    }

    /// A member that cannot start asks any other for its state.
    pub(super) fn rescue(&mut self, member: MemberNumber) {
        let least = Index(self.members[member].disks.log.truncated().index);
        match self.turn_to_any(|_| true) {
            Some(source) => self.begin_fetch(source, member, least),
            None => self
                .host
                .clock
                .after(ms(RETRY_PAUSE_MS), Event::Start(member)),
        }
    }

    fn begin_fetch(&mut self, source: MemberNumber, member: MemberNumber, least: Index) {
        let process = self.process(source).unwrap();
        let fetch = Fetch {
            source: process.identity,
            member,
            receiver: self.process(member).map(|process| process.identity),
            least,
            heard_us: self.host.now_us(),
            engine: Arc::new(VirtualEngine::empty()),
        };
        let shared = process
            .peers
            .pin
            .upgrade()
            .and_then(|pin| fetch.first_page_of(pin));
        self.host.member = source;
        self.host.mark(if shared.is_some() {
            "pins shared"
        } else {
            "pins"
        });
        let stage = shared.unwrap_or_else(|| {
            Stage::Pinning(self.host.call(Party::Peers, Party::Mvcc, Message::Pin))
        });
        self.host
            .clock
            .after(0, Event::Fetch(Box::new((fetch, stage))));
    }

    pub(super) fn fetch(&mut self, (mut fetch, stage): (Fetch, Stage)) {
        if fetch
            .receiver
            .is_some_and(|receiver| self.running(receiver).is_none())
        {
            return;
        }
        self.host.member = fetch.member;
        match (
            self.go_on(&mut fetch, stage),
            &mut self.members[fetch.member].process,
        ) {
            (Continue(stage), _) => {
                let after_us = self.host.random.delay_us(ms(LOOK_MS));
                self.host
                    .clock
                    .after(after_us, Event::Fetch(Box::new((fetch, stage))));
            }
            (Break(arrived), Some(process)) => {
                process.peers.receiving = Receiving::Over { arrived }
            }
            (Break(_), None) => self
                .host
                .clock
                .after(ms(RETRY_PAUSE_MS), Event::Start(fetch.member)),
        }
    }

    fn go_on(&mut self, fetch: &mut Fetch, stage: Stage) -> Step {
        let host = &mut self.host;
        match stage {
            Stage::Pinning(mut pending) => match (pending.now(), self.running(fetch.source)) {
                (None, Some(_)) => Continue(Stage::Pinning(pending)),
                (Some(Ok(pin)), Some(source)) => {
                    let pin = Rc::new(pin);
                    source.peers.pin = Rc::downgrade(&pin);
                    fetch.first_page_of(pin).map_or(Break(false), Continue)
                }
                _ => Break(false),
            },
            Stage::Paging(pin, cursor, staging) => self.page(fetch, pin, cursor, staging),
            Stage::Offered(mut pending, machine) => match pending.now().map(Result::unwrap) {
                None => Continue(Stage::Offered(pending, machine)),
                Some(false) => Break(true),
                Some(true) => {
                    host.may_crash("crashes in an install: held");
                    let engine = fetch.engine.clone();
                    let install = |reply| {
                        Message::Install(Install {
                            engine,
                            machine,
                            reply,
                        })
                    };
                    Continue(Stage::Installing(host.call(
                        Party::Peers,
                        Party::Mvcc,
                        install,
                    )))
                }
            },
            Stage::Installing(mut pending) => Continue(match pending.now() {
                None => Stage::Installing(pending),
                Some(_) => Stage::Resetting(host.call(
                    Party::Peers,
                    Party::Raft,
                    Message::SnapshotInstalled,
                )),
            }),
            Stage::Resetting(mut pending) => match pending.now() {
                None => Continue(Stage::Resetting(pending)),
                Some(_) => {
                    host.mark("installs");
                    host.may_crash("crashes in an install: done");
                    Break(true)
                }
            },
        }
    }

    fn page(
        &mut self,
        fetch: &mut Fetch,
        pin: Rc<Pin>,
        cursor: Cursor,
        mut staging: Staging,
    ) -> Step {
        let is_late = self.host.now_us() > fetch.heard_us + ms(PATIENCE_MS);
        if is_late
            || self.running(fetch.source).is_none()
            || self.members[fetch.member].disks.is_full()
        {
            self.host.mark("snapshots given up");
            return Break(false);
        }
        if !self.is_answered(number(fetch.source.member), fetch.member) {
            return Continue(Stage::Paging(pin, cursor, staging));
        }
        let host = &mut self.host;
        fetch.heard_us = host.now_us();
        let mut page = pin.page(&cursor, host.settings.page_bytes).unwrap();
        let next = page.next.take();
        staging.take(page).unwrap();
        if let Some(next) = next {
            return Continue(Stage::Paging(pin, next, staging));
        }
        let machine = fetch.finish(staging, host);
        if fetch.receiver.is_none() {
            host.mark("engines fetched");
            self.members[fetch.member]
                .disks
                .replace_engine(fetch.engine.clone());
            return Break(true);
        }
        host.may_crash("crashes in an install: staged");
        let ((index, term), members) = (machine.applied(), machine.members().list().to_vec());
        let offer = |reply| {
            Message::OfferSnapshot(OfferSnapshot {
                index,
                term,
                members,
                reply,
            })
        };
        Continue(Stage::Offered(
            host.call(Party::Peers, Party::Raft, offer),
            Box::new(machine),
        ))
    }
}

impl Fetch {
    /// None if the pin is of no use to the receiver.
    fn first_page_of(&self, pin: Rc<Pin>) -> Option<Stage> {
        let fits = pin.index() >= self.least && pin.has_member(id(self.member));
        fits.then(|| Stage::Paging(pin, Cursor::default(), Staging::new(self.engine.clone())))
    }

    fn finish(&self, staging: Staging, host: &mut Host) -> StateMachine {
        let machine = staging.finish(host.settings.store.clone()).unwrap();
        host.checks.machine(&machine);
        if host.has(Planted::InstallWithoutMarker) {
            let mut batch = WriteBatch::new();
            batch.delete(Tree::Meta.key(b"installed"));
            self.engine.write(&batch).unwrap();
            self.engine.persist().unwrap();
        }
        machine
    }
}
