//! The peer port: what other members ask of this one.

use super::access::is_still_admitted;
use super::handshake::{self, BAD_PATH, Identity, Refusal, refusal};
use super::peers::Peers;
use super::refusals::UNPROCESSED;
use super::remote::Remote;
use super::responses::{Answer, PeerBody, empty, json, members, text};
use super::routes::{Extension, Named, Public, Route, Unnamed};
use super::stream::{Encoder, Kind, Outgoing};
use super::tunnels::Tunnels;
use super::{
    answers, archives, batch, comparison, credential, diagnosis, events, leadership, lease_batches,
    lease_times, metrics, mixed, snapshot,
};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use http::header::{ALLOW, CONNECTION};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, BodyStream, Limited, StreamBody};
use prost::Message as _;
use rusd_api::Api;
use rusd_messages::consistency::{Collect, Subject};
use rusd_messages::judge::Reason;
use rusd_messages::participation::Verdict;
use rusd_messages::{Delivery, MemberId, Seldom};
use rusd_proto::raftpb::{Message, MessageType};
use std::error::Error;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The largest message that comes in a request of its own: a megabyte of entries and one large request.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// How long a body may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest question about a lease (PP-38).
const QUESTION_BYTES_MAX: usize = 64 << 10;

/// The largest question for a page of the state: it may name a key.
const CURSOR_BYTES_MAX: usize = 16 << 20;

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

/// The connection on which a request has arrived.
pub struct Arrival<'a> {
    /// None until this member serves clients.
    pub tunnels: Option<Arc<Tunnels>>,
    /// Whether it has TLS.
    pub is_secure: bool,
    /// Called when the caller is known to be a member.
    pub is_member: &'a (dyn Fn() + Sync),
}

impl PeerServer {
    /// Answers a request.
    pub async fn call(
        &self,
        request: Request<impl RequestBody>,
        arrival: Arrival<'_>,
    ) -> Response<PeerBody> {
        let headers = request.headers().clone();
        let answer = self.route(request, &headers, arrival).await;
        let mut response = answer.unwrap_or_else(|refusal| self.refused(&headers, refusal));
        response.headers_mut().extend(self.identity.of_response());
        self.peers.vetting().describe(None, response.headers_mut());
        response
    }

    /// Collects hashes for the consistency actor, which has one request in flight for each check.
    pub async fn collect_hashes(self, requests: flume::Receiver<Delivery<Collect>>) {
        while let Ok(request) = requests.recv_async().await {
            let (Collect { subject, reply }, server) = (request.open(), self.clone());
            rusd_messages::spawn(async move {
                if subject == Subject::Etcd {
                    server.agreement.compare_metadata().await;
                }
                reply.send(comparison::collect(&server.peers, server.api.context(), subject).await);
            });
        }
    }

    fn refused(&self, request: &HeaderMap, refusal: Refusal) -> Response<PeerBody> {
        let reason = refusal.body;
        metrics::REFUSED.with_label_values(&[reason]).inc();
        if let Some(times) = self.told.due(reason, 1) {
            events::rejected(&self.identity, request, refusal, times);
        }
        let mut response = text(refusal.status, format!("{reason}\n"));
        if refusal.has_forced_out {
            handshake::mark_forced_out(response.headers_mut());
        }
        response
    }

    /// Checks the caller, and only then runs the route.
    async fn route(
        &self,
        request: Request<impl RequestBody>,
        headers: &HeaderMap,
        arrival: Arrival<'_>,
    ) -> Answer {
        let uri = request.uri().clone();
        let (wanted, route) = Route::of(uri.path()).unzip();
        let wanted = wanted.unwrap_or(Method::GET);
        if request.method() != wanted {
            return Ok(wrong_method(&wanted));
        }
        let Some(route) = route else {
            return Ok(not_found());
        };
        let purpose = route.purpose(|| !self.peers.open_names().is_empty());
        let from = match route {
            Route::Named(Named::Stream(_, from)) => handshake::parse_id(from),
            Route::Named(Named::NoStream) => None,
            _ => handshake::sender(headers),
        };
        let sender = self.caller(purpose, from, headers, &arrival).await;
        let sender = sender.map_err(|refusal| match route {
            Route::Named(Named::NoStream) if refusal == Reason::Nameless.into() => BAD_PATH,
            _ => refusal,
        })?;
        let from = sender.as_ref().map(|it| it.id);
        let answer = match (route, &sender) {
            (Route::Public(route), _) => self.public(route).await,
            (Route::Unnamed(route), _) => self.unnamed(route, from, request).await?,
            (Route::Named(route), Some(sender)) => match route {
                Named::Stream(kind, _) => self.stream(kind, sender, headers).await?,
                Named::NoStream => return Err(BAD_PATH),
                Named::Messages => self.message(sender.id, request).await?,
                Named::Image => self.image(sender.id, request).await?,
                Named::Extension(it) => self.extension(it, sender, request, arrival).await?,
            },
            (Route::Named(_), None) => return Err(Reason::Stranger.into()),
        };
        from.into_iter().for_each(|it| self.peers.called_by(it));
        Ok(answer)
    }

    async fn public(&self, route: Public) -> Response<PeerBody> {
        match route {
            Public::Version => self.version(),
            Public::Members => self.members(),
            Public::Probe => probing(),
            Public::Downgrade => self.downgrade().await,
            Public::Agreement => self.agreement.answer().await,
        }
    }

    async fn unnamed(
        &self,
        route: Unnamed<'_>,
        from: Option<MemberId>,
        request: Request<impl RequestBody>,
    ) -> Answer {
        let context = self.api.context();
        match route {
            Unnamed::Hash => answers::hash(context, read(request).await?).await,
            Unnamed::Renew => answers::renew(context, read(request).await?).await,
            Unnamed::TimeToLive => answers::time_to_live(context, read(request).await?).await,
            Unnamed::Promote(learner) => {
                // A member of rusd has checked its client, who may have a certificate and no token. Others bring
                // root's (C-06).
                if from.is_none() {
                    answers::may_promote(context, &request.into_parts().0.headers).await?;
                }
                answers::promote(context, learner).await
            }
        }
    }

    async fn extension(
        &self,
        route: Extension<'_>,
        sender: &Arc<Remote>,
        request: Request<impl RequestBody>,
        arrival: Arrival<'_>,
    ) -> Answer {
        use Extension::{CatchUp, Leadership, LeaseLink, LeaseTimes};
        let (from, peers) = (sender.id, &self.peers);
        match route {
            Extension::Lineage => Ok(snapshot::lineage_response(
                &peers.vetting().lineage().await?,
            )),
            Extension::Archives => Ok(archives::report(peers)),
            Extension::Facts => Ok(diagnosis::report(&self.api).await),
            Extension::Page => {
                let cursor = collect(request.into_body(), CURSOR_BYTES_MAX).await?;
                self.pins.page(from, cursor).await
            }
            Extension::Digest(index) => answers::digest(self.api.context(), index).await,
            CatchUp(index) => self.receiver.catch_up(from, index).await,
            Leadership => leadership::receive(peers, from, read(request).await?),
            LeaseTimes => lease_times::receive(peers, read(request).await?),
            LeaseLink => Ok(lease_batches::serve(
                self.api.clone(),
                (sender, handshake::incarnation(request.headers())),
                is_still_admitted(sender, request.headers()),
                request.into_body(),
            )),
            Extension::Tunnel { .. } => match arrival.tunnels {
                Some(tunnels) => tunnels.answer(sender, request, arrival.is_secure).await,
                None => Ok(not_found()),
            },
        }
    }

    /// A stream that the other member reads for as long as it likes.
    async fn stream(&self, kind: Kind, sender: &Arc<Remote>, headers: &HeaderMap) -> Answer {
        let from = sender.id;
        // A process that was paused finds dials that have timed out. Each would replace the live stream, and lose the
        // messages that it takes. Before the next poll, hyper finds such a connection closed, and drops this request.
        tokio::task::yield_now().await;
        // It takes the place of the one before.
        let reader = self.peers.attach(from, kind).ok_or(Reason::Stranger)?;
        if kind == Kind::Messages {
            sender.report(Verdict::Linked);
        }
        events::writer_established(&self.identity, from, kind);
        let mut agreed = HeaderMap::new();
        let compressor =
            self.peers
                .compressed
                .accept(headers, &mut agreed, self.peers.shared().budget);
        let body = Outgoing::new(Encoder::new(kind, compressor), from, reader);
        let is_admitted = is_still_admitted(sender, headers);
        let frames = BodyStream::new(body).take_while(move |_| ready(is_admitted()));
        let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
        *response.headers_mut() = agreed;
        // With the stream the connection ends: nobody asks anything else on it.
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(response)
    }

    /// The whole state of a leader of etcd.
    async fn image(&self, from: MemberId, request: Request<impl RequestBody>) -> Answer {
        let body = request.into_body().into_data_stream();
        let body = TryStreamExt::map_err(body, |error| error.to_string());
        self.receiver.take_image(from, body).await
    }

    /// One message for Raft, or a batch of them.
    async fn message(&self, from: MemberId, request: Request<impl RequestBody>) -> Answer {
        let (head, body) = request.into_parts();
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
        metrics::received(from, bytes);
        let process = handshake::incarnation(&head.headers).unwrap_or_default();
        for mut step in batch::steps(messages, room) {
            if step.message.r#type == MessageType::MsgHeartbeat as i32 {
                // One that commits too much proves that this member has lost data, but only on a dialled stream.
                step.message.commit = 0;
            }
            // A full queue loses it, which Raft tolerates; the sender hears of it.
            let stepped = self.peers.vetting().step(step, from, process);
            stepped.map_err(|_| UNPROCESSED)?;
        }
        let mut response = empty(StatusCode::NO_CONTENT);
        if handshake::is_rusd(&head.headers) {
            response.headers_mut().insert(batch::OFFER, 1.into());
        }
        Ok(response)
    }

    /// The members of the applied state, and their pins.
    fn members(&self) -> Response<PeerBody> {
        let context = self.api.context();
        let mut response = json(members(&context.members()));
        credential::write_pins(&context.published.load(), response.headers_mut());
        response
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
        let mut response = json(rusd_api::context::versions_json(Some(self.api.context())));
        if let Ok(modes) = HeaderValue::try_from(self.peers.modes().to_string()) {
            response.headers_mut().insert(handshake::MODES, modes);
        }
        if self.api.context().status.log.compresses.get() {
            let lz4 = HeaderValue::from_static("lz4");
            response
                .headers_mut()
                .insert(handshake::LOG_COMPRESSION, lz4);
        }
        response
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

const UNREADABLE: Refusal = refusal(StatusCode::BAD_REQUEST, "error reading raft message");
const NO_MESSAGE: Refusal = refusal(StatusCode::BAD_REQUEST, "error unmarshalling raft message");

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
