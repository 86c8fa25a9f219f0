//! The shutdown's request for a handover: as a message, and through the cell of 1.2.0.

use rusd_leadership::priority::PriorityConfig;
use rusd_members::version::ClusterVersion;
use rusd_members::{MembersConfig, PriorityLinks, Started};
use rusd_messages::cells::connections::{Connection, Connections};
use rusd_messages::leadership::{HandOver, LeaderCommand};
use rusd_messages::members::MembersChanged;
use rusd_messages::raft::TransferLeader;
use rusd_messages::{MemberId, Port, Published, RaftStatus, Reply, Term, Tick};
use rusd_proto::etcdserverpb::Member;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const OWN: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);

/// The actor of a leader with one connected peer.
fn leader(
    arbiter: &actix::Arbiter,
    raft: Arc<RaftStatus>,
    transfer: Port<TransferLeader>,
) -> Started {
    let config = MembersConfig {
        member: OWN,
        name: "n1".to_owned(),
        client_urls: Vec::new(),
        incarnation: Default::default(),
        pinner: std::sync::Arc::new([1; 32]),
        cluster_version: ClusterVersion { major: 3, minor: 7 },
    };
    let started = rusd_members::start(&arbiter.handle(), config, Reply::ignored());
    let connections = Arc::<Connections>::default();
    let connection = Connection {
        since_ms: 0,
        version: "3.7.0".to_owned(),
        is_etcd: false,
    };
    connections.set(PEER, Some(connection));
    raft.set_leadership(Term(2), Some(OWN));
    let config = PriorityConfig {
        member: OWN,
        priority: 0,
        interval_ms: 1_000,
    };
    let links = PriorityLinks {
        raft,
        connections,
        transfer,
        send: Port::probe(1).0,
    };
    started.prioritize(config, links);
    let member = |MemberId(id)| Member {
        id,
        ..Member::default()
    };
    let published = Arc::new(Published {
        members: [OWN, PEER].map(member).into(),
        ..Published::default()
    });
    let alarms = Vec::new();
    let changed = MembersChanged { published, alarms };
    started.ports.changed.deliver(changed).unwrap();
    started
}

#[test]
fn a_shutdown_hands_over_by_a_message_and_by_the_released_cell() {
    for is_linked in [true, false] {
        let system = actix::System::new();
        let arbiter = system.block_on(async { actix::Arbiter::new() });
        let (raft, (transfer, transfers)) = (Arc::<RaftStatus>::default(), Port::probe(1));
        let started = leader(&arbiter, raft.clone(), transfer);
        let ((reply, outcome), (command, commands)) = (Reply::channel(), Port::probe(1));
        let port = started.monitor_with(Arc::default(), command);
        if is_linked {
            port.tell(HandOver::new(reply)).unwrap();
        } else {
            raft.succession.request_handover(reply);
        }
        started.ports.tick.deliver(Tick { now_ms: 1 }).unwrap();

        let transfer = transfers.wait(TIMEOUT).expect("a transfer");
        assert_eq!(transfer.target, PEER);
        transfer.reply.send(Ok(()));
        assert_eq!(outcome.wait(), Ok(Ok(())));
        assert_eq!(commands.all(), [LeaderCommand::Successors(vec![PEER])]);
        arbiter.stop();
    }
}
