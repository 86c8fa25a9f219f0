//! Which process speaks for each member, and whether it shares this member's history.
//!
//! A copy of a volume has the member's IDs and credentials. It differs in its incarnation, and does not answer at the
//! member's recorded peer URL. A failed confirmation only refuses one request, because DNS may lag.
//!
//! A forked peer is disconnected until another process of that member appears. This member stops only if it is a sole
//! voter that its cluster has left behind, or if a quorum is on the other fork.

mod confirm;

use super::handshake::{self, Refusal, refusal};
use super::position::{self, Position};
use super::shared::Shared;
use super::stream::Kind;
use crate::config::EtcdUrl;
use http::{HeaderMap, StatusCode};
use rusd_messages::cells::outbox::PeerQueue;
use rusd_messages::raft::PeerReport;
use rusd_messages::{MemberId, Published, RaftStatus};
use rusd_proto::Incarnation;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tracing::error;

/// How long an outvoted member refuses its peers before it stops, so that each of them learns of the fork.
const OUTVOTED_MS: u64 = 1_000;
/// The default of `--initial-advertise-peer-urls`.
const DEFAULT_URL: &str = "http://localhost:2380";

pub(super) const FORKED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the history has forked: the two members have committed different entries. See \"Copies and stale volumes\" in \
     docs/cluster.md",
);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Vetting {
    raft: Arc<RaftStatus>,
    token: u64,
    /// This member's start before the present one. None if this start has forced a new cluster.
    previous: Option<Incarnation>,
    serves: AtomicBool,
    has_met_etcd: AtomicBool,
    peers: Mutex<BTreeMap<MemberId, Weak<Vetted>>>,
}

/// What is known of the processes of one peer.
#[derive(Debug)]
pub(super) struct Vetted {
    own: Arc<Vetting>,
    id: MemberId,
    shared: Shared,
    queue: Arc<PeerQueue>,
    seen: Mutex<Seen>,
    /// Held during a confirmation, so that a peer has one at a time.
    last_failure: tokio::sync::Mutex<Option<confirm::Failure>>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The process that last answered at the peer's URL. An etcd process has the default.
    process: Option<Incarnation>,
    /// Whether it sends its position.
    announces: bool,
    /// Since when it is known to be on another fork.
    forked_ms: Option<u64>,
    /// When a copy of the peer last called.
    copy_ms: Option<u64>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn process_of(headers: &HeaderMap) -> Incarnation {
    handshake::incarnation(headers).unwrap_or_default()
}

fn host(headers: &HeaderMap) -> Option<&str> {
    headers.get(http::header::HOST)?.to_str().ok()
}

/// Whether a request was sent to a URL that this process advertises. A copy inherits the recorded URLs, so those count
/// only for a process that runs without `--initial-advertise-peer-urls`.
fn is_sent_to_own_url(shared: &Shared, headers: &HeaderMap) -> bool {
    let urls = match shared.identity.peer_urls.as_str() {
        DEFAULT_URL => handshake::peer_urls(&shared.request_headers(shared.identity.member)),
        advertised => advertised.split(',').map(str::to_owned).collect(),
    };
    let mut urls = urls.iter().filter_map(|it| it.parse::<EtcdUrl>().ok());
    urls.any(|it| host(headers) == Some(it.authority().as_str()))
}

impl Vetting {
    pub(crate) fn new(raft: Arc<RaftStatus>, token: &str, previous: Option<Incarnation>) -> Self {
        let token = rusd_proto::derived_ids::member_id(&[""], token, None).0;
        Self {
            raft,
            token,
            previous,
            ..Self::default()
        }
    }

    /// Clients may write from now on.
    pub(crate) fn begin_serving(&self) {
        self.serves.store(true, Ordering::SeqCst);
    }

    /// Takes each new applied state.
    pub(super) fn follow(&self, state: &Published) {
        if position::has_etcd(state) {
            self.has_met_etcd.store(true, Ordering::SeqCst);
        }
    }

    pub(super) fn add(
        self: &Arc<Self>,
        id: MemberId,
        shared: Shared,
        queue: Arc<PeerQueue>,
    ) -> Arc<Vetted> {
        let vetted = Arc::new(Vetted {
            own: self.clone(),
            id,
            shared,
            queue,
            seen: Mutex::default(),
            last_failure: Default::default(),
        });
        let mut peers = locked(&self.peers);
        peers.retain(|_, it| it.strong_count() > 0);
        peers.insert(id, Arc::downgrade(&vetted));
        vetted
    }

    pub(super) fn position(&self, shared: &Shared) -> Position {
        let joined = self
            .raft
            .joined()
            .filter(|_| !self.has_met_etcd.load(Ordering::SeqCst));
        Position {
            member: shared.identity.member.0,
            history: shared.connections.history(),
            token: self.token,
            applied: self.raft.applied().0,
            joined: joined.map(|it| it.0),
            knows: None,
        }
    }

    /// Whether a stale DNS record has led the sender here. A forced copy of its cluster must not report its removal.
    pub(super) fn is_misdirected(&self, shared: &Shared, headers: &HeaderMap) -> bool {
        let name = host(headers).and_then(|it| it.rsplit_once(':'));
        let is_name =
            name.is_some_and(|it| it.0.trim_matches(['[', ']']).parse::<IpAddr>().is_err());
        let means_another =
            |it: Position| it.token != self.token || !shared.identity.is_addressee(headers);
        is_name
            && Position::of(headers).is_some_and(means_another)
            && !is_sent_to_own_url(shared, headers)
    }

    /// Whether the sender joined after this member's forced recovery. Only stale data then fails to list it.
    pub(super) fn is_from_after_force(&self, shared: &Shared, headers: &HeaderMap) -> bool {
        Position::of(headers)
            .zip(self.previous)
            .is_some_and(|(theirs, previous)| {
                theirs.knows(previous)
                    || theirs.history.is_some() && theirs.history == shared.connections.history()
            })
    }

    /// Whether a quorum of the voters is on another fork, and this fork has no leader.
    fn is_outvoted(&self, shared: &Shared) -> bool {
        let now_ms = shared.clock.now_ms();
        let is_forked = |id: MemberId| {
            let peer = locked(&self.peers).get(&id).and_then(Weak::upgrade);
            peer.and_then(|it| locked(&it.seen).forked_ms)
                .is_some_and(|it| it + OUTVOTED_MS <= now_ms)
        };
        let state = shared.published.load();
        let voters = state.members.iter().filter(|it| !it.is_learner);
        let forked = voters.clone().filter(|it| is_forked(MemberId(it.id)));
        forked.count() > voters.count() / 2 && self.raft.leader().is_none_or(is_forked)
    }

    /// Whether clients may have written to this sole voter since its data was copied from the sender's cluster.
    fn may_have_own_writes(&self, theirs: Option<&Position>) -> bool {
        let may_have_run_before = !theirs
            .zip(self.previous)
            .is_some_and(|(it, previous)| it.knows(previous));
        may_have_run_before
            || self.serves.load(Ordering::SeqCst)
                && self.raft.joined() != Some(self.raft.committed())
    }
}

impl Vetted {
    /// The headers of a request to the peer.
    pub(super) fn request_headers(&self) -> HeaderMap {
        let mut position = self.own.position(&self.shared);
        let mut headers = self.shared.request_headers(self.id);
        let known = self
            .shared
            .published
            .load()
            .incarnations
            .get(&self.id)
            .copied();
        position.knows = known.map(|it| (it.number, it.mark));
        position.write(&mut headers);
        headers
    }

    /// Whether a response is from a process of this peer. One without a position is taken for that.
    fn is_responder(&self, headers: &HeaderMap) -> bool {
        let is_peer = |it: Position| {
            let histories = it.history.zip(self.shared.connections.history());
            it.member == self.id.0 && histories.is_none_or(|(theirs, own)| theirs == own)
        };
        handshake::cluster(headers) == Some(self.shared.identity.cluster)
            && Position::of(headers).is_none_or(is_peer)
    }

    /// Takes the headers of a process that is known to be at the peer's URL.
    pub(super) fn observe(&self, headers: &HeaderMap) {
        if !self.is_responder(headers) {
            return;
        }
        let (process, theirs) = (process_of(headers), Position::of(headers));
        {
            let mut seen = locked(&self.seen);
            if seen.process.replace(process) != Some(process) {
                seen.forked_ms = None;
            }
            seen.announces = theirs.is_some();
        }
        // The state is published before the index, and the peer's position is older than both.
        let raft = &self.own.raft;
        let applied = raft.applied().0;
        let state = self.shared.published.load();
        let is_ahead_of_sole_voter =
            |it: &Position| raft.reads_are_local() && it.applied > raft.committed().0;
        if theirs.is_some_and(|it| {
            it.contradicts(process, applied, &state) || is_ahead_of_sole_voter(&it)
        }) {
            self.note_fork();
        }
    }

    /// Takes the response to a probe, because a process may join after its streams are established. A kept connection
    /// does not show who is at the URL now.
    pub(super) fn compare(&self, headers: &HeaderMap) {
        let process = locked(&self.seen).process;
        if process == Some(process_of(headers)) {
            self.observe(headers);
        }
    }

    /// Ends the streams to the peer. It learns the reason when it dials again.
    pub(super) fn note_fork(&self) {
        let mut seen = locked(&self.seen);
        if seen.forked_ms.is_none() {
            seen.forked_ms = Some(self.shared.clock.now_ms());
            drop(seen);
            error!("remote-peer-id" = %self.id, "{}", FORKED.body);
            drop(Kind::ALL.map(|kind| self.queue.attach(kind.link())));
        }
    }

    /// Fails if the peer's process is on another fork.
    pub(super) fn check_fork(&self) -> Result<(), Refusal> {
        if self.own.raft.take_conflict(self.id) {
            self.note_fork();
        }
        locked(&self.seen).forked_ms.map_or(Ok(()), |_| Err(FORKED))
    }

    /// Whether the word of a caller counts as the peer's. `urls` are the peer's recorded URLs.
    pub(super) async fn admit(
        &self,
        urls: Vec<EtcdUrl>,
        headers: &HeaderMap,
    ) -> Result<(), Refusal> {
        let confirmed = self.confirm(urls, headers).await;
        if confirmed.is_ok() {
            self.check_fork()
                .inspect_err(|_| self.stop_if_left_behind(headers))?;
        }
        // A copy is not told, because it would record the loss in its own data.
        if confirmed != Err(confirm::COPY) && self.shared.has_lost_data(self.id, headers) {
            return Err(handshake::LOST_DATA);
        }
        confirmed
    }

    /// `headers` are those of a request of the forked peer.
    fn stop_if_left_behind(&self, headers: &HeaderMap) {
        let (own, peer) = (&self.own, self.id);
        let committed = own.raft.committed().0;
        if own.raft.reads_are_local() && is_sent_to_own_url(&self.shared, headers) {
            if own.may_have_own_writes(Position::of(headers).as_ref()) {
                own.raft.set_fork(format!(
                    "this member has run alone on an older copy of its data, through entry {committed}, while its \
                     cluster continued with member {peer}"
                ));
            }
        } else if own.is_outvoted(&self.shared) {
            own.raft.set_fork(format!(
                "this member has committed entries through {committed}, but a quorum of the others has committed \
                 different ones, as after a restore of older volumes"
            ));
        } else {
            return;
        }
        // If the queue is full, the peer's next request repeats this.
        let _full = self.shared.report.tell(PeerReport::KnowsMore(peer));
    }
}
