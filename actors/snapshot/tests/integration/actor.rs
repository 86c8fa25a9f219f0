//! The shell, with probes on its links and manual ticks.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use rusd_messages::peers::SendSnapshot;
use rusd_messages::raft::PeerEvent;
use rusd_messages::snapshot::{
    AcceptImage, Attempt, Attempted, CatchUp, CatchUpStatus, Failure, FailureKind, FindPin,
    FoundPin, ImageRefused, Outcome, PageRead, Progress, Rescue, RescueStep, StartFetch, StartSend,
    Step,
};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{
    Dropped, Index, MemberId, Pending, Port, Probe, RaftStatus, Reply, Stop, Term, Tick,
};
use rusd_snapshot::{Links, Ports};
use rusd_state::StateMachine;
use rusd_storage::engine::{Engine, Memory};
use rusd_storage::{MvccOptions, MvccStore};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const LEADER: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);

struct World {
    ports: Ports,
    reports: Probe<PeerInput>,
    sends: Probe<StartSend>,
    fetches: Probe<StartFetch>,
}

/// Runs `test` on a plain thread, because it blocks, beside an actor on its own arbiter.
fn with_actor(test: impl FnOnce(World) + Send + 'static) {
    actix::System::new().block_on(async move {
        let arbiter = actix::Arbiter::new();
        let raft = Arc::new(RaftStatus::default());
        rusd_messages::Writer::of(&raft).set_leadership(Term(1), Some(LEADER));
        let (report, reports) = Port::probe(10);
        let (send, sends) = Port::probe(10);
        let (fetch, fetches) = Port::probe(10);
        let links = Links {
            report,
            send,
            fetch,
        };
        let (mailbox, ports) = rusd_snapshot::mailbox();
        rusd_snapshot::start(mailbox, &arbiter.handle(), raft, links);
        let world = World {
            ports,
            reports,
            sends,
            fetches,
        };
        let done = std::thread::spawn(move || test(world)).join();
        arbiter.stop();
        done.expect("the test passes");
    });
}

fn ask<M: Send + 'static, T>(port: &Port<M>, message: impl FnOnce(Reply<T>) -> M) -> Pending<T> {
    let (reply, pending) = Reply::channel();
    port.deliver(message(reply)).unwrap();
    pending
}

impl World {
    /// Returns when the actor has handled the tick and everything before it.
    fn tick(&self, now_ms: u64) {
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
        assert_eq!(self.image(PEER), Err(ImageRefused::NotLeader));
    }

    fn image(&self, from: MemberId) -> Result<(), ImageRefused> {
        let request = |reply| AcceptImage { from, reply };
        ask(&self.ports.accept_image, request).wait().unwrap()
    }

    fn catch_up(&self) -> Pending<CatchUpStatus> {
        let (from, least) = (LEADER, Index(10));
        ask(&self.ports.catch_up, |reply| CatchUp { from, least, reply })
    }

    fn progress(&self, outcome: Outcome) -> Pending<Step> {
        ask(&self.ports.progress, |reply| Progress { outcome, reply })
    }
}

fn failure(kind: FailureKind) -> Failure {
    let reason = "injected".to_owned();
    Failure { kind, reason }
}

#[test]
fn a_request_of_raft_starts_the_transport_and_its_result_is_reported() {
    with_actor(|world| {
        let wanted = SendSnapshot {
            member: PEER,
            term: Term(1),
            log_begins_after: Index(10),
        };
        let send = |attempt| {
            world.ports.send.tell(wanted).unwrap();
            let start = world.sends.wait(TIMEOUT).unwrap();
            assert_eq!(start.wanted, wanted);
            let id = start.id;
            let attempted = |reply| Attempted { id, attempt, reply };
            assert_eq!(ask(&world.ports.attempted, attempted).wait(), Ok(false));
        };
        let report = |arrived| Some((PEER, PeerEvent::SnapshotSent { arrived }));
        let reported = || match world.reports.wait(TIMEOUT)? {
            PeerInput::Event(member, event) => Some((member, event)),
            other => panic!("{other:?}"),
        };
        send(Attempt::Arrived);
        assert_eq!(reported(), report(true));

        send(Attempt::Failed(FailureKind::Other));
        world.tick(499);
        assert!(world.reports.next().is_none());
        world.tick(500);
        assert_eq!(reported(), report(false));
    });
}

#[test]
fn a_catch_up_request_starts_one_fetch_and_is_answered_after_the_install() {
    with_actor(|world| {
        let first = world.catch_up();
        let (from, least) = (LEADER, Index(10));
        let start = world.fetches.wait(TIMEOUT);
        assert_eq!(start, Some(StartFetch { from, least }));
        assert_eq!(world.image(LEADER), Err(ImageRefused::Busy));
        let step = world.progress(Outcome::Fetched { is_last: false });
        assert_eq!(step.wait(), Ok(Step::StageAndFetch));

        let mut retry = world.progress(Outcome::FetchFailed(failure(FailureKind::Other)));
        world.tick(499);
        assert_eq!(retry.now(), None);
        world.tick(1_000);
        assert_eq!(retry.wait(), Ok(Step::Refetch));
        assert_eq!(first.wait(), Ok(CatchUpStatus::InProgress));

        let mut second = world.catch_up();
        let step = world.progress(Outcome::Fetched { is_last: true });
        assert_eq!(step.wait(), Ok(Step::StageLast));
        for next in [Step::Offer, Step::Install, Step::ResetLog] {
            assert_eq!(world.progress(Outcome::Done).wait(), Ok(next));
        }
        assert_eq!(second.now(), None);
        assert_eq!(world.progress(Outcome::Done).wait(), Ok(Step::End(Ok(()))));
        assert_eq!(second.wait(), Ok(CatchUpStatus::Ended(Ok(()))));
        assert_eq!(world.fetches.next(), None);
    });
}

#[test]
fn a_pin_is_served_until_it_expires_and_is_then_dropped() {
    with_actor(|world| {
        let engine: Arc<dyn Engine> = Arc::new(Memory::new());
        let store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        let machine = StateMachine::open(store).unwrap();
        let pin = Arc::new(machine.pin().unwrap().complete(&engine).unwrap());
        let (index, watched) = (pin.index(), Arc::downgrade(&pin));
        let read = PageRead {
            member: PEER,
            pin,
            is_last: false,
        };
        world.ports.page_read.tell(read).unwrap();
        let find = || {
            let request = |reply| FindPin {
                member: PEER,
                index,
                is_first: false,
                fresh: None,
                reply,
            };
            ask(&world.ports.find_pin, request).wait().unwrap()
        };
        world.tick(29_999);
        assert!(matches!(find(), FoundPin::Use(_)));
        world.tick(30_000);
        assert!(matches!(find(), FoundPin::Missing));
        assert_eq!(watched.strong_count(), 0);
    });
}

#[test]
fn a_stop_releases_a_rescue_that_waits_for_its_next_round() {
    with_actor(|world| {
        let rescue = || {
            ask(&world.ports.rescue, |reply| Rescue {
                sources: 1,
                takes_etcd: false,
                reply,
            })
        };
        assert_eq!(rescue().wait(), Ok(RescueStep::Fetch(0)));
        let failure = failure(FailureKind::Other);
        let step = world.progress(Outcome::Failed(failure.clone()));
        assert_eq!(step.wait(), Ok(Step::Discard));
        let step = world.progress(Outcome::Done);
        assert_eq!(step.wait(), Ok(Step::End(Err(failure))));

        let paused = rescue();
        let stopped = ask(&world.ports.stop, |reply| Stop { reply });
        assert_eq!(stopped.wait(), Ok(()));
        assert_eq!(paused.wait(), Err(Dropped));
    });
}
