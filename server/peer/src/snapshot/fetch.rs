//! The state of another member is fetched, page by page, and staged in a fresh engine.

use super::{LINEAGE_PATH, PAGE_PATH, PAGE_TIMEOUT, Wanted};
use crate::dial::{self, Connection, DialError};
use crate::handshake::Identity;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use prost::Message;
use rusd_etcd_files::BackupError;
use rusd_messages::lineage::Lineage;
use rusd_messages::snapshot::{Failure, FailureKind, Outcome};
use rusd_messages::{Index, MemberId};
use rusd_net::tls::Connector;
use rusd_settings::EtcdUrl;
use rusd_state::StateMachine;
use rusd_state::snapshot::{FilePage, Page, Staging, StagingError};
use rusd_storage::MvccOptions;
use rusd_storage::engine::{Engine, EngineError, check_room};
use rusd_storage::mvcc::IndexBuild;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::task::spawn_blocking;
use tracing::info;

/// The largest page: what is sent at a time, and the largest record that members pass on.
const BODY_BYTES_MAX: usize = 80 << 20;
/// How often a long transfer says how far it is.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a member goes on with the state that it has.
#[derive(Debug, Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("the peer responded with {status}: {body}")]
    Refused { status: StatusCode, body: String },
    #[error("received a damaged snapshot page")]
    Damaged,
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Staging(#[from] StagingError),
    #[error("the request does not begin with a Raft snapshot message")]
    NoSnapshot,
    #[error("the snapshot is truncated: {0}")]
    CutShort(String),
    #[error("the etcd database in the snapshot is unusable: {0}")]
    Image(#[from] BackupError),
    #[error("the snapshot was rejected: {0}")]
    Unfit(String),
    #[error("{0}")]
    ClientPort(String),
    #[error("the snapshot is temporarily unavailable")]
    Busy,
    #[error("this member is stopping")]
    Stopping,
    #[error("the steps of the transfer are out of order, which is a bug")]
    OutOfOrder,
}

impl FetchError {
    pub(super) fn kind(&self) -> FailureKind {
        match self {
            Self::Engine(EngineError::Full { .. }) => FailureKind::NoSpace,
            Self::Refused { status, .. } => match *status {
                StatusCode::INSUFFICIENT_STORAGE => FailureKind::NoSpace,
                StatusCode::NOT_FOUND => FailureKind::NoPages,
                StatusCode::GONE => FailureKind::Removed,
                _ if status.is_client_error() => FailureKind::Rejected,
                _ => FailureKind::Other,
            },
            _ => FailureKind::Other,
        }
    }
}

impl From<FetchError> for Failure {
    fn from(error: FetchError) -> Self {
        let (kind, reason) = (error.kind(), error.to_string());
        Self { kind, reason }
    }
}

/// The data that an earlier step has left for this one.
pub(super) fn present<T>(data: Option<T>) -> Result<T, FetchError> {
    data.ok_or(FetchError::OutOfOrder)
}

/// Runs what waits for the disk on a thread that may.
pub(super) async fn blocking<T: Send + 'static, E: Into<FetchError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, FetchError> {
    let done = spawn_blocking(work).await;
    done.map_err(|_| FetchError::Stopping)?.map_err(Into::into)
}

/// Decodes a page as it is sent.
fn read_page<P: Message + Default>(body: &Bytes) -> Result<P, FetchError> {
    let (crc, page) = body.split_first_chunk().ok_or(FetchError::Damaged)?;
    let is_whole = crc32c::crc32c(page) == u32::from_be_bytes(*crc);
    let page = is_whole.then(|| P::decode(body.slice_ref(page)).ok());
    page.flatten().ok_or(FetchError::Damaged)
}

/// The first page of a snapshot, in the form that its sender has chosen.
pub(super) enum First {
    Records(Page),
    File(FilePage),
}

/// Logs now and then how far a transfer is.
pub(super) struct Reporter(Instant);

impl Reporter {
    pub(super) fn begin(source: &Source, index: u64, total_bytes: u64, form: &str) -> Self {
        info!(from = %source.url, index, total_bytes, form, "receiving a snapshot");
        Self(Instant::now())
    }

    pub(super) fn received(&mut self, index: u64, bytes: u64) {
        if self.0.elapsed() >= REPORT_INTERVAL {
            self.0 = Instant::now();
            info!(index, bytes, "still receiving the snapshot");
        }
    }
}

/// A member that is asked for its state.
pub(super) struct Source {
    from: MemberId,
    url: EtcdUrl,
    headers: HeaderMap,
    connector: Connector,
    connection: Option<Connection>,
    /// Why the last request failed.
    error: String,
}

impl Source {
    /// The member `from` at a URL, as this one asks it.
    pub(super) fn new(url: EtcdUrl, identity: &Identity, from: MemberId) -> Self {
        Self {
            from,
            url,
            headers: identity.of_request(from),
            connector: identity.connector.clone(),
            connection: None,
            error: String::new(),
        }
    }

    /// The first page of a state that has applied the log through `least`, or further.
    pub(super) async fn begin(&mut self, least: Index) -> Result<Page, FetchError> {
        let wanted = Wanted {
            index: least.0,
            ..Wanted::default()
        };
        self.ask(&wanted).await
    }

    /// As [`begin`](Self::begin), but the source may answer with its engine's file, if that has this format.
    pub(super) async fn begin_any(
        &mut self,
        least: Index,
        format: &str,
    ) -> Result<First, FetchError> {
        let wanted = Wanted {
            index: least.0,
            file_format: format.to_owned(),
            ..Wanted::default()
        };
        let body = self.body(&wanted).await?;
        match read_page::<FilePage>(&body)? {
            page if page.data.is_empty() => read_page(&body).map(First::Records),
            page => Ok(First::File(page)),
        }
    }

    pub(super) async fn ask<P: Message + Default>(
        &mut self,
        wanted: &Wanted,
    ) -> Result<P, FetchError> {
        let page = self.body(wanted).await.and_then(|body| read_page(&body));
        page.inspect_err(|error| self.error = error.to_string())
    }

    /// Repeats a request that has failed.
    pub(super) async fn ask_again<P: Message + Default>(
        &mut self,
        wanted: &Wanted,
    ) -> Result<P, FetchError> {
        info!(from = %self.url, error = %self.error, "retrying a snapshot page request");
        self.ask(wanted).await
    }

    async fn body(&mut self, wanted: &Wanted) -> Result<Bytes, FetchError> {
        self.request(Method::POST, PAGE_PATH, wanted.encode_to_vec().into())
            .await
    }

    /// The source's lineage. It covers a state that was pinned before.
    pub(super) async fn lineage(&mut self) -> Result<Lineage, FetchError> {
        read_page(
            &self
                .request(Method::GET, LINEAGE_PATH, Bytes::new())
                .await?,
        )
    }

    async fn request(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, FetchError> {
        let answer = tokio::time::timeout(PAGE_TIMEOUT, self.exchange(method, path, body)).await;
        match answer.map_err(|_| DialError::Timeout(PAGE_TIMEOUT))?? {
            (StatusCode::OK, body) => {
                crate::metrics::received(self.from, body.len());
                Ok(body)
            }
            (status, body) => Err(FetchError::Refused {
                status,
                body: dial::reason(&body),
            }),
        }
    }

    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), DialError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => dial::connect(&self.connector, &self.url, PAGE_TIMEOUT).await?,
        };
        let request = dial::compose(self.headers.clone(), &self.url, method, path, body)?;
        connection.ready().await?;
        let response = connection.send_request(request).await?;
        let answer = (
            response.status(),
            dial::body(response, BODY_BYTES_MAX).await?,
        );
        self.connection = Some(connection);
        Ok(answer)
    }
}

/// The pages of one snapshot, on their way from a source into a staging engine.
pub(super) struct Pages {
    source: Source,
    staging: Option<Staging>,
    dir: PathBuf,
    /// The page that is fetched and not yet staged.
    page: Option<Page>,
    /// The request for the page after it.
    wanted: Wanted,
    bytes: u64,
    reporter: Reporter,
}

impl Pages {
    /// Prepares to fill an empty engine in `dir` with the snapshot that begins with `first`.
    pub(super) fn new(
        source: Source,
        first: &Page,
        engine: Arc<dyn Engine>,
        dir: &Path,
    ) -> Result<Self, FetchError> {
        let (index, total_bytes) = (first.index, first.total_bytes);
        let reporter = Reporter::begin(&source, index, total_bytes, "records");
        // A full disk would end this member, which serves what it has until then.
        check_room(dir, total_bytes)?;
        Ok(Self {
            source,
            staging: Some(Staging::new(engine)),
            dir: dir.to_owned(),
            page: None,
            wanted: Wanted {
                index,
                ..Wanted::default()
            },
            bytes: 0,
            reporter,
        })
    }

    /// Keeps a fetched page for the next step.
    pub(super) fn keep(&mut self, page: Page) -> Outcome {
        let is_last = page.next.is_none();
        self.wanted.cursor = page.next.clone();
        let parts = page.keys.iter().chain(&page.values);
        self.bytes += parts.map(|part| part.len() as u64).sum::<u64>();
        self.reporter.received(self.wanted.index, self.bytes);
        self.page = Some(page);
        Outcome::Fetched { is_last }
    }

    fn fetched(&mut self, response: Result<Page, FetchError>) -> Outcome {
        match response {
            Ok(page) => self.keep(page),
            Err(error) => Outcome::FetchFailed(error.into()),
        }
    }

    /// The blocking work of staging the kept page.
    fn write(
        &mut self,
    ) -> Result<impl FnOnce() -> Result<Staging, StagingError> + use<>, FetchError> {
        check_room(&self.dir, 0)?;
        let (mut staging, page) = present(self.staging.take().zip(self.page.take()))?;
        Ok(move || staging.take(page).map(|()| staging))
    }

    pub(super) async fn stage_and_fetch(&mut self) -> Result<Outcome, FetchError> {
        let write = blocking(self.write()?);
        let (written, response) = tokio::join!(write, self.source.ask(&self.wanted));
        self.staging = Some(written?);
        Ok(self.fetched(response))
    }

    pub(super) async fn refetch(&mut self) -> Outcome {
        let response = self.source.ask_again(&self.wanted).await;
        self.fetched(response)
    }

    /// Stages the last page and verifies the whole state.
    pub(super) async fn finish(
        mut self,
        has_room: impl Fn(IndexBuild) -> bool + Send + 'static,
    ) -> Result<StateMachine, FetchError> {
        let write = self.write()?;
        blocking(move || write()?.finish_within(MvccOptions::default(), &has_room)).await
    }
}
