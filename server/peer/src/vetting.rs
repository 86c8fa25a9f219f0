//! This member's side of each contact with a peer: its own state for the judge, and its reports to Raft.

use super::handshake::{self, Refusal, refusal};
use super::hello::{self, Position};
use super::refusals;
use super::rivals::{Callers, Rivals};
use super::shared::Shared;
use super::stream::Kind;
use http::{HeaderMap, StatusCode};
use rusd_doctor::facts::PeerFault;
use rusd_messages::cells::outbox::PeerQueue;
use rusd_messages::judge::{Dialed, Hello, Own, Reason};
use rusd_messages::lineage::Lineage;
use rusd_messages::participation::FormerPeer;
use rusd_messages::peer_keys::PublicKey;
use rusd_messages::raft::{PeerEvent, Step};
use rusd_messages::vetting::{Contact, Found, Judgement, PeerInput, Sighting};
use rusd_messages::{MemberId, MemberStatus, Port, Published, Refused, Reply};
use rusd_proto::Incarnation;
use rusd_settings::EtcdUrl;
use rusd_state::policy::PolicyView;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long a refused caller is reported after its last call.
const REPORTED_MS: u64 = 10_000;
/// The default of `--initial-advertise-peer-urls`.
const DEFAULT_URL: &str = "http://localhost:2380";
const BUSY: Refusal = refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "this member is busy or stopping",
);

/// What the judge needs to know of this member, beside its published state.
#[derive(Debug)]
pub struct Background {
    /// `--initial-cluster-token`.
    pub token: String,
    /// This member's start before the present one. None if this start has forced a new cluster.
    pub previous: Option<Incarnation>,
    /// The members that this one has forced out.
    pub former: Arc<[FormerPeer]>,
    /// The members of the cluster that its restore has replaced.
    pub replaced: Arc<[MemberId]>,
    /// What its listeners prove about a caller.
    pub callers: Callers,
    /// The quotas and rate limits in effect.
    pub policies: PolicyView,
}

/// Describes this member to the judge and to its peers, and carries their messages to Raft.
#[derive(Debug)]
pub struct Vetting {
    pub(super) shared: Shared,
    pub(super) status: MemberStatus,
    pub(super) inputs: Port<PeerInput>,
    pub(super) rivals: Rivals,
    background: Background,
    /// The digest of the token.
    token: u64,
    serves: AtomicBool,
    has_met_etcd: AtomicBool,
}

/// The same for one peer.
#[derive(Debug)]
pub(super) struct Vetted {
    pub(super) own: Arc<Vetting>,
    id: MemberId,
    queue: Arc<PeerQueue>,
    /// Why and when a caller was last refused.
    refused: Mutex<Option<(Judgement, u64)>>,
}

impl Vetting {
    /// Reports to Raft through `inputs`.
    pub fn new(
        shared: Shared,
        status: MemberStatus,
        inputs: Port<PeerInput>,
        background: Background,
    ) -> Self {
        Self {
            shared,
            status,
            inputs,
            token: hello::token_digest(&background.token),
            background,
            rivals: Rivals::default(),
            serves: AtomicBool::new(false),
            has_met_etcd: AtomicBool::new(false),
        }
    }

    pub(super) fn callers(&self) -> Callers {
        self.background.callers
    }

    /// This member, as it is now. Only the peer port knows whether anyone can write.
    pub(super) fn own(&self) -> Own {
        Own {
            cluster: self.shared.identity.cluster,
            member: self.shared.identity.member,
            history: self.shared.connections.history(),
            former: self.background.former.clone(),
            replaced: self.background.replaced.clone(),
            serves: self.serves.load(Ordering::SeqCst),
            anyone_writes: false,
            previous: self.background.previous,
            applied: self.status.raft.applied(),
            state: self.shared.published.load_full(),
            refuses_etcd: self.refuses_etcd(),
        }
    }

    /// etcd would store other policies. But until this member has applied its own start, its policies may have been
    /// deleted, and the etcd peer may be the leader that has the deletion.
    fn refuses_etcd(&self) -> Option<Reason> {
        let (own, state) = (&self.shared.identity, &self.shared.published);
        let has_joined = || state.load().incarnations.get(&own.member) == Some(&own.incarnation);
        match own.takes_etcd {
            false => Some(Reason::NoMixing),
            true => (!self.background.policies.load().is_empty() && has_joined())
                .then_some(Reason::HasPolicies),
        }
    }

    /// The sender of a response.
    pub(super) fn hello(&self, headers: &HeaderMap) -> Hello {
        hello::read(&self.shared.identity, self.token, headers)
    }

    /// The sender of a request, which uses the name `member` and has signed with `key`.
    pub(super) fn caller(
        &self,
        member: Option<MemberId>,
        key: Option<PublicKey>,
        headers: &HeaderMap,
    ) -> Hello {
        let host = headers.get(http::header::HOST);
        let dialed = self.dialed(host.and_then(|it| it.to_str().ok()).unwrap_or_default());
        Hello {
            member,
            key,
            dialed,
            ..self.hello(headers)
        }
    }

    /// A copy inherits the recorded URLs. So those count only for a process without `--initial-advertise-peer-urls`.
    fn dialed(&self, host: &str) -> Dialed {
        let urls = match self.shared.identity.peer_urls.as_str() {
            DEFAULT_URL => self.shared.own_urls(),
            advertised => advertised.to_owned(),
        };
        let mut urls = urls.split(',').filter_map(|it| it.parse::<EtcdUrl>().ok());
        let is_name = |name: &str| name.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
        match host.rsplit_once(':') {
            _ if urls.any(|it| it.authority().as_str() == host) => Dialed::OwnUrl,
            Some((name, _)) if is_name(name) => Dialed::OtherName,
            _ => Dialed::OtherAddress,
        }
    }

    /// Clients may write from now on.
    pub fn begin_serving(&self) {
        self.serves.store(true, Ordering::SeqCst);
    }

    /// Takes each new applied state.
    pub(super) fn follow(&self, state: &Published) {
        // A snapshot from etcd has no incarnations, so its receiver may not know this start.
        if state.has_etcd() {
            self.has_met_etcd.store(true, Ordering::SeqCst);
        }
    }

    pub(super) fn add(self: &Arc<Self>, id: MemberId, queue: Arc<PeerQueue>) -> Arc<Vetted> {
        Arc::new(Vetted {
            own: self.clone(),
            id,
            queue,
            refused: Mutex::default(),
        })
    }

    /// Describes this process. `knows` is the newest committed start of a request's addressee.
    pub(super) fn describe(&self, knows: Option<Incarnation>, headers: &mut HeaderMap) {
        let joined = self
            .status
            .joined
            .get()
            .filter(|_| !self.has_met_etcd.load(Ordering::SeqCst));
        let position = Position {
            member: self.shared.identity.member.0,
            history: self.shared.connections.history(),
            token: self.token,
            applied: self.status.raft.applied().0,
            joined: joined.map(|it| it.0),
            knows: knows.map(|it| (it.number, it.mark)),
            end: self.status.raft.log_end.get().map(|it| (it.term, it.last)),
        };
        position.write(headers);
        if let Some(claims) = self.status.raft.vetted.read(|it| it.claims) {
            hello::write_claims(&claims, headers);
        }
    }

    /// Gives Raft a message from a process.
    pub(super) fn step(
        &self,
        step: Step,
        member: MemberId,
        process: Incarnation,
    ) -> Result<(), Refused<()>> {
        let told = self.inputs.tell(PeerInput::Step(step, member, process));
        told.map_err(|refused| match refused {
            Refused::Full(_) => Refused::Full(()),
            Refused::Closed(_) => Refused::Closed(()),
        })
    }

    /// For a peer that has fetched a snapshot.
    pub(super) async fn lineage(&self) -> Result<Lineage, Refusal> {
        ask(&self.inputs, PeerInput::Lineage).await
    }
}

async fn ask<T: Send + 'static>(
    inputs: &Port<PeerInput>,
    input: impl FnOnce(Reply<T>) -> PeerInput,
) -> Result<T, Refusal> {
    let (reply, response) = Reply::channel();
    inputs.tell(input(reply)).map_err(|_| BUSY)?;
    response.await.map_err(|_| BUSY)
}

impl Vetted {
    /// The headers of a request to the peer.
    pub(super) fn request_headers(&self) -> HeaderMap {
        let shared = &self.own.shared;
        let mut headers = shared.identity.of_request(self.id);
        if let Ok(urls) = shared.own_urls().parse() {
            headers.insert(handshake::PEER_URLS, urls);
        }
        let history = shared.connections.history();
        headers.extend(history.map(|it| (handshake::HISTORY, it.into())));
        let knows = shared.published.load().incarnations.get(&self.id).copied();
        self.own.describe(knows, &mut headers);
        headers
    }

    pub(super) fn step(&self, step: Step, process: Incarnation) -> Result<(), Refused<()>> {
        self.own.step(step, self.id, process)
    }

    /// Gives Raft an event of this peer. Events come a few times a second at most, so they may pass the port's bound.
    pub(super) fn tell(&self, event: PeerEvent) {
        let _stopped = self.own.inputs.deliver(PeerInput::Event(self.id, event));
    }

    async fn report(&self, contact: Contact, peer: &Hello) -> Result<Judgement, Refusal> {
        let Own { applied, state, .. } = self.own.own();
        let serves = self.own.serves.load(Ordering::SeqCst);
        let seen = Sighting::new(self.id, peer.process, contact, applied, state, serves);
        let sighting = |reply| PeerInput::Sighting(Box::new(seen), reply);
        let judgement = ask(&self.own.inputs, sighting).await?;
        if self.is_forked() {
            // Ends the streams to the peer. It learns the reason when it dials again.
            drop(Kind::ALL.map(|kind| self.queue.attach(kind.link())));
        }
        Ok(judgement)
    }

    /// Reports a response, if it is from a process of this peer. Fails if a stream from that process must not be read.
    pub(super) async fn responded(&self, contact: Contact, peer: &Hello) -> Result<(), Refusal> {
        if !self.own.own().is_from(self.id, peer) {
            return Ok(());
        }
        match self.report(contact, peer).await? {
            Judgement::Accepted => Ok(()),
            judgement => Err(Reason::Process(judgement).into()),
        }
    }

    /// Reports a caller whose key counts.
    pub(super) async fn called(
        &self,
        caller: &Hello,
        found: Option<Found>,
    ) -> Result<Judgement, Refusal> {
        let (shared, at_own_url) = (&self.own.shared, caller.dialed == Dialed::OwnUrl);
        let contact = Contact::Called { at_own_url, found };
        let judgement = self.report(contact, caller).await?;
        match judgement {
            Judgement::CallBack => {}
            Judgement::Accepted => {
                // A copy is refused only while another process answers at the URL.
                let is_at_url = shared.connections.get(self.id).is_some();
                self.refused()
                    .take_if(|it| it.0 != Judgement::Copy || !is_at_url);
            }
            _ => *self.refused() = Some((judgement, shared.clock.now_ms())),
        }
        Ok(judgement)
    }

    fn refused(&self) -> MutexGuard<'_, Option<(Judgement, u64)>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What an operator should know. `failure` is the error of the last dial, while no stream is open.
    pub(super) fn fault(&self, failure: Option<String>) -> Option<PeerFault> {
        let shared = &self.own.shared;
        let is_absent = !self.queue.is_dialled() && shared.connections.get(self.id).is_none();
        let is_recent = |at_ms| shared.clock.now_ms() < at_ms + REPORTED_MS;
        match *self.refused() {
            _ if self.is_forked() => Some(PeerFault::Forked),
            Some((Judgement::Forked, _)) if is_absent => Some(PeerFault::Forked),
            Some((
                it @ (Judgement::Unconfirmed | Judgement::Superseded | Judgement::OtherToken),
                at_ms,
            )) if is_absent && is_recent(at_ms) => {
                let refusal = refusals::text(Reason::Process(it)).to_owned();
                let reasons = failure.into_iter().chain([refusal]);
                Some(PeerFault::Failed(reasons.collect::<Vec<_>>().join("; ")))
            }
            Some((Judgement::Copy, at_ms)) if failure.is_none() && is_recent(at_ms) => {
                Some(PeerFault::Copied)
            }
            _ => failure.map(PeerFault::Failed),
        }
    }

    fn is_forked(&self) -> bool {
        self.own
            .status
            .raft
            .vetted
            .read(|it| it.forked.contains_key(&self.id))
    }

    /// Why an open stream from this process must end.
    pub(super) fn excludes(&self, process: Incarnation, is_rusd: bool) -> Option<Reason> {
        let vetted = &self.own.status.raft.vetted;
        let program = (!is_rusd).then(|| self.own.refuses_etcd()).flatten();
        program.or_else(|| vetted.read(|it| it.excludes(self.id, process).map(Reason::Process)))
    }
}
