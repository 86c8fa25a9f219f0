//! The connections to other members, as parts of the node: what they need of the graph, and what they give to it.

use super::NodeError;
use super::graph::Graph;
use super::parts::{PeerParts, RequestParts};
use super::supervision::PeerEnds;
use rusd_api::Api;
use rusd_disk::DataDir;
use rusd_messages::consistency::Collect;
use rusd_messages::peers::AskLeader;
use rusd_messages::{Delivery, Port};
use rusd_net::tls::Connector;
use rusd_peer::credential::Credential;
use rusd_peer::mixed::Agreement;
use rusd_peer::snapshot::{self, Pins, Receiver};
use rusd_peer::{Background, Listing, PeerLinks, PeerServer, Peers, Shared, Vetting};
use rusd_proto::Incarnation;
use rusd_proto::member_json::MemberJson;
use rusd_raft::Identity;
use rusd_storage::engine::EngineDir;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// How long a connection to another member may take to be made, beside an election timeout (PP-10).
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Questions of clients that wait to be asked of the leader.
const QUESTIONS_QUEUE: usize = 16_384;

/// See the module.
pub(crate) struct Peering {
    pub(super) peers: Arc<Peers>,
    pins: Arc<Pins>,
    receiver: Arc<Receiver>,
    collections: flume::Receiver<Delivery<Collect>>,
    /// Whether the data is to be compared before clients are served.
    pub compares_at_start: bool,
    /// Takes what only the leader can answer.
    pub ask_leader: Port<AskLeader>,
    /// Turns true when this member is known to have been removed.
    pub removed: Arc<watch::Sender<bool>>,
}

/// How long a connection to another member may take to be made.
pub fn dial_timeout(requests: &RequestParts) -> Duration {
    DIAL_TIMEOUT + requests.limits.election_timeout
}

/// The member, its start and its private key.
pub type Own = (Identity, Incarnation, [u8; 32]);

/// What this member says of itself to others.
pub fn introduction(
    parts: &PeerParts,
    requests: &RequestParts,
    (identity, incarnation, key): Own,
    connector: &Connector,
) -> Result<rusd_peer::Identity, NodeError> {
    let credential = Credential::new(identity.cluster, identity.member, &key);
    Ok(rusd_peer::Identity {
        cluster: identity.cluster,
        member: identity.member,
        incarnation,
        credential: Arc::new(credential.map_err(NodeError::Credentials)?),
        version: requests.version.to_string(),
        peer_urls: parts.urls.join(","),
        takes_etcd: parts.takes_etcd,
        connector: connector.clone(),
        visitor: parts.visitor.clone(),
        learners_max: requests.learners_max,
    })
}

impl Peering {
    /// Begins to follow the membership, in tasks of the runtime that this is called in.
    pub fn start(
        (parts, listed): (PeerParts, Vec<MemberJson>),
        requests: &RequestParts,
        (identity, previous): (rusd_peer::Identity, Option<Incarnation>),
        (graph, ends): (&Graph, PeerEnds),
        (data_dir, engines): (&DataDir, Arc<EngineDir>),
    ) -> Self {
        let PeerParts {
            urls: _,
            initial_urls,
            srv_records,
            takes_etcd: _,
            visitor: _,
            compares_at_start,
            history,
            token,
            compressed_prefixes,
            callers,
        } = parts;
        graph.connections.set_history(history);
        let shared = Shared {
            identity: Arc::new(identity),
            published: graph.publications.published.clone(),
            connections: graph.connections.clone(),
            clock: graph.clock,
            budget: graph.budget,
            dial_timeout: dial_timeout(requests),
            answer_timeout: requests.limits.request_timeout,
        };
        let ports = &graph.ports;
        let background = Background {
            token,
            previous,
            former: ends.former.as_slice().into(),
            replaced: ends.replaced.as_slice().into(),
            callers,
            policies: requests.policies.clone(),
        };
        let (status, inputs) = (graph.status.clone(), ports.raft.peer_inputs.clone());
        let vetting = Vetting::new(shared.clone(), status, inputs, background);
        let listing = Listing::new(initial_urls, srv_records, listed);
        let (peers, removed) =
            supervised_peers(shared, vetting, listing, compressed_prefixes, graph, ends);
        let store: Arc<Path> = data_dir.store.as_path().into();
        peers
            .clone()
            .follow_all(ports.membership.1.clone(), store.clone());
        let actor = ports.snapshot.clone();
        let pins = Pins::new(actor.clone(), ports.mvcc.pin.clone(), ports.read.clone());
        rusd_messages::spawn(snapshot::serve_sends(peers.clone(), pins.clone(), actor));
        let (ask_leader, questions) = Port::to_thread("ask_leader", QUESTIONS_QUEUE);
        rusd_messages::spawn(rusd_peer::ask_leader(peers.clone(), questions));
        Self {
            pins,
            receiver: receiver(peers.clone(), engines, store, graph),
            peers,
            collections: ports.collect.1.clone(),
            compares_at_start,
            ask_leader,
            removed,
        }
    }

    /// What answers other members. Those that are known already are connected from here on.
    pub fn server(&self, api: Arc<Api>) -> PeerServer {
        self.peers.follow_newest();
        let agreement = Agreement::new(self.peers.clone(), api.clone(), self.pins.clone());
        let agreement = Arc::new(agreement);
        let shared = self.peers.shared();
        let server = PeerServer {
            identity: shared.identity.clone(),
            peers: self.peers.clone(),
            pins: self.pins.clone(),
            receiver: self.receiver.clone(),
            room: Arc::new(Semaphore::new(shared.budget.raft.peer_requests)),
            agreement,
            api,
            told: Arc::default(),
        };
        rusd_messages::spawn(server.clone().collect_hashes(self.collections.clone()));
        server
    }
}

/// Peers that report to the members actor, poll former peers for it, and carry the notices of the leadership actor.
fn supervised_peers(
    shared: Shared,
    vetting: Vetting,
    listing: Listing,
    compressed_prefixes: Vec<String>,
    graph: &Graph,
    ends: PeerEnds,
) -> (Arc<Peers>, Arc<watch::Sender<bool>>) {
    let PeerEnds {
        verdicts,
        polls,
        removed,
        former: _,
        replaced: _,
        modes,
        notices: (heard, outgoing),
    } = ends;
    let is_removed = Arc::<watch::Sender<bool>>::default();
    let told = is_removed.clone();
    tokio::spawn(async move { removed.await.map(|()| told.send_replace(true)) });
    let polling = rusd_peer::poll_former_peers(shared, polls, verdicts.clone());
    rusd_messages::spawn(polling);
    let links = PeerLinks {
        outbox: graph.outbox.clone(),
        vetting,
        verdicts,
        notices: heard,
        lease_times: graph.ports.lease_times.clone(),
        modes,
        listing,
        compressed_prefixes,
        reading: graph.raft_runtime.clone(),
    };
    let peers = Arc::new(Peers::new(links));
    rusd_messages::spawn(rusd_peer::send_notices(peers.clone(), outgoing));
    rusd_messages::spawn(graph.ports.lease_times.clone().run(peers.clone()));
    (peers, is_removed)
}

fn receiver(
    peers: Arc<Peers>,
    engines: Arc<EngineDir>,
    store: Arc<Path>,
    graph: &Graph,
) -> Arc<Receiver> {
    let receiver = Arc::new(Receiver {
        peers,
        engines,
        store,
        status: graph.status.clone(),
        install: graph.ports.mvcc.install.clone(),
        installed: graph.ports.raft.snapshot_installed.clone(),
        actor: graph.ports.snapshot.clone(),
        distrusts_files: Default::default(),
    });
    receiver.serve();
    receiver
}
