//! What this member does about one other member, for as long as both belong to the cluster: dials its two streams,
//! sends single messages while the other side has not dialled ours, and remembers since when they are connected.

mod call_back;
mod posts;
mod probe;
mod reading;

pub(super) use reading::Reading;

use super::dial::{self, DialError, Driver};
use super::frame::FrameError;
use super::handshake::{self, Refusal};
use super::shared::Shared;
use super::stream::Kind;
use super::vetting::Vetted;
use super::{compression, events, metrics, redial, refusals, rivals};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use rusd_doctor::facts::PeerFault;
use rusd_messages::MemberId;
use rusd_messages::Port;
use rusd_messages::cells::connections::Connection;
use rusd_messages::cells::outbox::{Link, PeerQueue};
use rusd_messages::judge::Reason;
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_messages::raft::PeerEvent;
use rusd_messages::vetting::{Contact, Judgement};
use rusd_settings::EtcdUrl;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::task::JoinSet;
use tracing::warn;

/// How long a stream may be silent: the other side writes at least three times as often.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Connections kept for questions.
const IDLE_MAX: usize = 32;

/// One other member.
#[derive(Debug)]
pub struct Remote {
    pub(super) id: MemberId,
    learned: call_back::Learned,
    shared: Shared,
    verdicts: Port<PeerVerdict>,
    vetted: Arc<Vetted>,
    /// Why a stream ended last, and whether that [has a cause](StreamEnd::has_cause).
    failure: Mutex<Option<(String, bool)>>,
    reading: Reading,
    urls: Mutex<Vec<EtcdUrl>>,
    /// Which URL is in use. Any failure moves on to the next, for all connections (PP-10).
    url: AtomicUsize,
    /// Streams that hold.
    streams: Mutex<usize>,
    /// Whether a stream was established since the last refused connection.
    was_connected: AtomicBool,
    /// Whether the stream of [`Kind::Messages`] is open.
    reads_messages: AtomicBool,
    absence: redial::Absence,
    /// Connections between two questions.
    idle: Mutex<Vec<dial::Connection>>,
    /// Ends the lease link that it has opened to this member.
    pub(super) lease_link: Mutex<Option<tokio::sync::oneshot::Sender<()>>>,
}

/// A stream that holds.
struct Open<'a>(&'a Remote, Kind);

impl<'a> Open<'a> {
    /// `headers` are those of the other side's answer.
    fn new(remote: &'a Remote, kind: Kind, headers: &HeaderMap) -> Self {
        let mut streams = remote.streams();
        *streams += 1;
        remote.absence.end();
        remote.was_connected.store(true, Ordering::Relaxed);
        let is_etcd = !handshake::is_rusd(headers);
        // The peer may have restarted as the other program, while a stream of its previous process is still open.
        if remote.shared.connections.is_etcd(remote.id) != Some(is_etcd) || *streams == 1 {
            let version = handshake::version_text(headers);
            remote.compare_rules(headers);
            let since_ms = remote.shared.clock.now_ms();
            let connection = Connection {
                since_ms,
                version,
                is_etcd,
            };
            remote.shared.connections.set(remote.id, Some(connection));
            remote.tell(PeerEvent::Connected { is_rusd: !is_etcd });
        }
        if *streams == 1 {
            metrics::connected(remote.shared.identity.member, remote.id, true);
            events::active(remote.id);
        }
        remote
            .reads_messages
            .fetch_or(kind == Kind::Messages, Ordering::Relaxed);
        Self(remote, kind)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.note_end(self.1);
        let mut streams = self.0.streams();
        *streams -= 1;
        self.0
            .reads_messages
            .fetch_and(self.1 != Kind::Messages, Ordering::Relaxed);
        if *streams == 0 {
            self.0.shared.connections.set(self.0.id, None);
            metrics::connected(self.0.shared.identity.member, self.0.id, false);
            self.0.tell(PeerEvent::Disconnected);
        }
    }
}

/// Why a stream ended.
#[derive(Debug, Error)]
enum StreamEnd {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("the peer responded with {status}: {body}")]
    Refused {
        status: StatusCode,
        body: String,
        /// The cluster id in the response.
        cluster: String,
    },
    #[error("the peer reports that this member was removed from the cluster")]
    Removed(Verdict),
    #[error("the peer reports that this member has lost its data")]
    KnowsMore,
    #[error("it is etcd {version}: {reason}")]
    Unwelcome {
        version: String,
        reason: &'static str,
    },
    #[error("the peer sent a message with another member's ID")]
    Impostor,
    #[error("{}", .0.body)]
    Excluded(Refusal),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the connection failed: {0}")]
    Broken(#[from] hyper::Error),
    #[error("the peer closed the stream")]
    Ended,
    #[error("no data received for {SILENCE_MAX:?}")]
    Silent,
    #[error("this member is stopping")]
    Stopping,
}

impl StreamEnd {
    /// Whether it names a cause that an operator can correct: DNS, a certificate, or a refusal.
    fn has_cause(&self) -> bool {
        match self {
            Self::Dial(DialError::Connect(error))
                if error.kind() == std::io::ErrorKind::InvalidData =>
            {
                true
            }
            Self::Dial(error) => error.is_unresolved(),
            Self::Refused { status, .. } => *status == StatusCode::PRECONDITION_FAILED,
            Self::Excluded(refusal) => *refusal == Reason::OldRusd.into(),
            _ => false,
        }
    }
}

/// What has been logged about a stream, so that a failure that repeats ten times a second is logged once.
#[derive(Default)]
struct Logged {
    /// Why the stream ended last.
    failure: String,
    /// Whether the current attempt has established the stream.
    is_established: bool,
}

impl Remote {
    /// A member at these URLs.
    pub(super) fn new(
        id: MemberId,
        urls: Vec<EtcdUrl>,
        shared: Shared,
        verdicts: Port<PeerVerdict>,
        vetted: Arc<Vetted>,
        reading: Reading,
    ) -> Self {
        Self {
            id,
            learned: call_back::Learned::default(),
            shared,
            verdicts,
            vetted,
            failure: Mutex::default(),
            reading,
            urls: Mutex::new(urls),
            url: AtomicUsize::new(0),
            streams: Mutex::default(),
            was_connected: AtomicBool::new(false),
            reads_messages: AtomicBool::new(false),
            absence: redial::Absence::default(),
            idle: Mutex::default(),
            lease_link: Mutex::default(),
        }
    }

    fn streams(&self) -> MutexGuard<'_, usize> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tell(&self, event: PeerEvent) {
        self.vetted.tell(event);
    }

    /// It is at these URLs now. Connections that hold stay.
    pub(crate) fn is_at(&self, urls: Vec<EtcdUrl>) {
        *self.urls.lock().unwrap_or_else(PoisonError::into_inner) = urls;
        self.absence.end();
    }

    /// A request has come in its name, so it may be back. Only the dial of a stream shows a peer that has no key.
    pub(super) fn dial_soon(&self) {
        self.absence.end();
    }

    /// Whether it has no reason to send single messages. A broken stream of appends can look open until its next
    /// heartbeat, and carries nothing else.
    fn is_heard_on_streams(&self) -> bool {
        self.reads_messages.load(Ordering::Relaxed) && self.shared.hears_streams_of(self.id)
    }

    fn failure(&self) -> MutexGuard<'_, Option<(String, bool)>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn fault(&self) -> Option<PeerFault> {
        let failure = self.failure().clone().filter(|it| it.1).map(|it| it.0);
        self.vetted.fault(failure.filter(|_| *self.streams() == 0))
    }

    /// Why a stream ended last, even if the peer is merely down.
    pub(super) fn last_failure(&self) -> Option<String> {
        self.failure().clone().map(|it| it.0)
    }

    /// Whether it is connected, and understands what only members of rusd do.
    pub fn is_rusd(&self) -> bool {
        self.shared.connections.is_rusd(self.id)
    }

    /// Whether it is connected, and does not.
    pub fn is_etcd(&self) -> bool {
        self.shared.connections.is_etcd(self.id) == Some(true)
    }

    /// Tells operators of a setting that should be the same on all members.
    fn compare_rules(&self, headers: &HeaderMap) {
        let own = self.shared.identity.learners_max;
        if let Some(theirs) = handshake::learners_max(headers).filter(|theirs| *theirs != own) {
            warn!(
                peer = %self.id,
                "--max-learners is {own} here and {theirs} at this peer: each member applies its own limit when it \
                 adds a learner; start all members with the same value"
            );
        }
    }

    /// The tasks that keep it connected; they end when the set is dropped.
    pub fn connect(self: &Arc<Self>, queue: &Arc<PeerQueue>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for kind in Kind::ALL {
            tasks.spawn(self.clone().receive(kind, queue.clone()));
        }
        tasks.spawn(self.clone().send_requests(queue.attach(Link::Requests)));
        tasks.spawn(self.clone().probe());
        tasks
    }

    /// Where it is dialled now.
    pub fn url(&self) -> Option<EtcdUrl> {
        let urls = self.urls.lock().unwrap_or_else(PoisonError::into_inner);
        let at = self.url.load(Ordering::Relaxed) % urls.len().max(1);
        urls.get(at).cloned()
    }

    pub(super) fn request_headers(&self) -> HeaderMap {
        self.vetted.request_headers()
    }

    /// Sends a request for a hash, which may take minutes. Returns the body of the response.
    pub(super) async fn ask_hash(&self, body: Bytes) -> Result<Bytes, DialError> {
        let (url, path) = (
            self.url().ok_or(DialError::NoAddress)?,
            super::comparison::HASH_PATH,
        );
        let request = dial::compose(self.request_headers(), &url, Method::GET, path, body)?;
        let connector = &self.shared.identity.connector;
        dial::small_body(dial::request(connector, &url, request, dial::HASH_TIMEOUT).await?).await
    }

    fn try_next_url(&self) {
        self.url.fetch_add(1, Ordering::Relaxed);
    }

    fn url_count(&self) -> usize {
        self.urls
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .len()
    }

    /// There is one verdict for each stream and dial. The actor refuses it only after it has stopped.
    pub(super) fn report(&self, verdict: Verdict) {
        let peer = self.id;
        let _stopped = self.verdicts.deliver(PeerVerdict { peer, verdict });
    }

    /// Dials a stream, again and again.
    async fn receive(self: Arc<Self>, kind: Kind, queue: Arc<PeerQueue>) {
        let (mut logged, mut pause) = (Logged::default(), None);
        loop {
            let (at, began) = (self.url.load(Ordering::Relaxed), Instant::now());
            let end = match self.stream(kind, &mut logged).await {
                Ok(never) => match never {},
                Err(StreamEnd::Stopping) => return,
                Err(end) => end,
            };
            self.report_refusal(&end, &queue);
            self.log_end(kind, &end, &mut logged);
            *self.failure() = Some((end.to_string(), end.has_cause()));
            // Both streams fail at the same URL, and must not skip the next one between them.
            let _moved_already = self.url.compare_exchange(
                at,
                at.wrapping_add(1),
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            match end {
                StreamEnd::Removed(verdict) => self.report(verdict),
                StreamEnd::KnowsMore => self.report(Verdict::LostData),
                // The position counts up from 0, so every URL has been tried.
                _ if at.saturating_add(1) >= self.url_count() => self.report(Verdict::NoObjection),
                _ => {}
            }
            let from = self.id.to_string();
            metrics::RECEIVED_FAILURES.with_label_values(&[&from]).inc();
            tokio::time::sleep(*pause.insert(redial::pause(pause, began.elapsed()))).await;
            self.absence.wait().await;
        }
    }

    /// Tells Raft that the peer's process seems to have died. It is told once, because a firewall can refuse for ever.
    fn report_refusal(&self, end: &StreamEnd, queue: &PeerQueue) {
        let is_gone =
            matches!(end, StreamEnd::Dial(error) if error.is_refused()) && *self.streams() == 0;
        self.absence.dialled(is_gone);
        // A peer whose own connections are open still runs. A proxy in front of its port may be restarting.
        if is_gone && !queue.is_dialled() && self.was_connected.swap(false, Ordering::Relaxed) {
            self.tell(PeerEvent::Refused);
        }
    }

    fn log_end(&self, kind: Kind, end: &StreamEnd, logged: &mut Logged) {
        let (own, error) = (&self.shared.identity, end.to_string());
        let was_established = std::mem::take(&mut logged.is_established);
        if error == logged.failure {
            return;
        }
        if was_established {
            events::reader_lost(own, self.id, kind, &error);
            if *self.streams() == 0 {
                events::inactive(self.id, &error);
            }
        } else {
            events::reader_failed(own, self.id, kind, &error);
        }
        if let StreamEnd::Refused {
            status,
            body,
            cluster,
        } = end
        {
            events::reader_rejected(own, self.id, (*status, body), cluster);
        }
        logged.failure = error;
    }

    async fn stream(
        self: &Arc<Self>,
        kind: Kind,
        logged: &mut Logged,
    ) -> Result<std::convert::Infallible, StreamEnd> {
        let url = self.url().ok_or(DialError::NoAddress);
        let url = url.inspect_err(|_| self.note_end(kind))?;
        let dialed = self.dial_stream(kind, &url).await;
        let (response, mut driver) = dialed.inspect_err(|_| self.note_end(kind))?;
        let (status, peer) = (response.status(), self.vetted.own.hello(response.headers()));
        self.note_response(kind, status, &peer);
        if status != StatusCode::OK {
            if let Some(verdict) = self.shared.identity.removal_in(status, response.headers()) {
                return Err(StreamEnd::Removed(verdict));
            }
            let cluster = events::cluster_text(response.headers());
            let body = dial::reason(&driver.until(dial::small_body(response)).await?);
            let reason = refusals::reason_in(status, &body);
            if let Some(rival) = reason.and_then(|it| rivals::in_response(it, &peer, &url)) {
                (self.vetted.own.rivals).note(&rival, self.shared.clock.now_ms());
                self.report(Verdict::Rival(rival.into()));
            }
            let theirs = match reason {
                Some(Reason::Process(judgement)) => Some(judgement),
                _ => None,
            };
            let _refused_anyway = self
                .vetted
                .responded(Contact::Answered(theirs), &peer)
                .await;
            let vetted = &self.vetted.own.status.raft.vetted;
            if theirs == Some(Judgement::LostData)
                && vetted.read(|it| it.believes_loss_from(&peer.process))
            {
                return Err(StreamEnd::KnowsMore);
            }
            return Err(StreamEnd::Refused {
                status,
                body,
                cluster,
            });
        }
        let vetted = self.vetted.responded(Contact::Answered(None), &peer).await;
        let is_rusd = peer.program.is_rusd();
        if let Err(reason) = self.vetted.own.own().mixes_with(peer.program) {
            return Err(match is_rusd {
                true => StreamEnd::Excluded(reason.into()),
                false => StreamEnd::Unwelcome {
                    version: handshake::version_text(response.headers()),
                    reason: refusals::text(reason),
                },
            });
        }
        vetted.map_err(StreamEnd::Excluded)?;
        let window = compression::agreed(response.headers(), self.shared.budget)?;
        events::reader_established(&self.shared.identity, self.id, kind);
        logged.is_established = true;
        let opened = Instant::now();
        let _open = Open::new(self, kind, response.headers());
        self.report(Verdict::NoObjection);
        if kind == Kind::Messages {
            self.report(Verdict::Linked);
        }
        let process = peer.process.incarnation.unwrap_or_default();
        // Dropping the set ends the reader.
        let mut reader = JoinSet::new();
        reader.spawn_on(
            self.clone().read(
                (kind, window),
                (process, is_rusd),
                response.into_body(),
                driver,
            ),
            &self.reading.runtime,
        );
        let Some(Ok(Err(end))) = reader.join_next().await else {
            return Err(StreamEnd::Stopping);
        };
        let silence = match end {
            StreamEnd::Silent => SILENCE_MAX,
            _ => Duration::ZERO,
        };
        if opened.elapsed() > SILENCE_MAX + silence {
            // It has held: this end is news.
            logged.failure.clear();
        }
        Err(end)
    }

    async fn dial_stream(
        &self,
        kind: Kind,
        url: &EtcdUrl,
    ) -> Result<(http::Response<hyper::body::Incoming>, Driver), DialError> {
        let (own, timeout) = (&self.shared.identity, self.shared.dial_timeout);
        let path = format!("/raft/stream/{}/{}", kind.name(), own.member);
        let mut headers = self.vetted.request_headers();
        compression::offer(&mut headers, self.shared.budget);
        (own.credential).introduce(self.id, &self.shared.published.load(), &mut headers);
        let request = dial::compose(headers, url, Method::GET, &path, Bytes::new())?;
        let (mut connection, mut driver) =
            dial::connect_stream(&own.connector, url, timeout, &self.reading.runtime).await?;
        let response = driver
            .until(self.response(&mut connection, request))
            .await?;
        Ok((response, driver))
    }

    /// Asks it something over a connection that is kept for the next question. One that has been idle for long may be
    /// closed already; then the question goes out again on a new one, so it has to be one that may be repeated.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), DialError> {
        let idle = self.idle().pop();
        if let Some(connection) = idle
            && let Ok(answer) = self
                .ask_on(connection, method.clone(), path, body.clone(), None)
                .await
        {
            return Ok(answer);
        }
        self.ask_once(method, path, body, None).await
    }

    /// As [`ask`](Self::ask), and sends it once at most, with the token of a client if it is for one.
    pub(crate) async fn ask_once(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        token: Option<http::HeaderValue>,
    ) -> Result<(StatusCode, Bytes), DialError> {
        let url = self.url().ok_or(DialError::NoAddress)?;
        let connection = dial::connect(
            &self.shared.identity.connector,
            &url,
            self.shared.dial_timeout,
        )
        .await;
        let connection = connection.inspect_err(|_| self.try_next_url())?;
        self.ask_on(connection, method, path, body, token).await
    }

    async fn ask_on(
        &self,
        mut connection: dial::Connection,
        method: Method,
        path: &str,
        body: Bytes,
        token: Option<http::HeaderValue>,
    ) -> Result<(StatusCode, Bytes), DialError> {
        let url = self.url().ok_or(DialError::NoAddress)?;
        let headers = self.vetted.request_headers();
        let mut request = dial::compose(headers, &url, method, path, body)?;
        request
            .headers_mut()
            .extend(token.map(|token| (http::header::AUTHORIZATION, token)));
        let timeout = self.shared.answer_timeout;
        let answer = tokio::time::timeout(timeout, connection.send_request(request)).await;
        let response = answer.map_err(|_| DialError::Timeout(timeout))??;
        let status = response.status();
        if path == dial::PROBE_PATH {
            // A process may join after its streams are established.
            let peer = self.vetted.own.hello(response.headers());
            let _next_probe_repeats_it = self.vetted.responded(Contact::Probed, &peer).await;
        }
        let body = dial::body(response, dial::response_bytes_max(path));
        let body = tokio::time::timeout(timeout, body).await;
        let body = body.map_err(|_| DialError::Timeout(timeout))??;
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
        Ok((status, body))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<dial::Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn response(
        &self,
        connection: &mut dial::Connection,
        request: http::Request<http_body_util::Full<Bytes>>,
    ) -> Result<http::Response<hyper::body::Incoming>, DialError> {
        // The peer may look up the names in this member's certificate before it responds.
        let timeout = self.shared.dial_timeout.max(SILENCE_MAX);
        let response = tokio::time::timeout(timeout, connection.send_request(request)).await;
        Ok(response.map_err(|_| DialError::Timeout(timeout))??)
    }
}
