//! Checks that depend on what happens while a call is under way.
#![allow(clippy::unwrap_used)]

use crate::api::testing::{World, caller};
use crate::api::{Caller, Certificate};
use futures_util::FutureExt;
use prost::Message;
use rusd_messages::{Index, Term};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_state::{Entry, EntryKind, StateMachine};
use std::pin::pin;
use std::sync::Arc;
use tokio_stream::StreamExt;

fn apply(machine: &mut StateMachine, request: impl crate::api::proposal::Proposal) {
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

/// The test world has no node, so this also shows that `Credentials::start` serves on its own.
#[tokio::test]
async fn a_16_the_auth_actor_hashes_a_password_before_it_is_proposed() {
    let (world, root) = (with_auth(), certified("root"));
    let add = pb::AuthUserAddRequest {
        name: "ann".into(),
        password: "secret".into(),
        ..Default::default()
    };
    let proposals = world.propose;
    let wait = move || proposals.wait(std::time::Duration::from_secs(30));
    let (added, proposed) = tokio::join!(
        world.api.user_add(&root, add),
        tokio::task::spawn_blocking(move || wait().map(|proposal| proposal.data))
    );
    assert_eq!(added, Err(EtcdError::Stopped), "the proposal was dropped");
    let proposed = InternalRaftRequest::decode(proposed.unwrap().unwrap());
    let add = proposed.unwrap().auth_user_add.unwrap();
    assert_eq!((add.password.len(), add.hashed_password.len()), (0, 80));
}
