//! The peer port: what other members ask of this one.

use super::archives;
use super::batch;
use super::handshake::{self, Identity, Refusal, refusal};
use super::lease_batches;
use super::lease_times;
use super::peers::Peers;
use super::responses::{Answer, PeerBody, empty, json, members, text};
use super::stream::{Encoder, Kind, Outgoing};
use super::{answers, comparison, diagnosis, events, leadership, metrics, mixed, snapshot};
use crate::api::Api;
use bytes::Bytes;
use futures_util::TryStreamExt;
use http::header::{ALLOW, CONNECTION};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, Limited};
use prost::Message as _;
use rusd_messages::consistency::{Collect, Subject};
use rusd_messages::raft::Step;
use rusd_messages::{Delivery, MemberId, Port, Seldom};
use rusd_proto::raftpb::{Message, MessageType};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The largest message that comes in a request of its own: a megabyte of entries and one large request.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// What of such messages may wait for Raft.
pub const MESSAGES_BYTES_MAX: usize = rusd_messages::MemoryBudget::AMPLE.raft.peer_requests;
/// How long a body may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the check of an unknown sender may take: less than the sender waits for the response.
const OLD_CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest question about a lease (PP-38).
const QUESTION_BYTES_MAX: usize = 64 << 10;

/// The largest question for a page of the state: it may name a key.
const CURSOR_BYTES_MAX: usize = 16 << 20;

const PROMOTE_PATH: &str = "/members/promote/";

/// A body of a request.
pub trait RequestBody:
    Body<Data = Bytes, Error: Error + Send + Sync> + Send + Unpin + 'static
{
}

impl<B: Body<Data = Bytes, Error: Error + Send + Sync> + Send + Unpin + 'static> RequestBody for B {}

/// What answers on the peer port.
#[derive(Clone)]
pub struct PeerServer {
    /// What this member says of itself.
    pub identity: Arc<Identity>,
    /// Whom it knows.
    pub peers: Arc<Peers>,
    /// Takes the messages that arrive.
    pub step: Port<Step>,
    /// For the bytes of messages that came by themselves and wait for Raft.
    pub room: Arc<Semaphore>,
    /// This member's state, for others.
    pub pins: Arc<snapshot::Pins>,
    /// Takes that of the leader.
    pub receiver: Arc<snapshot::Receiver>,
    /// Compares this member with those of etcd.
    pub agreement: Arc<mixed::Agreement>,
    /// What members publish and how they are.
    pub api: Arc<Api>,
    /// What was refused.
    pub told: Arc<Seldom>,
}

impl PeerServer {
    /// Answers a request.
    pub async fn call(&self, request: Request<impl RequestBody>) -> Response<PeerBody> {
        let headers = request.headers().clone();
        let answer = self.route(request).await;
        if let Some(from) = handshake::sender(&headers).filter(|_| answer.is_ok()) {
            self.peers.called_by(from);
        }
        let mut response = answer.unwrap_or_else(|refusal| self.refused(&headers, refusal));
        response.headers_mut().extend(self.identity.of_response());
        self.peers
            .vetting()
            .describe(self.peers.shared(), None, response.headers_mut());
        response
    }

    /// Whether a request is of a member of this cluster, by its own word.
    pub fn knows(&self, headers: &HeaderMap) -> bool {
        let is_known = |from| self.peers.remote(from).is_some();
        self.identity.accepts(headers).is_ok() && handshake::sender(headers).is_some_and(is_known)
    }

    /// Collects hashes for the consistency actor, which has one request in flight for each check.
    pub(crate) async fn collect_hashes(self, requests: flume::Receiver<Delivery<Collect>>) {
        while let Ok(request) = requests.recv_async().await {
            let (Collect { subject, reply }, server) = (request.open(), self.clone());
            tokio::spawn(async move {
                if subject == Subject::Etcd {
                    server.agreement.compare_metadata().await;
                }
                reply.send(comparison::collect(&server.peers, server.api.context(), subject).await);
            });
        }
    }

    pub(super) fn refused(&self, request: &HeaderMap, refusal: Refusal) -> Response<PeerBody> {
        let reason = refusal.body;
        metrics::REFUSED.with_label_values(&[reason]).inc();
        if let Some(times) = self.told.due(reason, 1) {
            events::rejected(&self.identity, request, refusal, times);
        }
        text(refusal.status, format!("{reason}\n"))
    }

    async fn route(&self, request: Request<impl RequestBody>) -> Answer {
        let path = request.uri().path().to_owned();
        let promoted = path.strip_prefix(PROMOTE_PATH);
        let caught_up = path.strip_prefix(snapshot::CATCH_UP_PATH);
        let wanted = method_of(&path);
        if request.method() != wanted {
            return Ok(wrong_method(&wanted));
        }
        match path.as_str() {
            "/raft" | batch::PATH => self.message(request).await,
            snapshot::IMAGE_PATH => self.image(request).await,
            mixed::AGREEMENT_PATH => Ok(self.agreement.answer().await),
            "/raft/probing" => Ok(probing()),
            "/members" => Ok(self.members()),
            "/version" => Ok(self.version()),
            "/downgrade/enabled" => Ok(self.downgrade().await),
            comparison::HASH_PATH => answers::hash(self.api.context(), read(request).await?).await,
            snapshot::LINEAGE_PATH => self.lineage(request.headers()).await,
            archives::PATH => self.archives(request.headers()),
            diagnosis::FACTS_PATH => {
                self.rusd_sender(request.headers())?;
                Ok(diagnosis::report(&self.api).await)
            }
            snapshot::PAGE_PATH => {
                let from = self.rusd_sender(request.headers())?;
                self.pins
                    .page(from, collect(request.into_body(), CURSOR_BYTES_MAX).await?)
                    .await
            }
            _ if caught_up.is_some() => {
                let from = self.vetted_sender(request.headers()).await?;
                self.receiver
                    .catch_up(from, caught_up.unwrap_or_default())
                    .await
            }
            leadership::PATH => {
                let from = self.vetted_sender(request.headers()).await?;
                leadership::receive(&self.peers, from, read(request).await?)
            }
            lease_times::PATH => {
                self.vetted_sender(request.headers()).await?;
                lease_times::receive(&self.peers, read(request).await?)
            }
            lease_batches::PATH => lease_batches::serve(self, request).await,
            "/leases" => answers::renew(self.api.context(), read(request).await?).await,
            "/leases/internal" => {
                answers::time_to_live(self.api.context(), read(request).await?).await
            }
            _ if promoted.is_some() => {
                self.promote(request.headers(), promoted.unwrap_or_default())
                    .await
            }
            _ if path.starts_with(comparison::DIGEST_PATH) => {
                self.rusd_sender(request.headers())?;
                let index = path.trim_start_matches(comparison::DIGEST_PATH);
                answers::digest(self.api.context(), index).await
            }
            _ => match path.strip_prefix("/raft/stream/") {
                Some(stream) => self.stream(stream, request.headers()).await,
                None => Ok(not_found()),
            },
        }
    }

    /// A stream that the other member reads for as long as it likes.
    async fn stream(&self, path: &str, headers: &HeaderMap) -> Answer {
        self.identity.accepts(headers)?;
        let (kind, from) = path.split_once('/').ok_or(handshake::BAD_PATH)?;
        let kind = Kind::named(kind).ok_or(handshake::BAD_PATH)?;
        let from = handshake::parse_id(from).ok_or(handshake::BAD_FROM)?;
        let has_forced_out = handshake::has_forced_out(headers);
        if self.was_removed(from) || self.is_of_old_cluster(from, headers).await {
            if self
                .peers
                .vetting()
                .is_misdirected(self.peers.shared(), headers)
            {
                return Err(handshake::NOT_ME);
            }
            if has_forced_out && self.identity.is_addressee(headers) {
                self.peers.forced_out_by(from);
            }
            return Err(handshake::REMOVED);
        }
        if has_forced_out {
            return Err(handshake::FORCED);
        }
        self.peers.shared().check_history(headers)?;
        self.identity.takes(headers)?;
        self.peers.modes().admits(headers)?;
        let Some(remote) = self.peers.remote(from) else {
            self.peers.meet(from, &handshake::peer_urls(headers));
            return Err(handshake::STRANGER);
        };
        // A caller that means this member's successor can still prove that this member's data is stale.
        let admitted = remote.admit(headers).await;
        if !self.identity.is_addressee(headers) {
            return Err(handshake::NOT_ME);
        }
        admitted?;
        // A process that was paused finds dials that have timed out. Each would replace the live stream, and lose the
        // messages that it takes. Before the next poll, hyper finds such a connection closed, and drops this request.
        tokio::task::yield_now().await;
        // It takes the place of the one before.
        let reader = self.peers.attach(from, kind).ok_or(handshake::STRANGER)?;
        events::writer_established(&self.identity, from, kind);
        let mut agreed = HeaderMap::new();
        let compressor = self.peers.compressed.accept(headers, &mut agreed);
        let body = Outgoing::new(Encoder::new(kind, compressor), from, reader);
        let mut response = Response::new(body.boxed_unsync());
        *response.headers_mut() = agreed;
        // With the stream the connection ends: nobody asks anything else on it.
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(response)
    }

    /// A member of rusd has checked its client, who may have a certificate and no token. Others bring root's (C-06).
    async fn promote(&self, headers: &HeaderMap, member: &str) -> Answer {
        if self.rusd_sender(headers).is_err() {
            answers::may_promote(self.api.context(), headers).await?;
        }
        answers::promote(self.api.context(), member).await
    }

    async fn lineage(&self, headers: &HeaderMap) -> Answer {
        self.rusd_sender(headers)?;
        Ok(snapshot::lineage_response(
            &self.peers.vetting().lineage().await?,
        ))
    }

    fn archives(&self, headers: &HeaderMap) -> Answer {
        self.rusd_sender(headers)?;
        Ok(archives::report(&self.peers))
    }

    /// The member that asks for what only members of rusd understand, and means this one.
    fn rusd_sender(&self, headers: &HeaderMap) -> Result<MemberId, Refusal> {
        self.identity.accepts(headers)?;
        let from = handshake::sender(headers).ok_or(handshake::BAD_FROM)?;
        if self.was_removed(from) {
            return Err(handshake::REMOVED);
        }
        if !handshake::is_rusd(headers) {
            return Err(handshake::NOT_RUSD);
        }
        self.peers.shared().check_history(headers)?;
        self.peers.modes().admits(headers)?;
        if self.peers.remote(from).is_none() {
            return Err(handshake::STRANGER);
        }
        if !self.identity.is_addressee(headers) {
            return Err(handshake::NOT_ME);
        }
        Ok(from)
    }

    /// The same for a request that changes something.
    pub(super) async fn vetted_sender(&self, headers: &HeaderMap) -> Result<MemberId, Refusal> {
        let from = self.rusd_sender(headers)?;
        self.admit(from, headers).await.map(|()| from)
    }

    /// Raft itself refuses a sender that has no remote.
    async fn admit(&self, from: MemberId, headers: &HeaderMap) -> Result<(), Refusal> {
        match self.peers.remote(from) {
            Some(remote) => remote.admit(headers).await,
            None => Ok(()),
        }
    }

    /// The member that sends something for Raft. For whom it is, the message itself says: etcd has no header for that.
    fn raft_sender(&self, headers: &HeaderMap) -> Result<MemberId, Refusal> {
        self.identity.accepts(headers)?;
        let from = handshake::sender(headers).ok_or(handshake::BAD_FROM)?;
        self.identity.takes(headers)?;
        self.peers.modes().admits(headers)?;
        self.peers.shared().check_history(headers)?;
        match self.was_removed(from) {
            true => Err(UNPROCESSED),
            false => Ok(from),
        }
    }

    /// The whole state of a leader of etcd.
    async fn image(&self, request: Request<impl RequestBody>) -> Answer {
        let from = self.raft_sender(request.headers())?;
        let body = request.into_body().into_data_stream();
        let body = TryStreamExt::map_err(body, |error| error.to_string());
        self.receiver.take_image(from, body).await
    }

    /// One message for Raft, or a batch of them.
    async fn message(&self, request: Request<impl RequestBody>) -> Answer {
        let (head, body) = request.into_parts();
        let from = self.raft_sender(&head.headers)?;
        if self.is_of_old_cluster(from, &head.headers).await {
            return Err(UNPROCESSED);
        }
        if self
            .peers
            .remote(from)
            .is_some_and(|it| it.is_heard_on_streams())
        {
            return Err(HEARD);
        }
        self.peers.meet(from, &handshake::peer_urls(&head.headers));
        self.admit(from, &head.headers).await?;
        // All that it may come to, before any of it is taken in. A sender that is turned away tries again.
        let bytes = body.size_hint().upper();
        let bytes = bytes.map_or(MESSAGE_BYTES_MAX, |bytes| {
            usize::try_from(bytes).unwrap_or(usize::MAX)
        });
        let bytes = u32::try_from(bytes.min(MESSAGE_BYTES_MAX)).unwrap_or(u32::MAX);
        let room = self.room.clone().try_acquire_many_owned(bytes);
        let room = room.map_err(|_| UNPROCESSED)?;
        let body = collect(body, MESSAGE_BYTES_MAX).await?;
        let bytes = body.len();
        let messages = match head.uri.path() {
            batch::PATH => batch::decode(body),
            _ => Message::decode(body).ok().map(|it| vec![it]),
        };
        let mut messages = messages.ok_or(NO_MESSAGE)?;
        // A report was queued for a stream that has ended since, so it proves no link.
        messages.retain(|it| rusd_messages::health::Report::of(it).is_none());
        if self.peers.remote(from).is_some() {
            metrics::received(from, bytes);
        }
        let process = handshake::incarnation(&head.headers).unwrap_or_default();
        for mut step in batch::steps(messages, room) {
            if step.message.r#type == MessageType::MsgHeartbeat as i32 {
                // One that commits too much proves that this member has lost data, but only on a dialled stream.
                step.message.commit = 0;
            }
            // A full queue loses it, which Raft tolerates; the sender hears of it.
            let stepped = self.peers.vetting().step(&self.step, step, from, process);
            stepped.map_err(|_| UNPROCESSED)?;
        }
        let mut response = empty(StatusCode::NO_CONTENT);
        if handshake::is_rusd(&head.headers) {
            response.headers_mut().insert(batch::OFFER, 1.into());
        }
        Ok(response)
    }

    fn was_removed(&self, member: MemberId) -> bool {
        let published = self.api.context().published.load();
        published.removed.contains(&member)
    }

    /// Whether this member was forced, and the sender joined the old cluster without this member learning of it. Every
    /// member of the new cluster is listed after a linearizable read. Without a leader the sender is given the benefit
    /// of the doubt, because it may be the new leader.
    async fn is_of_old_cluster(&self, sender: MemberId, headers: &HeaderMap) -> bool {
        let (context, peers) = (self.api.context(), &self.peers);
        let is_unknown = || {
            let members = &context.published.load().members;
            members.iter().all(|member| member.id != sender.0)
        };
        if !peers.was_forced()
            || !is_unknown()
            || peers.vetting().is_from_after_force(peers.shared(), headers)
        {
            return false;
        }
        let read = tokio::time::timeout(OLD_CLUSTER_TIMEOUT, context.linearize()).await;
        matches!(read, Ok(Ok(()))) && is_unknown()
    }

    /// The members of the applied state.
    fn members(&self) -> Response<PeerBody> {
        json(members(&self.api.context().members()))
    }

    /// Whether a downgrade is under way (PP-40).
    async fn downgrade(&self) -> Response<PeerBody> {
        match self.api.context().is_downgrading().await {
            Ok(enabled) => text(StatusCode::OK, enabled.to_string()),
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        }
    }

    /// PP-34.
    fn version(&self) -> Response<PeerBody> {
        let mut response = json(crate::http::version(Some(self.api.context())));
        if let Ok(modes) = HeaderValue::try_from(self.peers.modes().modes().to_string()) {
            response.headers_mut().insert(handshake::MODES, modes);
        }
        if self.api.context().raft.vitals.compresses_log.get() {
            let lz4 = HeaderValue::from_static("lz4");
            response
                .headers_mut()
                .insert(handshake::LOG_COMPRESSION, lz4);
        }
        response
    }
}

fn method_of(path: &str) -> Method {
    match path {
        "/raft" | batch::PATH | snapshot::IMAGE_PATH | snapshot::PAGE_PATH | leadership::PATH => {
            Method::POST
        }
        "/leases" | "/leases/internal" | lease_times::PATH | lease_batches::PATH => Method::POST,
        _ if path.starts_with(PROMOTE_PATH) || path.starts_with(snapshot::CATCH_UP_PATH) => {
            Method::POST
        }
        _ => Method::GET,
    }
}

/// The small body of a question.
async fn read(request: Request<impl RequestBody>) -> Result<Bytes, Refusal> {
    collect(request.into_body(), QUESTION_BYTES_MAX).await
}

pub(super) async fn collect(body: impl RequestBody, bytes_max: usize) -> Result<Bytes, Refusal> {
    let body = Limited::new(body, bytes_max).collect();
    let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
    let body = body.map_err(|_| UNREADABLE)?.map_err(|_| UNREADABLE)?;
    Ok(body.to_bytes())
}

/// Anybody could say that he is a member. Of one whose streams this member has dialled, only these count.
const HEARD: Refusal = refusal(
    StatusCode::INTERNAL_SERVER_ERROR,
    "the member is heard on its streams",
);
const UNREADABLE: Refusal = refusal(StatusCode::BAD_REQUEST, "error reading raft message");
const NO_MESSAGE: Refusal = refusal(StatusCode::BAD_REQUEST, "error unmarshalling raft message");
/// Also for a sender that was removed: 403 and 410 would end a member of etcd for good (PP-08).
const UNPROCESSED: Refusal = refusal(
    StatusCode::INTERNAL_SERVER_ERROR,
    "error processing raft message",
);

/// Whether and when this member is there (PP-35).
fn probing() -> Response<PeerBody> {
    let now = jiff::Timestamp::now();
    json(format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"))
}

fn not_found() -> Response<PeerBody> {
    text(
        StatusCode::NOT_FOUND,
        format!("{}\n", snapshot::UNKNOWN_PATH),
    )
}

fn wrong_method(wanted: &Method) -> Response<PeerBody> {
    let mut response = text(
        StatusCode::METHOD_NOT_ALLOWED,
        "Method Not Allowed\n".to_owned(),
    );
    if let Ok(allow) = HeaderValue::from_str(wanted.as_str()) {
        response.headers_mut().insert(ALLOW, allow);
    }
    response
}
