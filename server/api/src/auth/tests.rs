//! Checks that depend on what happens while a call is under way.
#![allow(clippy::unwrap_used)]

use crate::testing::{World, caller};
use crate::watch::Responses;
use crate::{Answers, Caller, Certificate};
use futures_util::FutureExt;
use futures_util::future::join_all;
use prost::Message;
use rusd_messages::watch::{Content, Response, Sink};
use rusd_messages::{Index, LeaseId, Term};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_state::auth::Access;
use rusd_state::{Entry, EntryKind, StateMachine};
use std::pin::pin;
use std::sync::Arc;
use tokio_stream::StreamExt;

fn apply(machine: &mut StateMachine, request: impl crate::proposal::Proposal) {
    let mut request = request.wrap();
    request.header.get_or_insert_default().username = "root".into();
    let entry = Entry {
        index: Index(machine.applied().0.0 + 1),
        term: Term(1),
        kind: EntryKind::Request,
        data: request.encode_to_vec().into(),
        wanted: true,
    };
    machine.apply(entry).unwrap().unwrap().result.unwrap();
    machine.seal();
    machine.publish();
}

fn add_administrator(machine: &mut StateMachine, name: &str) {
    let (name, user, role) = (name.into(), name.into(), "root".into());
    apply(
        machine,
        pb::AuthUserAddRequest {
            name,
            ..Default::default()
        },
    );
    apply(machine, pb::AuthUserGrantRoleRequest { user, role });
}

fn with_auth() -> World {
    let mut world = World::new();
    add_administrator(&mut world.machine, "root");
    apply(&mut world.machine, pb::AuthEnableRequest {});
    world
}

fn certified(name: &str) -> Caller {
    let (mut caller, common_name) = (caller(), name.to_owned());
    Arc::make_mut(&mut caller.peer).certificate = Some(Certificate { common_name });
    caller
}

fn put() -> pb::PutRequest {
    pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_07_what_is_refused_never_reaches_the_log() {
    let world = with_auth();
    let refused = world.api.put(&certified("ann"), put()).await;
    assert_eq!(refused, Err(EtcdError::PermissionDenied));
    assert!(world.propose.next().is_none());
}

#[tokio::test]
async fn a_07_a_member_catches_up_before_it_refuses_and_proposes_for_the_user() {
    let (mut world, ann) = (with_auth(), certified("ann"));
    world.raft.set_reads_are_local(false);
    let mut call = pin!(world.api.put(&ann, put()));
    assert_eq!(call.as_mut().now_or_never(), None);
    add_administrator(&mut world.machine, "ann");
    world.read_index.next().unwrap().reply.send(Ok(Index(0)));
    assert_eq!(call.as_mut().now_or_never(), None);
    let proposed = InternalRaftRequest::decode(world.propose.next().unwrap().data);
    let header = proposed.unwrap().header.unwrap();
    assert_eq!((header.username.as_str(), header.auth_revision), ("ann", 5));
}

#[tokio::test]
async fn kv_s09_a_stream_ends_when_the_auth_revision_moves() {
    let mut world = with_auth();
    let range = pb::RangeRequest {
        key: "k".into(),
        sort_target: pb::range_request::SortTarget::Value as i32,
        ..Default::default()
    };
    let mut chunks = world
        .api
        .range_stream(&certified("root"), range)
        .await
        .unwrap();
    add_administrator(&mut world.machine, "ann");
    assert_eq!(chunks.next().await, Some(Err(EtcdError::AuthOldRevision)));
    assert_eq!(chunks.next().await, None);
}

#[tokio::test]
async fn a_16_the_auth_actor_hashes_a_password_before_it_is_proposed() {
    let (world, root) = (with_auth(), certified("root"));
    let add = pb::AuthUserAddRequest {
        name: "ann".into(),
        password: "secret".into(),
        ..Default::default()
    };
    let (hashes, proposals) = (world.hash_password, world.propose);
    let timeout = std::time::Duration::from_secs(30);
    let wait = move || {
        let asked = hashes.wait(timeout).unwrap();
        asked.reply.send(Ok("the hash".into()));
        proposals.wait(timeout)
    };
    let (added, proposed) = tokio::join!(
        world.api.user_add(&root, add),
        tokio::task::spawn_blocking(move || wait().map(|proposal| proposal.data))
    );
    assert_eq!(added, Err(EtcdError::Stopped), "the proposal was dropped");
    let proposed = InternalRaftRequest::decode(proposed.unwrap().unwrap());
    let add = proposed.unwrap().auth_user_add.unwrap();
    assert!(add.password.is_empty());
    assert_eq!(add.hashed_password, "the hash");
}

#[tokio::test]
async fn l_04_checks_of_leases_wait_at_a_full_port_and_each_has_its_verdict() {
    let (mut world, ann) = (World::new(), certified("ann"));
    apply(&mut world.machine, pb::LeaseGrantRequest { id: 1, ttl: 60 });
    apply(&mut world.machine, pb::PutRequest { lease: 1, ..put() });
    add_administrator(&mut world.machine, "root");
    apply(&mut world.machine, pb::AuthEnableRequest {});
    let auth = super::Authorizer::of(world.api.context());
    // The lease with the key is in the second message of a listing.
    let leases: Vec<_> = (1..=100).rev().map(LeaseId).collect();
    let check = |n: usize| auth.authorize_leases(&ann, Access::Write, &leases[..99 + n % 2]);
    let machine = async {
        for _ in 0..10_000 {
            tokio::task::yield_now().await;
            for check in world.check_leases.all() {
                check.answer(world.machine.leases());
            }
        }
    };
    let verdicts = tokio::select! {
        verdicts = join_all((0..200).map(check)) => Some(verdicts),
        () = machine => None,
    };
    for pair in verdicts.unwrap().chunks(2) {
        assert_eq!(pair, [Ok(()), Err(EtcdError::PermissionDenied)]);
    }
}

#[tokio::test(start_paused = true)]
async fn w_08_refused_watches_catch_up_together_unless_they_are_large_and_keep_their_order() {
    use pb::watch_request::RequestUnion;
    use rusd_messages::watch::StreamRequest::{Progress, Refuse};
    // In virtual time, this ends when every task waits.
    let settle = || {
        tokio::time::timeout(
            std::time::Duration::from_millis(1),
            std::future::pending::<()>(),
        )
    };
    for (key_bytes, rounds) in [(1, &[3][..]), (20_000, &[1, 1, 1])] {
        let world = with_auth();
        world.raft.set_reads_are_local(false);
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: vec![1; key_bytes].into(),
            ..Default::default()
        });
        let progress = RequestUnion::ProgressRequest(Default::default());
        let requests = [create.clone(), create.clone(), create, progress].map(|it| {
            Ok(pb::WatchRequest {
                request_union: Some(it),
            })
        });
        let _stream = world
            .api
            .watch(&certified("ann"), tokio_stream::iter(requests))
            .await
            .unwrap();
        for together in rounds {
            settle().await.unwrap_err();
            let reads = world.read_index.all();
            assert_eq!(reads.len(), *together);
            reads.into_iter().for_each(|it| it.reply.send(Ok(Index(0))));
        }
        settle().await.unwrap_err();
        let told = Vec::from_iter(world.watch_request.all().into_iter().map(|it| it.request));
        assert!(matches!(
            told[..],
            [Refuse { .. }, Refuse { .. }, Refuse { .. }, Progress]
        ));
    }
}

/// A watch of `k`, and the hub's end of its stream. Nothing wakes this stream after a change.
async fn watching(world: &World, caller: &Caller) -> (Answers<Responses>, Sink) {
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let requests = tokio_stream::iter([Ok(pb::WatchRequest { request_union })]);
    let stream = world.api.watch(caller, requests).await.unwrap();
    while world.watch_request.next().is_none() {
        tokio::task::yield_now().await;
    }
    (stream, world.open.next().unwrap().sink)
}

fn respond(sink: &mut Sink, content: Content) {
    sink.push_unbounded(Response {
        watch_id: 0,
        revision: 1,
        content,
    });
    drop(sink.flush());
}

#[tokio::test]
async fn w_08_no_response_passes_a_withdrawal() {
    // Whose stream it is, whether it is shared, whether the watch is confirmed before bob is deleted, and the verdict.
    for (name, shares_events, is_confirmed, passes) in [
        ("bob", false, true, false),
        ("bob", false, false, false),
        ("root", false, true, true),
        ("root", true, true, false),
        ("root", true, false, true),
    ] {
        let mut world = with_auth();
        add_administrator(&mut world.machine, "bob");
        let caller = Caller {
            shares_events,
            ..certified(name)
        };
        let (mut stream, mut sink) = watching(&world, &caller).await;
        respond(&mut sink, Content::Created);
        if is_confirmed {
            assert!(stream.next().await.unwrap().unwrap().created);
            respond(&mut sink, Content::Progress);
        }
        apply(
            &mut world.machine,
            pb::AuthUserDeleteRequest { name: "bob".into() },
        );
        let refusal = stream.next().await.unwrap().err();
        let expected = (!passes).then(super::access_changed);
        assert_eq!(refusal, expected, "{name} {shares_events} {is_confirmed}");
    }
}

#[tokio::test]
async fn w_08_a_canceled_watch_needs_no_permission() {
    let mut world = with_auth();
    add_administrator(&mut world.machine, "bob");
    let (mut stream, mut sink) = watching(&world, &certified("bob")).await;
    respond(&mut sink, Content::Created);
    stream.next().await.unwrap().unwrap();
    apply(
        &mut world.machine,
        pb::AuthUserDeleteRequest { name: "bob".into() },
    );
    respond(&mut sink, Content::Canceled);
    assert!(stream.next().await.unwrap().unwrap().canceled);
}

#[tokio::test]
async fn w_08_a_withdrawal_in_an_installed_snapshot_ends_a_stream() {
    let (mut world, mut leader) = (with_auth(), with_auth());
    add_administrator(&mut world.machine, "bob");
    let (mut stream, mut sink) = watching(&world, &certified("bob")).await;
    respond(&mut sink, Content::Created);
    stream.next().await.unwrap().unwrap();
    leader.machine.succeed(&world.machine, Box::new(()));
    respond(&mut sink, Content::Progress);
    assert_eq!(stream.next().await, Some(Err(super::access_changed())));
}

#[tokio::test]
async fn users_and_roles_beyond_their_memory_are_refused_before_the_log_and_still_applied() {
    use rusd_messages::{MemoryBudget, MemoryLimit};
    static SMALL: MemoryBudget = MemoryBudget::of(MemoryLimit::of_bytes(128 << 20));
    let mut world = World::new();
    Arc::get_mut(&mut world.api.context).unwrap().budget = &SMALL;
    let role = |n: usize| pb::AuthRoleAddRequest {
        name: format!("{n:030000}"),
    };
    let (short, mut roles) = (pb::AuthRoleAddRequest { name: "r".into() }, 0);
    while world
        .api
        .role_add(&caller(), short.clone())
        .now_or_never()
        .is_none()
    {
        assert!(world.propose.next().is_some() && roles < 1_000);
        apply(&mut world.machine, role(roles));
        roles += 1;
    }
    let refused = world
        .api
        .role_add(&caller(), short.clone())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), rusd_proto::Code::ResourceExhausted);
    assert!(world.propose.next().is_none());
    assert!(
        world
            .machine
            .auth()
            .heap_bytes()
            .abs_diff(SMALL.index as u64 / 2)
            < 1 << 20
    );
    apply(&mut world.machine, role(roles));
    let delete = pb::AuthRoleDeleteRequest { role: short.name };
    assert!(
        world
            .api
            .role_delete(&caller(), delete)
            .now_or_never()
            .is_none()
    );
    assert!(world.propose.next().is_some());
}
