//! The shell, with probes on its ports and time made by hand.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use prost::Message;
use rusd_lease::{LeaseConfig, Links, Ports};
use rusd_messages::lease::{
    KeepAlive, LeaseChange, LeasesChanged, ListLeases, Remaining, TimeToLive,
};
use rusd_messages::raft::Propose;
use rusd_messages::{
    Clock, Dropped, LeaseId, LiveLeases, MemberId, Pending, Port, Probe, Proposer, Reply, Role,
    RoleChanged, Stop, Term, Tick,
};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::request::RequestIds;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(10);

struct World {
    ports: Ports,
    raft: Probe<Propose>,
}

/// Runs `test` beside an actor on an arbiter of its own; all of it blocks, so the test gets a plain thread.
fn with_actor(propose_bound: usize, test: impl FnOnce(World) + Send + 'static) {
    actix::System::new().block_on(async move {
        let arbiter = actix::Arbiter::new();
        let config = LeaseConfig {
            election_timeout_ms: 1_000,
            request_timeout_ms: 7_000,
            checkpoint_interval_ms: None,
            passes_times: true,
        };
        let ids = Arc::new(RequestIds::new(MemberId(1), 0));
        let live = Arc::new(LiveLeases::default());
        let (propose, raft) = Port::probe(propose_bound);
        let proposer = Proposer::new(propose, ids);
        let links = Links {
            proposer,
            send_times: Port::probe(1).0,
            raft: Arc::default(),
        };
        let (mailbox, ports) = rusd_lease::mailbox();
        rusd_lease::start(
            mailbox,
            &arbiter.handle(),
            config,
            live,
            Clock::start(),
            links,
        );
        let world = World { ports, raft };
        let done = std::thread::spawn(move || test(world)).join();
        arbiter.stop();
        done.expect("the test's thread ends well");
    });
}

impl World {
    fn lead(&self) {
        let role = RoleChanged {
            role: Role::Leader,
            term: Term(1),
            leader: Some(MemberId(1)),
        };
        self.ports.role.tell(role).unwrap();
    }

    fn tick(&self, now_ms: u64) {
        // Past the bound: a test wants every one of its ticks.
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
    }

    fn change(&self, change: LeaseChange, at_ms: u64) {
        let changes = vec![change];
        let changed = LeasesChanged { at_ms, changes };
        self.ports.changes.deliver(changed).unwrap();
    }

    fn grant(&self, id: i64, ttl_s: i64, at_ms: u64) {
        let id = LeaseId(id);
        self.change(LeaseChange::Granted { id, ttl_s }, at_ms);
    }

    fn keep_alive(&self, id: i64, at_ms: u64) -> Pending<Result<i64, EtcdError>> {
        let (reply, pending) = Reply::channel();
        let id = LeaseId(id);
        let renewal = KeepAlive { id, at_ms, reply };
        self.ports.keep_alive.tell(renewal).unwrap();
        pending
    }

    fn remaining(&self, id: i64) -> Result<Option<Remaining>, EtcdError> {
        let (reply, pending) = Reply::channel();
        let (id, at_ms) = (LeaseId(id), 0);
        let question = TimeToLive { id, at_ms, reply };
        self.ports.time_to_live.tell(question).unwrap();
        pending.wait().unwrap()
    }

    /// The lease of the next proposal, which must be a revocation.
    fn revocation(&self) -> (i64, Propose) {
        let propose = self.raft.wait(PATIENCE).expect("a revocation is proposed");
        let request = InternalRaftRequest::decode(propose.data.clone()).unwrap();
        assert_eq!(request.header.unwrap().id, propose.id.0);
        (request.lease_revoke.expect("it revokes").id, propose)
    }
}

#[test]
fn l_06_a_renewal_of_an_expired_lease_is_answered_when_the_lease_is_gone() {
    with_actor(100, |world| {
        world.lead();
        world.tick(0);
        world.grant(7, 2, 10);
        assert_eq!(world.keep_alive(7, 20).wait(), Ok(Ok(2)));
        assert_eq!(world.keep_alive(8, 20).wait(), Ok(Ok(0)));
        // The process was stopped, and this comes before the first tick after that.
        let mut early = world.keep_alive(7, 2_600);
        assert_eq!(world.remaining(7).unwrap().unwrap().ttl_s, 0);
        assert_eq!(early.now(), None, "it is over");
        world.tick(2_600);
        assert_eq!(world.revocation().0, 7);
        let mut renewal = world.keep_alive(7, 2_700);
        assert_eq!(
            world.remaining(7),
            Ok(Some(Remaining {
                ttl_s: 0,
                granted_ttl_s: 2
            }))
        );
        assert_eq!(renewal.now(), None, "the keys of the lease are still there");
        world.change(LeaseChange::Revoked { id: LeaseId(7) }, 2_800);
        assert_eq!((early.wait(), renewal.wait()), (Ok(Ok(0)), Ok(Ok(0))));
        assert_eq!(world.remaining(7), Ok(None));
    });
}

#[test]
fn l_05_renewals_that_wait_are_told_when_leadership_is_lost() {
    with_actor(100, |world| {
        let renewal = world.keep_alive(7, 0).wait();
        assert_eq!(renewal, Ok(Err(EtcdError::NotPrimary)));
        assert_eq!(world.remaining(7), Err(EtcdError::NotPrimary));
        world.lead();
        world.grant(7, 2, 10);
        let renewal = world.keep_alive(7, 2_600);
        let role = RoleChanged {
            role: Role::Follower,
            term: Term(2),
            leader: None,
        };
        world.ports.role.tell(role).unwrap();
        assert_eq!(renewal.wait(), Ok(Err(EtcdError::NotPrimary)));
    });
}

#[test]
fn l_09_what_raft_turned_away_is_proposed_again_at_the_next_look() {
    with_actor(1, |world| {
        world.lead();
        world.tick(0);
        for id in [7, 8] {
            world.grant(id, 2, 10);
        }
        world.tick(2_010);
        // The port had room for one only: both were tried by the time this is answered.
        assert!(world.remaining(8).unwrap().is_some());
        let (first, propose) = world.revocation();
        propose.reply.send(Err(EtcdError::TooManyRequests));
        world.tick(2_510);
        assert!(world.remaining(8).unwrap().is_some());
        let (second, propose) = world.revocation();
        drop(propose);
        assert_eq!((first, second), (7, 8));
        world.tick(3_010);
        assert_eq!(world.revocation().0, 7);
    });
}

#[test]
fn l_08_listing_and_the_end() {
    with_actor(1, |world| {
        world.lead();
        for (id, ttl_s) in [(1, 30), (2, 10), (3, 20)] {
            world.grant(id, ttl_s, 0);
        }
        let (reply, listed) = Reply::channel();
        world.ports.list.tell(ListLeases { reply }).unwrap();
        assert_eq!(listed.wait(), Ok(vec![LeaseId(2), LeaseId(3), LeaseId(1)]));
        let waiting = world.keep_alive(1, 60_000);
        let (reply, stopped) = Reply::channel();
        world.ports.stop.tell(Stop { reply }).unwrap();
        assert_eq!(stopped.wait(), Ok(()));
        assert_eq!(waiting.wait(), Err(Dropped));
    });
}
