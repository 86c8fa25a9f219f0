//! The shell, with probes on its ports and ticks that the test sends.

use rusd_leadership::priority::PriorityConfig;
use rusd_leadership::{Links, Ports};
use rusd_messages::cells::connections::{Connection, Connections};
use rusd_messages::leadership::{HandOver, Joined, LeaderCommand, Notice, NoticeKind};
use rusd_messages::members::MembersChanged;
use rusd_messages::raft::TransferLeader;
use rusd_messages::{
    Index, MemberId, MemberStatus, Port, Probe, Published, Reply, Stop, Term, Tick,
};
use rusd_proto::etcdserverpb::Member;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const OWN: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);
const TERM: Term = Term(2);

struct World {
    ports: Ports,
    transfers: Probe<TransferLeader>,
    commands: Probe<LeaderCommand>,
    notices: Probe<Notice>,
}

/// Runs `test` beside the actor of a voter with one connected peer.
fn with_actor(leader: MemberId, priority: u32, test: impl FnOnce(&World)) {
    let system = actix::System::new();
    let arbiter = system.block_on(async { actix::Arbiter::new() });
    let (status, connections) = (MemberStatus::default(), Arc::<Connections>::default());
    let connection = Connection {
        since_ms: 0,
        version: "3.7.0".to_owned(),
        is_etcd: false,
    };
    connections.set(PEER, Some(connection));
    rusd_messages::Writer::of(&status.raft).set_leadership(TERM, Some(leader));
    let ((transfer, transfers), (command, commands), (notice, notices)) =
        (Port::probe(1), Port::probe(1), Port::probe(8));
    let links = Links {
        status,
        connections,
        outbox: Arc::default(),
        transfer,
        commands: command,
        notices: notice,
    };
    let config = PriorityConfig {
        member: OWN,
        priority,
        interval_ms: 1_000,
    };
    let (mailbox, ports) = rusd_leadership::mailbox();
    rusd_leadership::start(mailbox, &arbiter.handle(), config, links);
    let member = |MemberId(id)| Member {
        id,
        ..Member::default()
    };
    let published = Arc::new(Published {
        members: [OWN, PEER].map(member).into(),
        ..Published::default()
    });
    let alarms = Vec::new();
    ports
        .changed
        .tell(MembersChanged { published, alarms })
        .unwrap();
    test(&World {
        ports,
        transfers,
        commands,
        notices,
    });
    arbiter.stop();
}

impl World {
    fn tick(&self, now_ms: u64) {
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
    }
}

#[test]
fn a_shutdown_hands_over() {
    with_actor(OWN, 0, |world| {
        let (reply, outcome) = Reply::channel();
        world.ports.hand_over.tell(HandOver::new(reply)).unwrap();
        world.tick(1);
        let transfer = world.transfers.wait(TIMEOUT).expect("a transfer");
        assert_eq!(transfer.target, PEER);
        transfer.reply.send(Ok(()));
        assert_eq!(outcome.wait(), Ok(Ok(())));
        assert_eq!(
            world.commands.all(),
            [LeaderCommand::Successors(vec![PEER])]
        );
    });
}

#[test]
fn a_member_bids_only_after_it_has_joined_and_warmed_up() {
    with_actor(PEER, 5, |world| {
        [1_000, 9_000].into_iter().for_each(|it| world.tick(it));
        world.ports.joined.tell(Joined).unwrap();
        [10_000, 12_000, 13_000]
            .into_iter()
            .for_each(|it| world.tick(it));
        let (reply, stopped) = Reply::channel();
        world.ports.stop.tell(Stop { reply }).unwrap();
        stopped.wait().unwrap();
        let kind = NoticeKind::Bid {
            priority: 5,
            applied: Index(0),
        };
        assert_eq!(
            world.notices.all(),
            [Notice {
                peer: PEER,
                term: TERM,
                kind
            }]
        );
    });
}
