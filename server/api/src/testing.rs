//! Requests with probes in place of the actors: what tests of this room and of the transports stand on.
#![allow(clippy::unwrap_used, clippy::new_without_default, missing_docs)]

use super::auth::{Credentials, Guard, Tokens};
use super::context::{Limits, Ports, Versions, WatchPorts};
use super::stalls::Stalls;
use super::{Api, Caller, Context, Peer, PeerAddress};
use rusd_messages::auth::HashPassword;
use rusd_messages::lease::{KeepAlive, ListLeases, TimeToLive};
use rusd_messages::members::RaiseAlarm;
use rusd_messages::mvcc::{CheckLeases, Defragment};
use rusd_messages::raft::{Propose, ReadIndex};
use rusd_messages::reader::Read;
use rusd_messages::watch::{CloseStream, FromStream, OpenStream, SinkLimits, SinkReady};
use rusd_messages::{
    Clock, ClusterId, Index, LiveLeases, MemberId, MemberStatus, Port, Probe, Proposer, RaftStatus,
    Renewer, Term, Writer,
};
use rusd_proto::request::RequestIds;
use rusd_state::StateMachine;
use rusd_storage::engine::Memory;
use rusd_storage::{MvccOptions, MvccStore};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// What a client may send in these tests.
pub const MAX_REQUEST_BYTES: usize = 1000;

/// A member over an empty store that leads, with the receiving end of every port.
pub struct World {
    pub api: Api,
    pub raft: Writer<RaftStatus>,
    pub propose: Probe<Propose>,
    pub read_index: Probe<ReadIndex>,
    pub urgent_read_index: Probe<rusd_messages::raft::UrgentReadIndex>,
    pub raise_alarm: Probe<RaiseAlarm>,
    pub live_leases: Arc<LiveLeases>,
    pub keep_alive: Probe<KeepAlive>,
    pub open: Probe<OpenStream>,
    pub watch_request: Probe<FromStream>,
    pub close: Probe<CloseStream>,
    pub defragment: Probe<Defragment>,
    pub read: Probe<Read>,
    pub hash_password: Probe<HashPassword>,
    pub check_leases: Probe<CheckLeases<rusd_state::lease::Leases>>,
    /// What the published views are made from.
    pub machine: StateMachine,
    /// What health checks were told last.
    pub serving: watch::Receiver<bool>,
    _others: Others,
}

/// Ports that no test looks at, kept open.
type Others = (Probe<TimeToLive>, Probe<ListLeases>, Probe<SinkReady>);

fn port<M: Send + 'static>() -> (Port<M>, Probe<M>) {
    Port::probe(16)
}

impl World {
    /// Must be made inside a tokio runtime.
    pub fn new() -> Self {
        Self::with_quota(None)
    }

    /// A member with a quota.
    pub fn with_quota(quota_bytes: Option<u64>) -> Self {
        let (propose_port, propose) = port();
        let (read_index_port, read_index) = port();
        let (urgent_port, urgent_read_index) = port();
        let (raise_alarm_port, raise_alarm) = port();
        let (keep_alive_port, keep_alive) = port();
        let (open_port, open) = port();
        let (request_port, watch_request) = port();
        let (close_port, close) = port();
        let (defragment_port, defragment) = port();
        let (check_port, check_leases) = port();
        let (read, read_probe) = port();
        let (hash_port, hash_password) = port();
        let credentials = Credentials {
            tokens: Tokens::None,
            login: port().0,
            hash_password: hash_port,
            reload_keys: port().0,
        };
        let (time_to_live, time_to_live_probe) = port();
        let (list_leases, list_leases_probe) = port();
        let (sink_ready, sink_ready_probe) = port();
        let say_serving = Arc::new(watch::Sender::new(true));
        let serving = say_serving.subscribe();
        let live_leases = Arc::<LiveLeases>::default();
        // It has run for a while, so that something can be old.
        let clock = Clock::showing(60_000);
        let member = MemberId(7);
        let status = MemberStatus::default();
        let raft = Writer::of(&status.raft);
        raft.set_leadership(Term(2), Some(member));
        raft.set_reads_are_local(true);
        let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
        let mut machine = StateMachine::open(store).unwrap();
        machine.publish();
        let proposer = Proposer::new(propose_port, Arc::new(RequestIds::new(member, 1)));
        let tunable = super::context::Tunable {
            max_txn_ops: 4,
            quota_bytes,
            nospace_clear_percent: None,
            warning_unary_request: Duration::MAX,
        };
        let context = Context {
            cluster: ClusterId(5),
            member,
            versions: Versions {
                server: "3.6.1".to_owned(),
                storage: "3.6.0".to_owned(),
            },
            limits: Limits {
                min_lease_ttl_s: 2,
                max_request_bytes: MAX_REQUEST_BYTES,
                tunable: Arc::new(Arc::new(tunable).into()),
                request_timeout: Duration::from_secs(7),
                warning_apply: Duration::MAX,
                election_timeout: Duration::from_secs(1),
            },
            proposer: proposer.for_clients(MAX_REQUEST_BYTES),
            request_ids: Arc::new(RequestIds::new(member, 2)),
            connections: Arc::default(),
            strict_reconfig_check: true,
            learners_max: 1,
            guard: Guard::new(
                credentials,
                machine.auth_views(),
                Arc::default(),
                check_port,
                watch::Sender::default(),
            ),
            renewer: Renewer::new(live_leases.clone(), keep_alive_port),
            status: status.clone(),
            views: machine.views(),
            applied: watch::channel(Index(0)).1,
            published: Arc::default(),
            serving: say_serving,
            stop_serving_on_defragment: true,
            stalls: Stalls::watch(clock, status, Arc::default()),
            clock,
            budget: &rusd_messages::MemoryBudget::AMPLE,
            ports: Ports {
                read_index: read_index_port,
                urgent_read_index: urgent_port,
                propose_change: port().0,
                is_in_sync: port().0,
                ask_leader: port().0,
                transfer_leader: port().0,
                read,
                lease_keys: port().0,
                digest_at: port().0,
                pin: port().0,
                defragment: defragment_port,
                time_to_live,
                list_leases,
                raise_alarm: raise_alarm_port,
                watch: WatchPorts {
                    open: open_port,
                    request: request_port,
                    sink_ready,
                    close: close_port,
                    wakes: Default::default(),
                    sink_limits: SinkLimits {
                        responses: 8,
                        bytes: 1000,
                        requests: 4,
                    },
                },
            },
        };
        Self {
            api: Api::new(context),
            raft,
            propose,
            read_index,
            urgent_read_index,
            raise_alarm,
            live_leases,
            keep_alive,
            open,
            watch_request,
            close,
            defragment,
            read: read_probe,
            hash_password,
            check_leases,
            machine,
            serving,
            _others: (time_to_live_probe, list_leases_probe, sink_ready_probe),
        }
    }
}

/// A client on a connection of its own.
pub fn caller() -> Caller {
    Caller::new(Arc::new(Peer {
        address: PeerAddress::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 4711))),
        is_secure: false,
        certificate: None,
        issuance: None,
    }))
}
