//! The shell, with probes on its ports and time made by hand.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use prost::Message;
use rusd_consistency::{Check, Checker, ConsistencyConfig, Links, alarm_request};
use rusd_messages::consistency::{Collected, Subject};
use rusd_messages::members::MembersChanged;
use rusd_messages::{MemberId, Port, Proposer, Published, Role, RoleChanged, Term, Tick};
use rusd_proto::etcdserverpb::{InternalRaftRequest, Member};
use rusd_proto::request::RequestIds;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(10);

#[test]
fn o_07_a_leader_collects_hashes_and_proposes_the_alarm() {
    let system = actix::System::new();
    let arbiter = system.block_on(async { actix::Arbiter::new() });
    let member = MemberId(1);
    let intervals_ms = [(Check::Keys, 100)].into();
    let config = ConsistencyConfig {
        member,
        intervals_ms,
    };
    let ((collect, transport), (propose, raft)) = (Port::probe(4), Port::probe(4));
    let proposer = Proposer::new(propose, Arc::new(RequestIds::new(member, 0)));
    let links = Links {
        collect,
        proposer,
        raft: Port::probe(1).0,
    };
    let (mailbox, ports) = rusd_consistency::mailbox();
    rusd_consistency::start(mailbox, &arbiter.handle(), Checker::new(config, 0), links);
    let tick = |now_ms| ports.tick.deliver(Tick { now_ms }).unwrap();
    let published = Arc::new(Published {
        members: vec![Member::default(); 3],
        ..Published::default()
    });
    let alarms = Vec::new();
    ports
        .changed
        .deliver(MembersChanged { published, alarms })
        .unwrap();
    let (role, term, leader) = (Role::Leader, Term(1), Some(member));
    ports
        .role
        .deliver(RoleChanged { role, term, leader })
        .unwrap();

    tick(100);
    let keys = transport.wait(PATIENCE).unwrap();
    assert_eq!(keys.subject, Subject::Keys);
    let hashes = [(1, "a"), (2, "a"), (3, "b")];
    let hashes = hashes.map(|(id, hash)| (MemberId(id), Some(hash.to_owned())));
    keys.reply.send(Collected {
        revision: 0,
        parts: [("the keys".to_owned(), hashes.into())].into(),
    });
    tick(110);
    let proposal = raft.wait(PATIENCE).unwrap();
    assert!(!proposal.reply.is_abandoned(), "Raft would drop it");
    let request = InternalRaftRequest::decode(proposal.data).unwrap();
    assert_eq!(request.alarm, alarm_request(MemberId(3)).alarm);

    // A dropped reply ends the run.
    assert_eq!(transport.wait(PATIENCE).unwrap().subject, Subject::Digest);
    tick(120);
    tick(220);
    assert_eq!(transport.wait(PATIENCE).unwrap().subject, Subject::Keys);
    arbiter.stop();
}
