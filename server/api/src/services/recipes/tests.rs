//! Waiters at a member with faults, over a real state machine and in virtual time.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::testing::{World, caller};
use rusd_messages::watch::{Content, OpenStream, Response};
use rusd_messages::{Index, MemberId, Published, Term, Writer};
use rusd_proto::Incarnation;
use rusd_proto::v3electionpb::CampaignRequest;
use rusd_proto::v3lockpb::LockRequest;
use rusd_state::{Entry, EntryKind};
use std::cell::Cell;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

const STEP: Duration = Duration::from_millis(10);
const SHORT: Duration = Duration::from_secs(5);
const LONG: Duration = Duration::from_secs(60);

type Waiter = JoinHandle<Result<(), EtcdError>>;

struct Member {
    api: Arc<Api>,
    campaigns: bool,
    /// Conditional deletes time out, and are not applied.
    loses_clean_ups: Cell<bool>,
    /// The next proposal times out, and is applied.
    loses_reply: Cell<bool>,
    /// The reads that a quorum has confirmed.
    confirmations: Cell<usize>,
}

impl Member {
    async fn enter(&self, lease: i64) -> Waiter {
        let (api, campaigns, name, value) =
            (self.api.clone(), self.campaigns, "n".into(), "v".into());
        let waiter = tokio::spawn(async move {
            match campaigns {
                true => api
                    .campaign(&caller(), CampaignRequest { name, lease, value })
                    .await
                    .map(drop),
                false => api
                    .lock(&caller(), LockRequest { name, lease })
                    .await
                    .map(drop),
            }
        });
        sleep(10 * STEP).await;
        waiter
    }

    /// The waiter gets the lock when its holder releases it, and no sooner.
    async fn passes_to(&self, waiter: Waiter) {
        assert!(!waiter.is_finished());
        self.api
            .delete_range(&caller(), delete(&"n/1".into()))
            .await
            .unwrap();
        waiter.await.unwrap().unwrap();
    }

    fn set_full(&self, is_full: bool) {
        let status = &self.api.context().status;
        Writer::of(&status.raft).set_reads_are_local(!is_full);
        Writer::of(&status.disk).amend(|plan| plan.appends_paused = is_full);
    }

    fn set_peer(&self, mark: Option<u64>) {
        let peer = pb::Member {
            id: 8,
            client_ur_ls: vec!["http://peer:2379".into()],
            ..Default::default()
        };
        let start = mark.map(|mark| (MemberId(8), Incarnation { number: 1, mark }));
        self.api.context().published.store(Arc::new(Published {
            members: vec![peer],
            incarnations: start.into_iter().collect(),
            ..Published::default()
        }));
    }

    /// Whether the waiter's key exists after every clean-up has had time to pass.
    async fn key_stays(&self) -> bool {
        self.loses_clean_ups.set(false);
        sleep(LONG).await;
        let found =
            rusd_state::kv::range::range_on_newest(&self.api.context().views, &only(&"n/2".into()));
        found.unwrap().count == 1
    }
}

/// Makes a waiter read the queue again.
fn wake(mut open: OpenStream) {
    let content = Content::Compacted {
        compacted_revision: 1,
    };
    open.sink.push_unbounded(Response {
        watch_id: 0,
        revision: 0,
        content,
    });
    if let Some(waker) = open.sink.flush() {
        waker.wake();
    }
}

/// Runs `test` for `Lock` and for `Campaign`. Lease 1 holds the lock, and lease 2 is the waiter's.
async fn contest(test: impl AsyncFn(&Member)) {
    for campaigns in [false, true] {
        let mut world = World::new();
        let member = Member {
            api: Arc::new(world.api),
            campaigns,
            loses_clean_ups: false.into(),
            loses_reply: false.into(),
            confirmations: 0.into(),
        };
        let actors = async {
            let (mut index, mut streams) = (Index(0), Vec::new());
            for _ in 0..100_000 {
                sleep(STEP).await;
                drop((world.watch_request.all(), world.close.all()));
                streams.extend(world.open.all());
                for read in world.read_index.all() {
                    member.confirmations.update(|count| count + 1);
                    read.reply.send(Ok(Index(0)));
                }
                let Some(proposed) = world.propose.next() else {
                    continue;
                };
                let txn = pb::InternalRaftRequest::decode(proposed.data.clone())
                    .unwrap()
                    .txn;
                let is_clean_up = |it: pb::TxnRequest| {
                    matches!(it.success[0].request, Some(Request::RequestDeleteRange(_)))
                };
                if member.loses_clean_ups.get() && txn.is_some_and(is_clean_up) {
                    proposed.reply.send(Err(EtcdError::Timeout));
                    continue;
                }
                index.0 += 1;
                let entry = Entry {
                    index,
                    term: Term(2),
                    kind: EntryKind::Request,
                    data: proposed.data,
                    wanted: true,
                };
                let result = world.machine.apply(entry).unwrap().unwrap().result;
                world.machine.seal();
                world.machine.publish();
                proposed.reply.send(match member.loses_reply.take() {
                    true => Err(EtcdError::Timeout),
                    false => result,
                });
                streams.drain(..).for_each(wake);
            }
        };
        let client = async {
            member.set_peer(Some(1));
            for id in [1, 2] {
                member
                    .api
                    .lease_grant(&caller(), pb::LeaseGrantRequest { id, ttl: 600 })
                    .await
                    .unwrap();
            }
            member.enter(1).await.await.unwrap().unwrap();
            test(&member).await;
        };
        tokio::select! {
            () = actors => panic!("the test hangs"),
            () = client => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_outlasts_any_number_of_short_faults() {
    contest(async |member| {
        let waiter = member.enter(2).await;
        for is_full in [true, false].repeat(4) {
            member.set_full(is_full);
            sleep(SHORT).await;
        }
        member.passes_to(waiter).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_put_has_timed_out_takes_its_place() {
    contest(async |member| {
        member.loses_reply.set(true);
        member.passes_to(member.enter(2).await).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_long_fault_fails_the_waiter_and_its_key_is_deleted_meanwhile() {
    contest(async |member| {
        let waiter = member.enter(2).await;
        member.set_full(true);
        waiter.await.unwrap().unwrap_err();
        assert!(!member.key_stays().await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_clean_up_is_repeated_unless_a_member_runs_etcd() {
    let own = Some(1);
    for (before, after, stays) in [(own, own, false), (None, None, true), (own, None, true)] {
        contest(async |member| {
            member.set_peer(before);
            member.loses_clean_ups.set(true);
            member.enter(2).await.abort();
            sleep(SHORT).await;
            member.set_peer(after);
            assert_eq!(member.key_stays().await, stays, "{before:x?} {after:x?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_clean_up_spares_a_key_that_another_call_has_won_with() {
    for canceled in [0, 1] {
        contest(async |member| {
            member.loses_clean_ups.set(true);
            let mut calls = vec![member.enter(2).await, member.enter(2).await];
            calls.remove(canceled).abort();
            member.passes_to(calls.remove(0)).await;
            assert!(
                member.key_stays().await,
                "call {canceled} has freed the lock"
            );
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_until_the_keys_of_waiters_are_deleted() {
    contest(async |member| {
        let waiter = member.enter(2).await;
        let before = member.api.revision();
        member.api.dismiss_waiters().await;
        assert_eq!(member.api.revision(), before + 1);
        assert_eq!(waiter.await.unwrap().unwrap_err().code(), Code::Unavailable);
        assert!(!member.key_stays().await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_wins_after_one_round_trip() {
    contest(async |member| {
        let waiter = member.enter(2).await;
        Writer::of(&member.api.context().status.raft).set_reads_are_local(false);
        member.passes_to(waiter).await;
        assert_eq!(member.confirmations.get(), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn joining_a_queue_takes_one_write_and_no_read() {
    contest(async |member| {
        Writer::of(&member.api.context().status.raft).set_reads_are_local(false);
        member.passes_to(member.enter(2).await).await;
        assert_eq!(member.confirmations.get(), 1);
    })
    .await;
}
