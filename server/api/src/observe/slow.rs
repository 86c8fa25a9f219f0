//! A unary call under way, and the log lines of what took too long (G-12): what was asked, by whom, and how much it
//! came to; never the values.

use crate::call::Encoded;
use crate::observe::denials;
use crate::observe::metrics::RpcCounters;
use crate::observe::observed::revision_of;
use crate::observe::steps::{Steps, Traced};
use crate::observe::throttle::Throttle;
use crate::rpcs::Rpc;
use crate::services::list::List;
use crate::{Api, Caller};
use prost::Message;
use rusd_messages::operations;
use rusd_process::audit::{self, KeyUse};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::loggable::Loggable;
use rusd_proto::{Code, EtcdError};
use std::any::Any;
use std::fmt::Display;
use std::num::NonZero;
use std::time::{Duration, Instant};
use tracing::warn;

/// What was asked. It may be kept for as long as the call takes.
pub trait Asked: Sync {
    /// The request as logs show it.
    fn content(&self) -> String;
    /// The size of the request.
    fn size_bytes(&self) -> usize;
    /// The keys that it names, for the audit log.
    fn keys(&self) -> Vec<KeyUse>;
    /// How many keys it brings.
    fn count(&self) -> u64 {
        0
    }
}

impl<M: Loggable + Message + 'static> Asked for M {
    fn keys(&self) -> Vec<KeyUse> {
        audit::keys_of(self)
    }

    fn content(&self) -> String {
        self.loggable()
    }

    fn size_bytes(&self) -> usize {
        self.encoded_len()
    }
}

/// A request that is described before it is carried out: kept, it would keep its values in memory.
#[derive(Debug)]
pub(crate) struct Described {
    content: String,
    size_bytes: usize,
    count: u64,
    keys: Vec<KeyUse>,
}

impl Described {
    /// A request that may hold a password, of which even the length is not told.
    pub(crate) fn without_size(request: &(impl Loggable + Message + 'static)) -> Self {
        Self {
            size_bytes: 0,
            ..Self::new(request, 0)
        }
    }

    /// A request with so many keys and values.
    pub fn new(request: &(impl Loggable + Message + 'static), count: usize) -> Self {
        Self {
            content: request.loggable(),
            size_bytes: request.encoded_len(),
            count: count as u64,
            keys: audit::log().map_or_else(Vec::new, |_| audit::keys_of(request)),
        }
    }
}

impl Asked for Described {
    fn keys(&self) -> Vec<KeyUse> {
        self.keys.clone()
    }

    fn content(&self) -> String {
        self.content.clone()
    }

    fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    fn count(&self) -> u64 {
        self.count
    }
}

/// Slow calls that are logged in one second. In a flood all calls are slow, and logging each would slow them further.
static WARNINGS: Throttle = Throttle::new(100);

/// The error in the log line of a call that was dropped.
pub(crate) const GAVE_UP: &str = "the caller gave up";

/// A unary call under way. When it ends it is counted, and logged if it was slow; also when the client gave up.
/// gRPC servers in Go count what they try to send, so an error counts as a message.
pub(crate) struct Call<'a> {
    api: &'a Api,
    rpc: Rpc,
    counters: &'static RpcCounters,
    caller: &'a Caller,
    asked: &'a dyn Asked,
    steps: Option<&'a Steps>,
    started: Instant,
    /// `--warning-unary-request-duration`.
    slow_after: Duration,
    ended: bool,
}

impl<'a> Call<'a> {
    pub(crate) fn start(
        api: &'a Api,
        rpc: Rpc,
        caller: &'a Caller,
        asked: &'a dyn Asked,
        steps: Option<&'a Steps>,
    ) -> Self {
        let counters = RpcCounters::of(rpc);
        counters.start(&caller.api_version);
        Self {
            api,
            rpc,
            counters,
            caller,
            asked,
            steps,
            started: Instant::now(),
            slow_after: api.context().limits.tunable.load().warning_unary_request,
            ended: false,
        }
    }

    /// The call was answered.
    pub(crate) fn end(&mut self, answer: Result<&dyn Encoded, &EtcdError>) {
        self.ended = true;
        self.count(answer.map_or_else(EtcdError::code, |_| Code::Ok));
        let took = self.count_usage(answer.map(Some));
        if matches!(answer, Err(EtcdError::PermissionDenied))
            && self.steps.is_some_and(Steps::is_write)
        {
            denials::log(self.api, self.rpc, self.caller, self.asked);
        }
        if took > self.api.context.limits.warning_apply {
            match answer {
                // The records of a list have yet to be read. Its job logs the trace.
                Ok(response) if (response as &dyn Any).is::<List>() => {}
                Ok(response) => self.trace(took, revision_of(response), None),
                Err(error) => self.trace(took, None, Some(&error.to_string())),
            }
        }
        match answer {
            _ if !self.is_told(took) => {}
            Ok(response) => self.tell(took, count(response), response.encoded_bytes(), None),
            Err(error) => self.tell(took, 0, 0, Some(&error.to_string())),
        }
    }

    fn trace(&self, took: Duration, revision: Option<i64>, error: Option<&str>) {
        if let Some(steps) = self.steps {
            let traced = Traced {
                caller: self.caller,
                asked: self.asked,
                revision,
                error,
            };
            steps.log(self.started, took, &traced);
        }
    }

    /// Returns how long the call took.
    fn count_usage(&self, answer: Result<Option<&dyn Encoded>, &EtcdError>) -> Duration {
        let now = Instant::now();
        let took = now - self.started;
        self.api
            .count_call(self.caller, (now, took), self.asked, answer);
        took
    }

    /// With the level debug every call is.
    fn is_told(&self, took: Duration) -> bool {
        took > self.slow_after || tracing::enabled!(tracing::Level::DEBUG)
    }

    fn count(&self, code: Code) {
        self.counters.message_sent();
        self.counters.handled(code, self.started);
    }

    fn tell(&self, took: Duration, count: i64, size_bytes: usize, error: Option<&str>) {
        macro_rules! tell {
            ($level:ident, $omitted:expr) => {
                tracing::$level!(
                    "time spent" = ?took,
                    "expected duration" = ?self.slow_after,
                    remote = %self.caller.peer.address,
                    "response type" = self.rpc.path(),
                    "request count" = self.asked.count(),
                    "request size" = self.asked.size_bytes(),
                    "response count" = count,
                    "response size" = size_bytes,
                    "request content" = self.asked.content(),
                    error,
                    omitted = $omitted,
                    "request stats"
                )
            };
        }
        match (took > self.slow_after).then(|| WARNINGS.take()).flatten() {
            Some(omitted) => tell!(warn, NonZero::new(omitted)),
            None => tell!(debug, None::<u64>),
        }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        self.count(Code::Canceled);
        let took = self.count_usage(Ok(None));
        if took > self.api.context.limits.warning_apply {
            self.trace(took, None, Some(GAVE_UP));
        }
        if self.is_told(took) {
            self.tell(took, 0, 0, Some(GAVE_UP));
        }
    }
}

/// How many keys a response speaks of, as etcd counts them.
fn count(response: &dyn Any) -> i64 {
    if let Some(range) = response.downcast_ref::<pb::RangeResponse>() {
        range.count
    } else if let Some(list) = response.downcast_ref::<List>() {
        list.listing.fields.count
    } else if let Some(deleted) = response.downcast_ref::<pb::DeleteRangeResponse>() {
        deleted.deleted
    } else {
        0
    }
}

/// Counts and logs a range that takes longer than `--warning-apply-duration`. That includes a range that is dropped
/// because its client gave up or its deadline passed.
pub(crate) struct SlowRange<'a> {
    /// None once the range has been answered.
    request: Option<&'a pb::RangeRequest>,
    slow_after: &'a Duration,
    started: Instant,
}

impl<'a> SlowRange<'a> {
    pub(crate) fn start(slow_after: &'a Duration, request: &'a pb::RangeRequest) -> Self {
        Self::since(Instant::now(), slow_after, request)
    }

    pub(crate) fn since(
        started: Instant,
        slow_after: &'a Duration,
        request: &'a pb::RangeRequest,
    ) -> Self {
        Self {
            request: Some(request),
            slow_after,
            started,
        }
    }

    /// Logs nothing, because another value times the rest of the range.
    pub(crate) fn hand_over(&mut self) {
        self.request = None;
    }

    /// How long the range has taken so far, if that is too long. None while it waits for the client.
    pub(crate) fn time_if_slow(&self) -> Option<Duration> {
        self.request.and(over(*self.slow_after, self.started))
    }

    /// Waits for the client. That time does not count, also if the client gives up meanwhile.
    pub(crate) async fn except<T>(&mut self, wait: impl Future<Output = T>) -> T {
        let (request, since) = (self.request.take(), Instant::now());
        let result = wait.await;
        self.request = request;
        self.started += since.elapsed();
        result
    }

    pub(crate) fn end(&mut self, answer: Result<&pb::RangeResponse, &impl Display>) {
        self.end_with(|| answer.map(|response| (response.kvs.len(), response.encoded_len())));
    }

    /// `answer` gives the number of records and the size of the response.
    pub(crate) fn end_with<'e, E: Display + 'e>(
        &mut self,
        answer: impl FnOnce() -> Result<(usize, usize), &'e E>,
    ) {
        if let Some(request) = self.request.take()
            && let Some(took) = over(*self.slow_after, self.started)
        {
            let response = answer().map(|(count, size_bytes)| {
                format!("range_response_count:{count} size:{size_bytes}")
            });
            warn_read(
                (took, *self.slow_after),
                "read-only range ",
                request,
                response,
            );
        }
    }
}

impl Drop for SlowRange<'_> {
    fn drop(&mut self) {
        if self.request.is_some() {
            self.end(Err(&GAVE_UP));
        }
    }
}

/// Logs a transaction that only reads and took longer than `--warning-apply-duration`.
pub(crate) fn warn_if_slow_txn(
    slow_after: Duration,
    started: Instant,
    request: &pb::TxnRequest,
    answer: &Result<pb::TxnResponse, EtcdError>,
) {
    if let Some(took) = over(slow_after, started) {
        let response = answer.as_ref().map(|response| {
            let (count, size_bytes) = (response.responses.len(), response.encoded_len());
            format!("response_count:{count} size:{size_bytes}")
        });
        warn_read((took, slow_after), "read-only txn ", request, response);
    }
}

fn warn_read(
    (took, expected): (Duration, Duration),
    prefix: &str,
    request: &impl Loggable,
    response: Result<String, &impl Display>,
) {
    operations::count_slow_apply();
    let Some(omitted) = WARNINGS.take() else {
        return;
    };
    warn!(
        took = ?took,
        "expected-duration" = ?expected,
        prefix,
        request = request.loggable(),
        response = response.as_deref().unwrap_or_default(),
        error = response.as_ref().err().map(ToString::to_string),
        omitted = NonZero::new(omitted),
        "apply request took too long"
    );
}

/// How long it took, if that was too long.
fn over(slow_after: Duration, started: Instant) -> Option<Duration> {
    Some(started.elapsed()).filter(|took| *took > slow_after)
}
