//! Requests without sockets: what is told to whom, and what a caller gets.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::observe::metrics::RpcCounters;
use super::testing::{MAX_REQUEST_BYTES, World, caller};
use super::*;
use rusd_messages::watch::{Content, Response, StreamRequest};
use rusd_messages::{Index, LeaseId, MemberId, Probe, Term};
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::{ApplyReply, Code, EtcdError};
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio_stream::StreamExt;

fn put_of(value_bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: "key".into(),
        value: vec![b'v'; value_bytes].into(),
        ..pb::PutRequest::default()
    }
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        cluster_id: 5,
        member_id: 7,
        revision,
        raft_term: 2,
    })
}

/// What an actor is told next.
async fn told<M>(probe: &Probe<M>) -> M {
    let next = async {
        loop {
            match probe.next() {
                Some(message) => break message,
                None => tokio::task::yield_now().await,
            }
        }
    };
    let told = tokio::time::timeout(Duration::from_secs(10), next).await;
    told.expect("an actor is told nothing")
}

/// Answers the one proposal that arrives.
async fn apply(world: &World, answer: Result<ApplyReply, EtcdError>) -> InternalRaftRequest {
    let proposed = told(&world.propose).await;
    proposed.reply.send(answer);
    prost::Message::decode(proposed.data).unwrap()
}

#[tokio::test]
async fn g_01_a_put_is_proposed_and_answered_with_a_complete_header() {
    let world = World::new();
    let applied = ApplyReply::Put(pb::PutResponse {
        header: Some(pb::ResponseHeader {
            revision: 9,
            ..pb::ResponseHeader::default()
        }),
        ..pb::PutResponse::default()
    });
    let caller = caller();
    let (answer, proposed) = tokio::join!(
        world.api.put(&caller, put_of(3)),
        apply(&world, Ok(applied))
    );
    assert_eq!(answer.unwrap().header, header(9));
    assert_eq!(proposed.put, Some(put_of(3)));
}

#[tokio::test]
async fn g_02_compact_and_alarm_say_the_revision_of_now() {
    let world = World::new();
    let old = Some(pb::ResponseHeader::default());
    let compacted = ApplyReply::Compact(pb::CompactionResponse { header: old });
    let caller = caller();
    let (answer, _) = tokio::join!(
        world.api.compact(&caller, pb::CompactionRequest::default()),
        apply(&world, Ok(compacted))
    );
    assert_eq!(answer.unwrap().header, header(1));
}

#[tokio::test(start_paused = true)]
async fn g_04_three_polls_in_a_row_without_a_leader_end_a_keep_alive_stream() {
    let (world, mut caller) = (World::new(), caller());
    caller.requires_leader = true;
    let renewed = world.api.lease_keep_alive(&caller, tokio_stream::pending());
    let mut renewed = renewed.await.unwrap();
    let poll = world.api.context().limits.election_timeout;
    tokio::time::timeout(poll / 2, renewed.next())
        .await
        .unwrap_err();
    for has_leader in [true, false, false, true, false, false] {
        world
            .raft
            .set_leadership(Term(3), has_leader.then_some(MemberId(8)));
        tokio::time::timeout(poll, renewed.next())
            .await
            .unwrap_err();
    }
    let ended = tokio::time::timeout(poll, renewed.next()).await;
    assert_eq!(ended, Ok(Some(Err(EtcdError::NoLeader))));
    assert_eq!(renewed.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_unary_calls_through_an_election_but_not_without_a_quorum() {
    let world = World::new();
    let _open = world.api.count_unary_call();
    world.raft.set_leadership(Term(3), None);
    // A time in the future counts as just now, however slow this test is.
    for (lost_ms, waits) in [(None, false), (Some(0), false), (Some(u64::MAX / 2), true)] {
        world.raft.set_leader_lost(lost_ms);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
        assert_eq!(world.api.finish_unary_calls(deadline).await, waits);
    }
}

#[tokio::test]
async fn g_04_without_a_leader_whoever_requires_one_is_refused_on_every_kind_of_call() {
    let world = World::new();
    world.raft.set_leadership(rusd_messages::Term(3), None);
    let mut caller = caller();
    caller.requires_leader = true;
    let put = world.api.put(&caller, put_of(3)).await;
    assert_eq!(put, Err(EtcdError::NoLeader));
    let watch = world.api.watch(&caller, tokio_stream::pending()).await;
    assert_eq!(watch.unwrap_err(), EtcdError::NoLeader);
    let range = pb::RangeRequest {
        key: "key".into(),
        ..pb::RangeRequest::default()
    };
    let stream = world.api.range_stream(&caller, range.clone()).await;
    assert_eq!(stream.unwrap_err(), EtcdError::NoLeader);
    caller.requires_leader = false;
    assert!(world.api.range(&caller, range).await.is_ok());
    assert!(world.propose.next().is_none() && world.open.next().is_none());
}

#[tokio::test]
async fn g_05_a_version_that_is_no_text_is_refused() {
    let world = World::new();
    let mut caller = caller();
    caller.api_version = ApiVersion::of(b"3.\xff");
    let put = world.api.put(&caller, put_of(3)).await;
    assert_eq!(put, Err(EtcdError::InvalidClientApiVersion));
}

#[tokio::test(start_paused = true)]
async fn g_13_a_call_ends_when_its_deadline_has_passed() {
    let world = World::new();
    let mut caller = caller();
    caller.deadline = Some(Instant::now() + Duration::from_millis(300));
    let put = world.api.put(&caller, put_of(3)).await;
    assert_eq!(put, Err(EtcdError::DeadlineExceeded));
    let error = EtcdError::DeadlineExceeded;
    assert_eq!(error.code(), Code::DeadlineExceeded);
    assert_eq!(error.to_string(), "context deadline exceeded");
    // The proposal is on its way, and nobody waits for it any more.
    assert!(!world.propose.next().unwrap().reply.is_wanted());
}

/// How a call ends that no actor answers, and after how long.
async fn unanswered<T>(
    call: impl Future<Output = Result<T, EtcdError>>,
) -> (Option<EtcdError>, Duration) {
    let started = tokio::time::Instant::now();
    let ended = tokio::time::timeout(Duration::from_secs(60), call).await;
    (ended.ok().and_then(Result::err), started.elapsed())
}

/// Answers to calls are of many types; only how they end matters here.
macro_rules! ends_after_the_request_timeout {
    ($($call:expr;)*) => {
        $(let ended = unanswered($call).await;
        let expected = (Some(EtcdError::Timeout), Duration::from_secs(7));
        assert_eq!(ended, expected, "{}", stringify!($call));)*
    };
}

#[tokio::test(start_paused = true)]
async fn g_13_every_call_that_waits_gives_up_by_itself_when_nobody_answers() {
    let world = World::new();
    let (api, caller) = (&world.api, &caller());
    let range = pb::RangeRequest {
        key: "key".into(),
        ..pb::RangeRequest::default()
    };
    let delete = pb::DeleteRangeRequest {
        key: "key".into(),
        ..pb::DeleteRangeRequest::default()
    };
    let txn = pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put_of(3))),
        }],
        ..pb::TxnRequest::default()
    };
    let compaction = |physical| pb::CompactionRequest {
        revision: 9,
        physical,
    };
    ends_after_the_request_timeout! {
        api.put(caller, put_of(3));
        api.txn(caller, txn);
        api.delete_range(caller, delete);
        api.compact(caller, compaction(false));
        api.compact(caller, compaction(true));
        api.alarm(caller, pb::AlarmRequest::default());
        api.lease_grant(caller, pb::LeaseGrantRequest { ttl: 60, id: 1 });
        api.lease_revoke(caller, pb::LeaseRevokeRequest { id: 1 });
        api.lease_time_to_live(caller, pb::LeaseTimeToLiveRequest { id: 1, keys: true });
        api.lease_leases(caller, pb::LeaseLeasesRequest {});
    }
    world.live_leases.insert(LeaseId(3), 60);
    let ids = tokio_stream::iter([Ok(pb::LeaseKeepAliveRequest { id: 3 })]);
    let mut renewed = api.lease_keep_alive(caller, ids).await.unwrap();
    ends_after_the_request_timeout! { async { renewed.next().await.unwrap() }; }
    world.raft.set_reads_are_local(false);
    ends_after_the_request_timeout! { api.range(caller, range); }
    // Whoever asked has gone: nobody need do it any more.
    let proposed = world.propose.all();
    assert!(
        proposed
            .iter()
            .all(|proposed| proposed.reply.is_abandoned())
    );
}

#[tokio::test(start_paused = true)]
async fn g_13_without_a_leader_raft_decides_how_a_write_times_out() {
    let (world, caller) = (World::new(), caller());
    world.raft.set_leadership(Term(3), None);
    let put = || unanswered(world.api.put(&caller, put_of(3)));
    let ((error, _), _) = tokio::join!(put(), async {
        tokio::time::sleep(Duration::from_millis(7_020)).await;
        apply(&world, Err(EtcdError::DeadlineExceeded)).await
    });
    assert_eq!(error, Some(EtcdError::DeadlineExceeded));
    assert_eq!(
        put().await,
        (Some(EtcdError::Timeout), Duration::from_secs(9))
    );
}

#[tokio::test(start_paused = true)]
async fn g_13_long_work_is_waited_for_while_the_member_gets_on() {
    let world = World::new();
    let caller = caller();
    let defragment = || {
        let request = pb::DefragmentRequest::default();
        unanswered(world.api.defragment(&caller, request))
    };
    assert_eq!(defragment().await, (None, Duration::from_secs(60)));
    world.raft.set_writing(Some(0));
    let expected = (Some(EtcdError::Timeout), Duration::from_secs(7));
    assert_eq!(defragment().await, expected);
}

#[tokio::test(start_paused = true)]
async fn m_03_a_member_serves_again_after_a_defragmentation_that_nobody_waits_for() {
    let mut world = World::new();
    let mut caller = caller();
    caller.deadline = Some(Instant::now() + Duration::from_millis(300));
    let request = pb::DefragmentRequest::default();
    let defragmented = world.api.defragment(&caller, request).await;
    assert_eq!(defragmented, Err(EtcdError::DeadlineExceeded));
    assert!(!*world.serving.borrow());
    world.defragment.next().unwrap().reply.send(Ok(()));
    let serves = world.serving.wait_for(|serving| *serving);
    let serves = tokio::time::timeout(Duration::from_secs(10), serves).await;
    assert!(serves.is_ok(), "it does not serve again");
}

#[tokio::test]
async fn g_10_a_request_that_is_too_large_is_not_proposed() {
    let world = World::new();
    let put = world.api.put(&caller(), put_of(MAX_REQUEST_BYTES)).await;
    assert_eq!(put, Err(EtcdError::RequestTooLarge));
    assert!(world.propose.next().is_none());
}

#[tokio::test]
async fn kv_p07_the_quota_is_looked_at_before_the_request_and_raises_the_alarm() {
    let world = World::with_quota(Some(1));
    let caller = caller();
    let invalid = pb::PutRequest::default();
    let (put, ()) = tokio::join!(world.api.put(&caller, invalid), async {
        let raise = told(&world.raise_alarm).await;
        assert_eq!(raise.alarm, pb::AlarmType::Nospace);
        raise.reply.send(());
    });
    assert_eq!(put, Err(EtcdError::NoSpace));
}

#[tokio::test]
async fn a_queue_that_is_full_refuses() {
    let world = World::new();
    let caller = caller();
    let mut waiting = Vec::new();
    let refused = loop {
        let mut put = Box::pin(world.api.put(&caller, put_of(1)));
        match poll_fn(|context| Poll::Ready(put.as_mut().poll(context))).await {
            Poll::Ready(refused) => break refused,
            Poll::Pending => waiting.push(put),
        }
    };
    assert_eq!(refused, Err(EtcdError::TooManyRequests));
}

#[tokio::test]
async fn kv_r14_a_read_that_cannot_be_confirmed_says_why() {
    let world = World::new();
    world.raft.set_reads_are_local(false);
    let caller = caller();
    let range = pb::RangeRequest {
        key: "key".into(),
        ..pb::RangeRequest::default()
    };
    let (answer, ()) = tokio::join!(world.api.range(&caller, range), async {
        let asked = told(&world.read_index).await;
        asked.reply.send(Err(EtcdError::LeaderChanged));
    });
    assert_eq!(answer, Err(EtcdError::LeaderChanged));
}

#[tokio::test]
async fn a_lease_read_waits_for_the_commit_index_and_sends_no_message() {
    let world = World::new();
    world.raft.set_reads_are_local(false);
    let linearize = || async {
        let mut read = std::pin::pin!(world.api.context().linearize());
        poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await
    };
    world.raft.set_lease_expiry(Some(u64::MAX - 1));
    assert_eq!(linearize().await, Poll::Ready(Ok(())));
    // A follower may have acknowledged this entry. The state machine of this world never applies it.
    world.raft.set_committed(Index(1));
    assert_eq!(linearize().await, Poll::Ready(Err(EtcdError::Stopped)));
    assert!(world.read_index.next().is_none());
    world.raft.set_lease_expiry(Some(1));
    assert_eq!(linearize().await, Poll::Pending);
    assert!(world.read_index.next().is_some());
}

#[tokio::test]
async fn l_04_renewals_are_a_stream_of_answers() {
    let world = World::new();
    for id in [3, 4] {
        world.live_leases.insert(LeaseId(id), 60);
    }
    let ids = [3, 4].map(|id| Ok(pb::LeaseKeepAliveRequest { id }));
    let mut renewed = world
        .api
        .lease_keep_alive(&caller(), tokio_stream::iter(ids))
        .await
        .unwrap();
    for id in [3, 4] {
        let answer = async {
            let asked = told(&world.keep_alive).await;
            asked.reply.send(Ok(asked.id.0 * 10));
        };
        let (renewal, ()) = tokio::join!(renewed.next(), answer);
        let renewal = renewal.unwrap().unwrap();
        assert_eq!((renewal.id, renewal.ttl), (id, id * 10));
    }
    assert!(renewed.next().await.is_none());
}

#[tokio::test]
async fn l_05_a_deposed_leader_renews_nothing_though_its_timer_has_not_heard_of_it() {
    let (world, lease) = (World::new(), LeaseId(3));
    world.raft.set_reads_are_local(false);
    world.live_leases.insert(lease, 60);
    world.live_leases.get(lease).unwrap().open(u64::MAX);
    for (term, leader, expected) in [(2, 7, Ok(60)), (3, 8, Err(EtcdError::NotPrimary))] {
        let (answer, ()) = tokio::join!(world.api.context().renew_here(lease, None), async {
            let asked = told(&world.urgent_read_index).await.read;
            world
                .raft
                .set_leadership(Term(term), Some(MemberId(leader)));
            asked.reply.send(Ok(Index(0)));
        });
        assert_eq!(answer, expected);
    }
}

#[tokio::test]
async fn w_02_a_watch_is_told_to_the_hub_and_its_responses_come_back() {
    let world = World::new();
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(
            pb::WatchCreateRequest::default(),
        )),
    };
    let requests = tokio_stream::iter([Ok(create)]).chain(tokio_stream::pending());
    let mut responses = world.api.watch(&caller(), requests).await.unwrap();
    let mut opened = world.open.next().unwrap();
    opened.sink.push_unbounded(Response {
        watch_id: 4,
        revision: 1,
        content: Content::Created,
    });
    let _nobody_waits = opened.sink.flush();
    let created = responses.next().await.unwrap().unwrap();
    assert!(created.created);
    assert_eq!((created.watch_id, created.header), (4, header(1)));
    let asked = told(&world.watch_request).await;
    assert!(matches!(asked.request, StreamRequest::Create { .. }));
    drop(responses);
    assert_eq!(world.close.next().unwrap().stream, opened.stream);
}

#[tokio::test]
async fn w_01_a_client_that_cancels_is_told_so_and_other_errors_are_its_own() {
    let world = World::new();
    for (code, expected) in [
        (Code::Canceled, "etcdserver: watch canceled"),
        (Code::Internal, "cannot read that"),
    ] {
        let unreadable = EtcdError::Unreadable {
            code,
            text: "cannot read that".to_owned(),
        };
        let requests = tokio_stream::iter([Err(unreadable)]);
        let mut responses = world.api.watch(&caller(), requests).await.unwrap();
        let error = responses.next().await.unwrap().unwrap_err();
        assert_eq!((error.code(), error.to_string().as_str()), (code, expected));
        assert!(responses.next().await.is_none());
    }
}

#[tokio::test]
async fn p_13_calls_are_counted_whoever_brings_them() {
    let world = World::new();
    let counters = RpcCounters::of(Rpc::RoleGet);
    let before = counters.handled_with(Code::FailedPrecondition);
    let request = pb::AuthRoleGetRequest::default();
    let refused = world.api.role_get(&caller(), request).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(counters.handled_with(Code::FailedPrecondition), before + 1);
}

#[tokio::test]
async fn h_01_health_is_asked_listed_and_watched() {
    use rusd_proto::health::health_check_response::ServingStatus;
    use rusd_proto::health::{HealthCheckRequest, HealthListRequest};
    let world = World::new();
    let counters = RpcCounters::of(Rpc::HealthCheck);
    let before = counters.handled_with(Code::Ok);
    let all = HealthCheckRequest::default();
    let checked = world
        .api
        .health_check(&caller(), all.clone())
        .await
        .unwrap();
    assert_eq!(checked.status(), ServingStatus::Serving);
    assert_eq!(counters.handled_with(Code::Ok), before + 1);
    let one = HealthCheckRequest {
        service: "etcdserverpb.KV".to_owned(),
    };
    let refused = world.api.health_check(&caller(), one.clone()).await;
    assert_eq!(refused, Err(EtcdError::UnknownService));
    let listed = world.api.health_list(&caller(), HealthListRequest {}).await;
    let statuses = listed.unwrap().statuses;
    assert_eq!(
        statuses.into_iter().collect::<Vec<_>>(),
        [(String::new(), checked)]
    );

    let mut unknown = world.api.health_watch(&caller(), one).await.unwrap();
    let state = unknown.next().await.unwrap().unwrap();
    assert_eq!(state.status(), ServingStatus::ServiceUnknown);
    let mut states = world.api.health_watch(&caller(), all).await.unwrap();
    for (serves, expected) in [
        (false, ServingStatus::Serving),
        (true, ServingStatus::NotServing),
        (true, ServingStatus::Serving),
    ] {
        let state = states.next().await.unwrap().unwrap();
        assert_eq!(state.status(), expected);
        world.api.context().serving.send_replace(serves);
    }
}

#[tokio::test]
async fn p_13_a_call_that_its_client_gives_up_is_counted_as_canceled() {
    let world = World::new();
    let counters = RpcCounters::of(Rpc::LeaseGrant);
    let before = counters.handled_with(Code::Canceled);
    let request = pb::LeaseGrantRequest { ttl: 60, id: 1 };
    let caller = caller();
    let waits = Box::pin(world.api.lease_grant(&caller, request));
    let dropped = futures_util::future::select(waits, std::future::ready(())).await;
    drop(dropped);
    assert_eq!(counters.handled_with(Code::Canceled), before + 1);
}

#[tokio::test]
async fn w_07_events_left_in_history_come_whole_or_their_watch_ends_as_compacted() {
    use rusd_messages::watch::{Events, Unread};
    let mut world = World::new();
    let store = world.machine.store_mut();
    for _revision in 2..=4 {
        let mut txn = store.begin();
        for key in [b"a", b"b", b"c"] {
            txn.put(key, &[7; 200_000], 0);
        }
        txn.end();
    }
    store.compact(3).unwrap();
    store.publish();
    let mut responses = world
        .api
        .watch(&caller(), tokio_stream::pending())
        .await
        .unwrap();
    let mut sink = world.open.next().unwrap().sink;
    for (watch_id, revisions) in [(1, 2..=2), (1, 3..=4), (2, 3..=4)] {
        let unread = Unread {
            revisions,
            key: "b".into(),
            range_end: "z".into(),
            previous: true,
            no_put: false,
            no_delete: false,
        };
        let content = Content::Events {
            events: Events::left_unread(unread, 1),
            fragment: false,
        };
        sink.push_unbounded(Response {
            watch_id,
            revision: 4,
            content,
        });
    }
    let _nobody_waits = sink.flush();
    let ended = responses.next().await.unwrap().unwrap();
    assert_eq!(
        (ended.watch_id, ended.canceled, ended.compact_revision),
        (1, true, 3)
    );
    let whole = loop {
        tokio::select! {
            response = responses.next() => break response.unwrap().unwrap(),
            mut read = told(&world.read) => while read.go_on(1).is_some() {},
        }
    };
    // The records before the compacted revision are gone.
    let values: Vec<usize> = whole.events.iter().map(|it| it.len() / 200_000).collect();
    assert_eq!((whole.watch_id, values), (2, vec![1, 1, 2, 2]));
}
