//! Reports each process of another member to Raft, and enforces its judgement. `rusd_raft::vetting` decides.

mod call_back;
mod refusals;

use super::handshake::{self, Refusal};
use super::position::{self, Position};
use super::shared::Shared;
use super::stream::Kind;
use http::{HeaderMap, StatusCode};
use refusals::{BUSY, judgement_in, response_to};
use rusd_doctor::facts::PeerFault;
use rusd_messages::cells::outbox::PeerQueue;
use rusd_messages::lineage::Lineage;
use rusd_messages::raft::{PeerEvent, Step};
use rusd_messages::vetting::{Contact, Judgement, PeerInput, Sighting};
use rusd_messages::{MemberId, MemberStatus, Port, Published, Refused, Reply};
use rusd_proto::Incarnation;
use rusd_settings::EtcdUrl;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long a refused caller is reported after its last call.
const REPORTED_MS: u64 = 10_000;
/// The default of `--initial-advertise-peer-urls`.
const DEFAULT_URL: &str = "http://localhost:2380";

/// See the module.
#[derive(Debug)]
pub struct Vetting {
    pub(super) status: MemberStatus,
    pub(super) inputs: Port<PeerInput>,
    token: u64,
    /// This member's start before the present one. None if this start has forced a new cluster.
    previous: Option<Incarnation>,
    serves: AtomicBool,
    has_met_etcd: AtomicBool,
}

/// The same for one peer.
#[derive(Debug)]
pub(super) struct Vetted {
    own: Arc<Vetting>,
    id: MemberId,
    shared: Shared,
    queue: Arc<PeerQueue>,
    /// Why and when a caller was last refused.
    refused: Mutex<Option<(Judgement, u64)>>,
    /// Held during a call back, so that a peer has one at a time.
    last_call_back: tokio::sync::Mutex<Option<call_back::CallBack>>,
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
    /// Reports to Raft through `inputs`.
    pub fn new(
        status: MemberStatus,
        inputs: Port<PeerInput>,
        token: &str,
        previous: Option<Incarnation>,
    ) -> Self {
        Self {
            status,
            inputs,
            token: position::token_digest(token),
            previous,
            serves: AtomicBool::new(false),
            has_met_etcd: AtomicBool::new(false),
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

    pub(super) fn add(
        self: &Arc<Self>,
        id: MemberId,
        shared: Shared,
        queue: Arc<PeerQueue>,
    ) -> Arc<Vetted> {
        Arc::new(Vetted {
            own: self.clone(),
            id,
            shared,
            queue,
            refused: Mutex::default(),
            last_call_back: Default::default(),
        })
    }

    /// Describes this process. `knows` is the newest committed start of a request's addressee.
    pub(super) fn describe(
        &self,
        shared: &Shared,
        knows: Option<Incarnation>,
        headers: &mut HeaderMap,
    ) {
        let joined = self
            .status
            .joined
            .get()
            .filter(|_| !self.has_met_etcd.load(Ordering::SeqCst));
        let position = Position {
            member: shared.identity.member.0,
            history: shared.connections.history(),
            token: self.token,
            applied: self.status.raft.applied().0,
            joined: joined.map(|it| it.0),
            knows: knows.map(|it| (it.number, it.mark)),
        };
        position.write(headers);
        if let Some(claims) = self.status.raft.vetted.read(|it| it.claims) {
            position::write_claims(&claims, headers);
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
        let mut headers = self.shared.request_headers(self.id);
        let knows = self
            .shared
            .published
            .load()
            .incarnations
            .get(&self.id)
            .copied();
        self.own.describe(&self.shared, knows, &mut headers);
        headers
    }

    pub(super) fn step(&self, step: Step, process: Incarnation) -> Result<(), Refused<()>> {
        self.own.step(step, self.id, process)
    }

    /// Gives Raft an event of this peer. Events come a few times a second at most, so they may pass the port's bound.
    pub(super) fn tell(&self, event: PeerEvent) {
        let _stopped = self.own.inputs.deliver(PeerInput::Event(self.id, event));
    }

    /// Whether a response is from a process of this peer. One without a position is taken for that.
    fn is_responder(&self, headers: &HeaderMap) -> bool {
        let is_peer = |it: Position| it.member == self.id.0 && self.shared.may_share_history(&it);
        handshake::cluster(headers) == Some(self.shared.identity.cluster)
            && Position::of(headers).is_none_or(is_peer)
    }

    async fn report(&self, contact: Contact, headers: &HeaderMap) -> Result<Judgement, Refusal> {
        let inputs = &self.own.inputs;
        let seen = Box::new(Sighting::new(
            self.id,
            position::process(headers, self.own.token),
            contact,
            self.own.status.raft.applied(),
            self.shared.published.load_full(),
            self.own.serves.load(Ordering::SeqCst),
        ));
        let judgement = ask(inputs, |reply| PeerInput::Sighting(seen, reply)).await?;
        if self.is_forked() {
            // Ends the streams to the peer. It learns the reason when it dials again.
            drop(Kind::ALL.map(|kind| self.queue.attach(kind.link())));
        }
        Ok(judgement)
    }

    /// Reports the response to a dial. Fails if its stream must not be read.
    pub(super) async fn answered(
        &self,
        headers: &HeaderMap,
        status: StatusCode,
        body: &str,
    ) -> Result<(), Refusal> {
        if !self.is_responder(headers) {
            return Ok(());
        }
        response_to(
            self.report(Contact::Answered(judgement_in(status, body)), headers)
                .await?,
        )
    }

    /// Reports the response to a probe, because a process may join after its streams are established.
    pub(super) async fn probed(&self, headers: &HeaderMap) {
        if self.is_responder(headers) {
            let _next_probe_repeats_it = self.report(Contact::Probed, headers).await;
        }
    }

    /// Reports a caller. Fails unless it speaks for the peer. `urls` are the peer's recorded URLs.
    pub(super) async fn admit(
        &self,
        urls: Vec<EtcdUrl>,
        headers: &HeaderMap,
    ) -> Result<(), Refusal> {
        let at_own_url = is_sent_to_own_url(&self.shared, headers);
        let report = |found| self.report(Contact::Called { at_own_url, found }, headers);
        let judgement = match report(None).await? {
            Judgement::CallBack => report(Some(self.call_back(urls, headers).await)).await?,
            judgement => judgement,
        };
        match judgement {
            Judgement::Accepted => {
                // A copy is refused only while another process answers at the URL.
                let is_at_url = self.shared.connections.get(self.id).is_some();
                self.refused()
                    .take_if(|it| it.0 != Judgement::Copy || !is_at_url);
            }
            _ => *self.refused() = Some((judgement, self.shared.clock.now_ms())),
        }
        response_to(judgement)
    }

    fn refused(&self) -> MutexGuard<'_, Option<(Judgement, u64)>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What an operator should know. `failure` is the error of the last dial, while no stream is open.
    pub(super) fn fault(&self, failure: Option<String>) -> Option<PeerFault> {
        let is_absent = !self.queue.is_dialled() && self.shared.connections.get(self.id).is_none();
        let is_recent = |at_ms| self.shared.clock.now_ms() < at_ms + REPORTED_MS;
        match *self.refused() {
            _ if self.is_forked() => Some(PeerFault::Forked),
            Some((Judgement::Forked, _)) if is_absent => Some(PeerFault::Forked),
            Some((
                it @ (Judgement::Unconfirmed | Judgement::Superseded | Judgement::OtherToken),
                at_ms,
            )) if is_absent && is_recent(at_ms) => {
                let reasons = failure
                    .into_iter()
                    .chain(response_to(it).err().map(|it| it.body.to_owned()));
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

    /// Fails if an open stream from this process must end.
    pub(super) fn check(&self, process: Incarnation) -> Result<(), Refusal> {
        response_to(
            self.own
                .status
                .raft
                .vetted
                .read(|it| match it.exclusive.get(&self.id) {
                    _ if it.forked.get(&self.id) == Some(&process) => Judgement::Forked,
                    Some(only) if *only != process => Judgement::Superseded,
                    _ => Judgement::Accepted,
                }),
        )
    }
}
