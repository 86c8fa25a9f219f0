//! The shell, with probes on its ports and time made by hand.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use prost::Message;
use rusd_members::participation::{Participation, ParticipationConfig};
use rusd_members::version::ClusterVersion;
use rusd_members::{Links, MembersConfig, Ports, Space};
use rusd_messages::cells::connections::{Connection, Connections};
use rusd_messages::leadership::Joined;
use rusd_messages::members::{AlarmChange, MembersChanged, RaiseAlarm};
use rusd_messages::participation::{PeerVerdict, Ruling, Verdict};
use rusd_messages::raft::Propose;
use rusd_messages::{
    MemberId, Pending, Port, Probe, Proposer, Published, Reply, Role, RoleChanged, Stop, Term, Tick,
};
use rusd_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, InternalRaftRequest, Member};
use rusd_proto::request::RequestIds;
use rusd_proto::{ApplyReply, EtcdError, Incarnation};
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(10);

struct World {
    ports: Ports,
    connections: Arc<Connections>,
    raft: Probe<Propose>,
    joined: Pending<()>,
    leadership: Probe<Joined>,
    rulings: Probe<Ruling>,
    removed: Pending<()>,
    exit: Pending<()>,
}

/// Runs `test` beside an actor on an arbiter of its own; all of it blocks, so the test gets a plain thread.
fn with_actor(test: impl FnOnce(World) + Send + 'static) {
    with_supervised(&[], None, test);
}

/// The same for a member that has these peers to ask, and whose empty store clears NOSPACE at `clear_percent`.
fn with_supervised(
    peers: &'static [u64],
    clear_percent: Option<u32>,
    test: impl FnOnce(World) + Send + 'static,
) {
    actix::System::new().block_on(async move {
        let arbiter = actix::Arbiter::new();
        let config = MembersConfig {
            member: MemberId(0xa),
            name: "n1".to_owned(),
            client_urls: vec!["http://c:2379".to_owned()],
            incarnation: Incarnation::default(),
            pinner: std::sync::Arc::new([1; 32]),
            cluster_version: ClusterVersion { major: 3, minor: 7 },
        };
        let ids = Arc::new(RequestIds::new(MemberId(0xa), 0));
        let (reply, joined) = Reply::channel();
        let (propose, raft) = Port::probe(10);
        let proposer = Proposer::new(propose, ids);
        let known = ParticipationConfig {
            member: config.member,
            incarnation: config.incarnation,
            peers: peers.iter().copied().map(MemberId).collect(),
            former_peers: Vec::new(),
            bootstrapped_ms_ago: None,
            has_overruled: false,
            timeout_ms: 1_000_000,
        };
        let (rule, rulings) = Port::probe(10);
        let ((tell_removed, removed), (tell_exit, exit)) = (Reply::channel(), Reply::channel());
        let (tell_leadership, leadership) = Port::probe(1);
        let connections = Arc::new(Connections::default());
        let links = Links {
            proposer,
            leadership: tell_leadership,
            joined: reply,
            raft: Arc::default(),
            connections: connections.clone(),
            rulings: rule,
            poll: Port::probe(1).0,
            removed: tell_removed,
            exit: tell_exit,
            space: Box::new(move || Space {
                used_bytes: 0,
                quota_bytes: Some(1_000),
                clear_percent,
            }),
            modes: Box::new(|| rusd_members::ModeFacts {
                modes: Default::default(),
                version: Default::default(),
            }),
        };
        let ((mailbox, ports), core) = (rusd_members::mailbox(), Participation::new(known, 0));
        rusd_members::start(mailbox, &arbiter.handle(), config, core, links);
        let world = World {
            ports,
            connections,
            raft,
            joined,
            leadership,
            rulings,
            removed,
            exit,
        };
        let done = std::thread::spawn(move || test(world)).join();
        arbiter.stop();
        done.expect("the test's thread ends well");
    });
}

impl World {
    fn changed(&self, name: &str, version: Option<&str>, alarms: &[AlarmType]) {
        let me = Member {
            id: 0xa,
            name: name.to_owned(),
            client_ur_ls: vec!["http://c:2379".to_owned()],
            ..Member::default()
        };
        let alarm = |kind: &AlarmType| AlarmMember {
            member_id: 0xa,
            alarm: *kind as i32,
        };
        let published = Published {
            members: vec![me],
            alarms: alarms.iter().map(alarm).collect(),
            cluster_version: version.map(str::to_owned),
            ..Published::default()
        };
        let raised = |alarm: &AlarmMember| AlarmChange {
            alarm: *alarm,
            raised: true,
        };
        let changed = MembersChanged {
            alarms: published.alarms.iter().map(raised).collect(),
            published: Arc::new(published),
        };
        self.ports.changed.deliver(changed).unwrap();
    }

    fn lead(&self) {
        let role = RoleChanged {
            role: Role::Leader,
            term: Term(1),
            leader: Some(MemberId(0xa)),
        };
        self.ports.role.tell(role).unwrap();
    }

    fn raise(&self, alarm: AlarmType) -> Pending<()> {
        let (reply, raised) = Reply::channel();
        let message = RaiseAlarm { alarm, reply };
        self.ports.raise_alarm.tell(message).unwrap();
        raised
    }

    fn tick(&self, now_ms: u64) {
        // Past the bound: a test wants every one of its ticks.
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
    }

    fn proposed(&self) -> (InternalRaftRequest, Propose) {
        let propose = self.raft.wait(PATIENCE).expect("something is proposed");
        (
            InternalRaftRequest::decode(propose.data.clone()).unwrap(),
            propose,
        )
    }

    /// Returns when everything told before has been worked on, and the actor has ended.
    fn stop(&self) {
        let (reply, stopped) = Reply::channel();
        self.ports.stop.tell(Stop { reply }).unwrap();
        stopped.wait().unwrap();
    }
}

#[test]
fn o_13_o_24_a_member_joins_once_it_is_published_and_the_cluster_has_a_version() {
    with_actor(|mut world| {
        world.changed("", None, &[]);
        world.lead();
        let (request, publish) = world.proposed();
        let attributes = request.cluster_member_attr_set.expect("it publishes");
        assert_eq!(attributes.member_id, 0xa);
        let attributes = attributes.member_attributes.unwrap();
        assert_eq!(
            (attributes.name.as_str(), attributes.client_urls.as_slice()),
            ("n1", &["http://c:2379".to_owned()][..])
        );
        let (request, version) = world.proposed();
        assert_eq!(
            request
                .cluster_version_set
                .expect("it decides the version")
                .ver,
            "3.7.0"
        );
        assert_eq!((world.joined.now(), world.leadership.next()), (None, None));
        publish.reply.send(Ok(ApplyReply::Done));
        version.reply.send(Ok(ApplyReply::Done));
        // No tick is needed: the change itself shows it.
        world.changed("n1", Some("3.7.0"), &[]);
        assert_eq!(world.joined.wait(), Ok(()));
        assert_eq!(world.leadership.all(), [Joined]);
    });
}

#[test]
fn m_01_an_alarm_is_proposed_for_this_member_until_it_shows() {
    with_actor(|world| {
        world.changed("n1", Some("3.7.0"), &[]);
        world.lead();
        let (_, publish) = world.proposed();
        publish.reply.send(Ok(ApplyReply::Done));
        let alarm = AlarmType::Nospace;
        let mut callers: Vec<_> = (0..10).map(|_| world.raise(alarm)).collect();
        let (request, propose) = world.proposed();
        let wanted = AlarmRequest {
            action: 1,
            member_id: 0xa,
            alarm: alarm as i32,
        };
        assert_eq!(request.alarm, Some(wanted));
        propose.reply.send(Err(EtcdError::Timeout));
        world.tick(1_000);
        world.tick(2_000);
        let (request, propose) = world.proposed();
        assert_eq!(request.alarm, Some(wanted));
        propose.reply.send(Ok(ApplyReply::Done));
        // It is applied, but does not show yet.
        assert!(callers.iter_mut().all(|caller| caller.now().is_none()));
        world.changed("n1", Some("3.7.0"), &[alarm]);
        for caller in callers {
            assert_eq!(caller.wait(), Ok(()));
        }
        world.tick(10_000);
        assert_eq!(world.raise(alarm).wait(), Ok(()));
        world.stop();
        assert!(world.raft.next().is_none());
        let shown = prometheus::gather();
        let shown = shown
            .iter()
            .find(|family| family.get_name() == "etcd_debugging_server_alarms");
        let labels = |metric: &prometheus::proto::Metric| {
            let labels = metric.get_label().iter();
            labels
                .map(|label| label.get_value().to_owned())
                .collect::<Vec<_>>()
        };
        let metric = &shown.unwrap().get_metric()[0];
        assert_eq!(
            (labels(metric), metric.get_gauge().get_value()),
            (vec!["NOSPACE".to_owned(), "a".to_owned()], 1.0)
        );
    });
}

#[test]
fn pr_07_a_peer_that_reports_the_removal_stops_raft_then_clients_then_the_process() {
    with_supervised(&[0xb], None, |mut world| {
        world.changed("n1", Some("3.7.0"), &[]);
        world.lead();
        world.proposed().1.reply.send(Ok(ApplyReply::Done));
        let (peer, verdict) = (MemberId(0xb), Verdict::Removed);
        world
            .ports
            .verdict
            .tell(PeerVerdict { peer, verdict })
            .unwrap();
        assert_eq!(world.rulings.wait(PATIENCE), Some(Ruling::RemovedBy(peer)));
        assert_eq!(world.exit.now(), None);
        world.tick(1_000);
        world.stop();
        assert_eq!((world.removed.wait(), world.exit.wait()), (Ok(()), Ok(())));
        assert!(world.joined.wait().is_err(), "it was never admitted");
    });
}

#[test]
fn m_01_nospace_is_cleared_by_one_proposal_at_a_time() {
    with_supervised(&[], Some(80), |world| {
        world.changed("n1", Some("3.7.0"), &[AlarmType::Nospace]);
        assert_eq!(world.rulings.wait(PATIENCE), Some(Ruling::Admitted));
        world.tick(1_000);
        let (request, _in_flight) = world.proposed();
        let disarm = AlarmRequest {
            action: 2,
            member_id: 0xa,
            alarm: AlarmType::Nospace as i32,
        };
        assert_eq!(request.alarm, Some(disarm));
        world.tick(9_000);
        world.stop();
        assert!(world.raft.next().is_none());
    });
}

#[test]
fn a_peer_that_connects_is_noticed_without_a_tick() {
    with_actor(|world| {
        let member = |id| Member {
            id,
            ..Member::default()
        };
        let published = Arc::new(Published {
            members: vec![member(0xa), member(0xb)],
            cluster_version: Some("3.6.0".to_owned()),
            ..Published::default()
        });
        let alarms = Vec::new();
        let changed = MembersChanged { published, alarms };
        world.ports.changed.deliver(changed).unwrap();
        world.lead();
        let (request, _publish) = world.proposed();
        assert!(request.cluster_member_attr_set.is_some());

        let upgraded = Connection {
            since_ms: 0,
            version: "3.7.0".to_owned(),
            is_etcd: true,
        };
        world.connections.set(MemberId(0xb), Some(upgraded));
        assert_eq!(world.proposed().0.cluster_version_set.unwrap().ver, "3.7.0");
        world.stop();
    });
}
