//! Performs the HTTP requests to a bucket. A request may take any time while it makes progress.

use super::checksum::{self, Signer};
use super::{Access, Notice, answer};
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http::{Method, StatusCode, header};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A request fails after this long without progress.
const STALL: Duration = Duration::from_secs(30);
/// The kernel buffers up to this much of an upload, and shows no progress while it sends that.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
/// The slowest link that is given time to empty that buffer.
const BYTES_PER_S_MIN: u64 = 16 << 10;
/// The unit in which the progress of an upload is seen.
const CHUNK_BYTES: usize = 16 << 10;
/// No object that is read whole is larger.
const RESPONSE_BYTES_MAX: usize = 1 << 31;
/// A restore tries this often to reach an endpoint that has never answered.
const FIRST_ATTEMPTS: u64 = 10;
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// The `Date` of a slower response says too little, and so does an older one.
const DATE_DELAY_MAX: Duration = Duration::from_secs(2);

/// What the requests of one store have seen.
#[derive(Debug, Default)]
pub(super) struct Contact {
    pub notice: OnceLock<Notice>,
    pub signer: OnceLock<Box<dyn Signer>>,
    has_answered: AtomicBool,
    failures: AtomicU64,
    noticed: Mutex<Option<Instant>>,
    /// The last `Date` header, and when it came.
    date: Mutex<Option<(u64, Instant)>>,
}

impl Contact {
    /// The server's clock, within a second, if it has just answered.
    pub fn clock(&self) -> Option<u64> {
        let (time_ms, at) = (*self.date.lock().unwrap_or_else(PoisonError::into_inner))?;
        let age = Some(at.elapsed()).filter(|age| *age <= DATE_DELAY_MAX)?;
        // The header is cut to whole seconds.
        Some(time_ms + 500 + age.as_millis() as u64)
    }

    fn take_date(&self, response: &reqwest::Response) -> Option<()> {
        let date = response.headers().get(header::DATE)?.as_bytes();
        let time = jiff::fmt::rfc2822::DateTimeParser::new()
            .parse_timestamp(date)
            .ok()?;
        let time_ms = u64::try_from(time.as_millisecond()).ok()?;
        *self.date.lock().unwrap_or_else(PoisonError::into_inner) = Some((time_ms, Instant::now()));
        Some(())
    }

    fn tell_retry(&self, reason: &str) {
        let mut noticed = self.noticed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(notice) = self
            .notice
            .get()
            .filter(|_| noticed.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL))
        {
            *noticed = Some(Instant::now());
            notice(&format!(
                "a request to the store failed ({reason}); retrying for up to 5 minutes"
            ));
        }
    }
}

#[derive(Debug)]
pub(super) struct Transfer {
    pub client: reqwest::Client,
    pub contact: Arc<Contact>,
    pub access: Access,
}

/// An error that is not retried.
fn fatal(text: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, text.into())
}

/// Every request of the archive may be repeated: objects are written once, and with the same bytes.
fn failed(error: reqwest::Error) -> HttpError {
    let kind = match error.is_builder() || error.is_redirect() {
        true => HttpErrorKind::Unknown,
        false => HttpErrorKind::Request,
    };
    HttpError::new(kind, error.without_url())
}

fn stalled(limit: Duration) -> HttpError {
    let text = format!("no progress for {} s", limit.as_secs());
    HttpError::new_boxed(HttpErrorKind::Timeout, text.into())
}

#[async_trait::async_trait]
impl HttpService for Transfer {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let (is_listing, is_blob_listing) =
            (query.contains("list-type="), query.contains("comp=list"));
        // The metadata service answers a PUT with its token. S3 answers one with no body.
        let is_put =
            request.method() == Method::PUT && !request.uri().path().ends_with("/api/token");
        let request = match is_put {
            true => checksum::add(request, self.contact.signer.get().map(|it| &**it)).await?,
            false => request,
        };
        let (parts, body) = match self.exchange(request).await {
            Ok(response) => response,
            Err(error) => return Err(self.judge(error)),
        };
        let (status, is_page) = (parts.status, answer::is_web_page(&body));
        let is_retried = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        let is_final =
            status == StatusCode::OK || is_retried && !self.contact.has_answered.load(Relaxed);
        if is_page && is_final
            || is_put && status == StatusCode::OK && !body.trim_ascii().is_empty()
        {
            return Err(fatal(format!(
                "the answer ({status}) is a web page, not that of a store: check the endpoint, and any proxy before it"
            )));
        }
        let body = match status.is_success() {
            true if is_listing => answer::listing(&body).map_err(fatal)?.into(),
            true if is_blob_listing => answer::blob_listing(&body).map_err(fatal)?.into(),
            _ => body,
        };
        self.contact.has_answered.store(true, Relaxed);
        if is_retried && self.access == Access::Restore {
            self.contact.tell_retry(&status.to_string());
        }
        Ok(HttpResponse::from_parts(parts, body.into()))
    }
}

impl Transfer {
    /// A restore waits for a store that has worked. An endpoint that has never answered is probably wrong.
    fn judge(&self, error: HttpError) -> HttpError {
        if self.access == Access::Upload {
            return error;
        }
        let is_silent = error.kind() == HttpErrorKind::Timeout;
        if self.contact.has_answered.load(Relaxed) {
            self.contact.tell_retry(&error.to_string());
        } else if is_silent || self.contact.failures.fetch_add(1, Relaxed) >= FIRST_ATTEMPTS {
            return fatal(error);
        }
        error
    }

    async fn exchange(
        &self,
        request: HttpRequest,
    ) -> Result<(http::response::Parts, Bytes), HttpError> {
        let (began, mut response) = (Instant::now(), self.send(request).await?);
        if began.elapsed() <= DATE_DELAY_MAX && response.status().is_success() {
            self.contact.take_date(&response);
        }
        let mut body = BytesMut::new();
        while let Some(chunk) = timeout(STALL, response.chunk())
            .await
            .map_err(|_| stalled(STALL))?
            .map_err(failed)?
        {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(fatal("the answer is larger than 2 GiB"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((http::Response::from(response).into_parts().0, body.freeze()))
    }

    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, HttpError> {
        let (mut parts, body) = request.into_parts();
        let mut rest = body.collect().await?.to_bytes();
        let sent = Arc::new(AtomicU64::new(0));
        let body = if rest.len() <= CHUNK_BYTES {
            reqwest::Body::from(rest)
        } else {
            parts
                .headers
                .insert(header::CONTENT_LENGTH, rest.len().into());
            let sent = sent.clone();
            reqwest::Body::wrap_stream(stream::iter(std::iter::from_fn(move || {
                let chunk = rest.split_to(rest.len().min(CHUNK_BYTES));
                sent.fetch_add(chunk.len() as u64, Relaxed);
                (!chunk.is_empty()).then_some(Ok::<_, Infallible>(chunk))
            })))
        };
        let request = http::Request::from_parts(parts, body)
            .try_into()
            .map_err(failed)?;
        let mut response = std::pin::pin!(self.client.execute(request));
        let (mut seen, mut moved) = (0, Instant::now());
        loop {
            if let Ok(response) = timeout(Duration::from_secs(1), &mut response).await {
                return response.map_err(failed);
            }
            let limit = STALL + Duration::from_secs(seen.min(BUFFERED_BYTES_MAX) / BYTES_PER_S_MIN);
            match sent.load(Relaxed) {
                now if now > seen => (seen, moved) = (now, Instant::now()),
                _ if moved.elapsed() >= limit => return Err(stalled(limit)),
                _ => {}
            }
        }
    }
}
