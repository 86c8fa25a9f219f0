//! The connection to the cluster. It uses one endpoint at a time, and moves to the next one when that fails.

use super::calls::Call;
use super::codec::Marshalled;
use crate::cli::Settings;
use crate::client::{Client, Connection, cause, in_doubt, may_be_applied};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use prost::Message;
use rusd_console::progress;
use rusd_json::errors::{internal, refusal};
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{WatchProgressRequest, WatchRequest, WatchResponse};
use rusd_proto::{Code, EtcdError};
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Mutex, oneshot, watch};
use tonic::Status;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;

const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// A member refuses a request with these errors before it has any effect, and a new login cures them.
const STALE_LOGIN: [&str; 3] = [
    "invalid auth token",
    "user name is empty",
    "revision of auth store is old",
];

/// The page recognizes this text.
const LOCKED_OUT: &str = "the cluster rejects the password of --user, so it was changed or the user was deleted: \
    stop rusdctl console, and start it again with the current password";

/// The first response of a call, and the further ones of a stream.
pub type Responses = (Bytes, BoxStream<'static, Result<Bytes, EtcdError>>);

/// Why a call has failed.
pub struct Failure {
    pub error: EtcdError,
    /// False if the call is known to have had no effect.
    pub may_be_applied: bool,
}

impl From<EtcdError> for Failure {
    fn from(error: EtcdError) -> Self {
        Self {
            error,
            may_be_applied: true,
        }
    }
}

impl Failure {
    fn without_effect(error: EtcdError) -> Self {
        Self {
            error,
            may_be_applied: false,
        }
    }
}

pub struct Link {
    pub connection: Connection,
    /// The streams of a link end when it is dropped. Otherwise they would wait for ever on a member that hangs.
    alive: watch::Sender<()>,
    /// Set by a watch that has ended because the member fell silent.
    is_silent: Arc<AtomicBool>,
}

pub struct Upstream {
    /// Without the user, so that `doctor` does not log in for each diagnosis.
    pub settings: Settings,
    pub user: Option<(String, String)>,
    /// It has the token of `user`.
    client: RefCell<Client>,
    /// Held during a login, so that a wrong password is sent only once.
    login: Mutex<()>,
    /// Set once the password was rejected. Each further call would fail, and each login would cost a member a hash.
    is_locked_out: Cell<bool>,
    link: Mutex<Option<Rc<Link>>>,
    /// The index of the endpoint to connect to next.
    next: Cell<usize>,
}

impl Upstream {
    /// Connects and logs in, so that wrong flags are reported at the start.
    pub async fn connect(mut settings: Settings) -> crate::Result<Self> {
        let (client, connection) = Client::open(&settings, Client::ping).await?;
        let mut upstream = Self {
            client: RefCell::new(client),
            user: settings.user.take(),
            settings,
            login: Mutex::default(),
            is_locked_out: Cell::new(false),
            link: Mutex::default(),
            next: Cell::new(0),
        };
        upstream.link = Mutex::new(Some(upstream.link_to(connection)));
        Ok(upstream)
    }

    fn link_to(&self, connection: Connection) -> Rc<Link> {
        let at = self
            .settings
            .endpoints
            .iter()
            .position(|url| *url == connection.url);
        self.next.set(at.map_or(0, |at| at + 1));
        let alive = watch::Sender::new(());
        Rc::new(Link {
            connection,
            alive,
            is_silent: Arc::default(),
        })
    }

    /// A client with the page's token if it has one, and otherwise with the operator's.
    pub fn client(&self, token: Option<&AsciiMetadataValue>) -> Client {
        let client = self.client.borrow().clone();
        match token {
            Some(token) => client.with_token(Some(token.clone())),
            None => client,
        }
    }

    pub async fn log_in(&self, link: &Link) -> crate::Result<()> {
        let Some((name, password)) = &self.user else {
            return Ok(());
        };
        let _alone = self.login.lock().await;
        if self.is_locked_out.get() {
            return Err(LOCKED_OUT.into());
        }
        let mut client = self.client(None).with_token(None);
        if let Err(error) = client.log_in(&link.connection, name, password).await {
            if error.contains("authentication failed") {
                self.is_locked_out.set(true);
                eprintln!("Error: {LOCKED_OUT}");
            }
            return Err(error);
        }
        self.client.replace(client);
        Ok(())
    }

    fn refuse_if_locked_out(&self) -> Result<(), Failure> {
        match self.is_locked_out.get() {
            true => Err(Failure::without_effect(refusal(
                Code::FailedPrecondition,
                LOCKED_OUT,
            ))),
            false => Ok(()),
        }
    }

    /// The current link, or one to the next endpoint that responds.
    pub async fn link(&self) -> Result<Rc<Link>, EtcdError> {
        let mut current = self.link.lock().await;
        current.take_if(|it| it.is_silent.load(Ordering::Relaxed));
        if let Some(link) = &*current {
            return Ok(link.clone());
        }
        let (client, mut endpoints) = (self.client(None), self.settings.endpoints.clone());
        endpoints.rotate_left(self.next.get());
        let found = client.first_usable(&endpoints, None, Client::ping).await;
        let (_, connection) = found.map_err(|error| refusal(Code::Unavailable, error))?;
        Ok(current.insert(self.link_to(connection)).clone())
    }

    async fn retire(&self, link: &Rc<Link>) {
        let mut current = self.link.lock().await;
        current.take_if(|current| Rc::ptr_eq(current, link));
    }

    /// Makes a call, and tries each endpoint. A write is not sent again if it may have been applied.
    pub async fn call(
        &self,
        call: &Call,
        request: Bytes,
        token: Option<&AsciiMetadataValue>,
    ) -> Result<Responses, Failure> {
        self.refuse_if_locked_out()?;
        let is_read = (call.is_read)(&request);
        // One more than the endpoints, because the first attempt may find a connection that was closed long ago.
        let mut retries = self.settings.endpoints.len();
        let mut may_log_in = token.is_none() && self.user.is_some();
        loop {
            let link = self.link().await.map_err(Failure::without_effect)?;
            let failure = match self.attempt(&link, call, request.clone(), token).await {
                Ok(responses) => return Ok(responses),
                Err(failure) => failure,
            };
            let message = failure.error.to_string();
            if may_log_in && is_stale_login(&message) {
                may_log_in = false;
                let login = self.log_in(&link).await;
                self.refuse_if_locked_out()?;
                login.map_err(|error| {
                    Failure::without_effect(refusal(
                        Code::Unavailable,
                        format_args!("cannot log in with --user: {error}"),
                    ))
                })?;
                continue;
            }
            if failure.error.code() != Code::Unavailable
                && !message.contains("not supported for learner")
            {
                return Err(failure);
            }
            self.retire(&link).await;
            if !is_read && failure.may_be_applied {
                let message = in_doubt(message) + ": check before you repeat it";
                return Err(refusal(Code::Unavailable, message).into());
            }
            retries = retries.checked_sub(1).ok_or(failure)?;
        }
    }

    /// Waits for a response, until `--command-timeout` or until the member falls silent.
    async fn in_time<T>(
        &self,
        link: &Link,
        token: Option<&AsciiMetadataValue>,
        response: impl Future<Output = T>,
    ) -> Result<T, EtcdError> {
        let (client, to) = (self.client(token), &link.connection);
        let (url, limit) = (&to.url, self.settings.command_timeout);
        let response = tokio::time::timeout(limit, response);
        match client
            .unless_silent(to, self.settings.endpoints.len() > 1, response)
            .await
        {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(_elapsed)) => {}
            Err(reason) => return Err(refusal(Code::Unavailable, format_args!("{url}: {reason}"))),
        }
        // A slow call on a healthy member is no reason to fail over, which would end all watches.
        let read = client.members(to, true);
        let code = match tokio::time::timeout(self.settings.dial_timeout, read).await {
            Ok(Ok(_)) => Code::DeadlineExceeded,
            _ => Code::Unavailable,
        };
        let message = format!("no response from {url} within {limit:?} (--command-timeout)");
        Err(refusal(code, message))
    }

    async fn attempt(
        &self,
        link: &Link,
        call: &Call,
        request: Bytes,
        token: Option<&AsciiMetadataValue>,
    ) -> Result<Responses, Failure> {
        let is_watch = call.method.is_server_streaming();
        // The member keeps a watch for as long as its requests continue.
        let (reading, dropped) = oneshot::channel::<()>();
        let later = progress_requests(call.wants_progress).take_until(dropped);
        let request = stream::iter([request]).chain(later);
        let mut request = match call.method.name() {
            // etcd refuses a login that carries an expired token.
            "Authenticate" => tonic::Request::new(request),
            _ => self.client(token).request(request),
        };
        if is_watch {
            // A member without a leader then ends the watch, instead of falling silent.
            let yes = AsciiMetadataValue::from_static("true");
            request.metadata_mut().insert("hasleader", yes);
        }
        let path: http::uri::PathAndQuery = call.grpc_path().parse().map_err(internal)?;
        let mut grpc = Grpc::new(link.connection.channel.clone())
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let first = async {
            let ready = grpc.ready().await;
            ready.map_err(|error| Status::from_error(error.into()))?;
            // On the wire, a unary call is a stream with one response.
            let mut rest = grpc
                .streaming(request, path, Marshalled)
                .await?
                .into_inner();
            let first = rest.message().await?;
            if !is_watch {
                rest.trailers().await?;
            }
            Ok::<_, Status>((first, rest))
        };
        let first = self.in_time(link, token, first).await?;
        let url = &link.connection.url;
        let (first, rest) = first.map_err(|status| Failure {
            may_be_applied: may_be_applied(&status),
            error: error_of(status),
        })?;
        let first = first.ok_or_else(|| internal(format_args!("{url} has sent no response")))?;
        if !is_watch {
            return Ok((first, stream::empty().boxed()));
        }
        // A watch reports a bad token in its first response.
        let reason = WatchResponse::decode(first.clone())
            .map_err(internal)?
            .cancel_reason;
        if token.is_none() && self.user.is_some() && is_stale_login(&reason) {
            return Err(refusal(Code::Unauthenticated, reason).into());
        }
        let (mut alive, to) = (link.alive.subscribe(), link.connection.clone());
        let (client, has_others) = (self.client(None), self.settings.endpoints.len() > 1);
        let is_silent = link.is_silent.clone();
        let rest = rest.take_until(async move {
            let _reading = reading;
            let ended = client.unless_silent(&to, has_others, alive.changed()).await;
            is_silent.fetch_or(ended.is_err(), Ordering::Relaxed);
        });
        Ok((first, rest.map(|it| it.map_err(error_of)).boxed()))
    }
}

/// Endless if they are wanted, and otherwise empty.
fn progress_requests(is_wanted: bool) -> BoxStream<'static, Bytes> {
    if !is_wanted {
        return stream::empty().boxed();
    }
    let request = WatchRequest {
        request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
    };
    let requests = stream::repeat(Bytes::from(request.encode_to_vec()));
    let paced = requests.then(|request| async {
        tokio::time::sleep(progress::INTERVAL).await;
        request
    });
    paced.boxed()
}

pub fn is_stale_login(error: &str) -> bool {
    STALE_LOGIN.iter().any(|it| error.contains(it))
}

/// A status with a source is an error of the transport, not of the member.
fn error_of(status: Status) -> EtcdError {
    use Code::*;
    #[rustfmt::skip]
    const CODES: [Code; 13] = [
        Canceled, Unknown, InvalidArgument, DeadlineExceeded, NotFound, PermissionDenied, ResourceExhausted,
        FailedPrecondition, OutOfRange, Unimplemented, Internal, Unavailable, Unauthenticated,
    ];
    if let Some(source) = status.source() {
        return refusal(Unavailable, cause(source));
    }
    let code = CODES
        .into_iter()
        .find(|it| *it as i32 == status.code() as i32);
    refusal(code.unwrap_or(Unknown), status.message())
}
