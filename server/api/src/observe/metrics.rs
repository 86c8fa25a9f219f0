//! The counters of calls that etcd's dashboard and alerts read. They are named after gRPC, and count every transport.

use crate::caller::ApiVersion;
use crate::rpcs::{CallType, Rpc, Service};
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec};
use rusd_messages::metrics::{counter, counters, registered};
use rusd_proto::{Code, EtcdError};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Instant;

/// gRPC's names of its codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

static PROMOTED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_server_learner_promote_successes",
        "Learners that were given a vote.",
    )
});

static PROMOTION_FAILURES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "etcd_server_learner_promote_failures",
        "Promotions of learners that failed while this member led.",
        &["Reason"],
    )
});

/// Counts the outcome of a promotion. The reason is the text of etcd's internal error, which its clients may not see.
pub(crate) fn promotion(outcome: &Result<(), EtcdError>) {
    let reason = match outcome {
        Ok(()) => return PROMOTED.inc(),
        // The leader gets the request next, and counts it.
        Err(EtcdError::NotLeader) => return,
        Err(EtcdError::MemberNotFound) => "membership: ID not found".to_owned(),
        Err(EtcdError::MemberNotLearner) => {
            "membership: can only promote a learner member".to_owned()
        }
        Err(error) => error.to_string(),
    };
    PROMOTION_FAILURES.with_label_values(&[&reason]).inc();
}

static LEASE_READS: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_server_lease_reads_total",
        "Linearizable reads confirmed by the leader's read lease, without a ReadIndex round.",
    )
});

/// A linearizable read needed no ReadIndex round.
pub(crate) fn read_by_lease() {
    LEASE_READS.inc();
}

const RPC_LABELS: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];

static STARTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_started_total",
        "Calls started on the server.",
        &RPC_LABELS,
    )
});
static RECEIVED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_msg_received_total",
        "Messages received from clients.",
        &RPC_LABELS,
    )
});
static SENT: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_msg_sent_total",
        "Messages sent to clients.",
        &RPC_LABELS,
    )
});
static HANDLED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "grpc_server_handled_total",
        "Calls completed on the server, successful or not.",
        &["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
    )
});
static CLIENT_REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "etcd_server_client_requests_total",
        "Client requests by kind of call and API version of the client.",
        &["type", "client_api_version"],
    )
});
static HANDLING_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let options = HistogramOpts::new(
        "grpc_server_handling_seconds",
        "Time until the server has answered a call.",
    );
    registered(HistogramVec::new(options, &RPC_LABELS))
});

static EXTENSIVE: AtomicBool = AtomicBool::new(false);

/// The counters of one call, looked up once.
#[derive(Debug)]
pub(crate) struct RpcCounters {
    kind: CallType,
    labels: [&'static str; 3],
    started: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    /// By code: all of them at zero, or the first failure of a kind would be no increase that a rule can see.
    handled: [IntCounter; CODES.len()],
}

static ALL: [OnceLock<RpcCounters>; Rpc::COUNT] = [const { OnceLock::new() }; Rpc::COUNT];

/// Registers every counter of gRPC at zero, as scrapers expect; `extensive` adds the duration histogram.
pub fn init(extensive: bool) {
    EXTENSIVE.store(extensive, Ordering::Relaxed);
    for rpc in Rpc::ALL {
        // In etcd, those of the recipes appear with their first call. So do rusd's own.
        if !matches!(rpc.service(), Service::Lock | Service::Election) && !rpc.is_own() {
            RpcCounters::of(rpc);
        }
    }
    LazyLock::force(&PROMOTED);
    LazyLock::force(&LEASE_READS);
    crate::observe::durations::init();
}

impl RpcCounters {
    fn new(call_type: CallType, service: &'static str, name: &'static str) -> Self {
        let kind = call_type.label();
        let labels = [kind, service, name];
        Self {
            kind: call_type,
            labels,
            started: STARTED.with_label_values(&labels),
            received: RECEIVED.with_label_values(&labels),
            sent: SENT.with_label_values(&labels),
            handled: CODES.map(|code| HANDLED.with_label_values(&[kind, service, name, code])),
        }
    }

    /// The counters of a call.
    pub fn of(rpc: Rpc) -> &'static Self {
        ALL[rpc as usize].get_or_init(|| Self::new(rpc.kind(), rpc.service().name(), rpc.name()))
    }

    /// Counts a call as started.
    pub fn start(&self, api_version: &ApiVersion) {
        self.started.inc();
        if self.kind != CallType::BidiStream {
            self.received.inc();
        }
        if *api_version != ApiVersion::NotText {
            client_requests(self.kind, api_version).inc();
        }
    }

    /// Counts a message that was received on a stream.
    pub(crate) fn message_received(&self) {
        self.received.inc();
    }

    /// Counts a message that was sent.
    pub(crate) fn message_sent(&self) {
        self.sent.inc();
    }

    /// Counts a call that began at `started` as handled.
    pub fn handled(&self, code: Code, started: Instant) {
        self.handled[code as usize].inc();
        if EXTENSIVE.load(Ordering::Relaxed) {
            self.duration().observe(started.elapsed().as_secs_f64());
        }
    }

    /// How many calls were handled with this code.
    #[cfg(test)]
    pub(crate) fn handled_with(&self, code: Code) -> u64 {
        self.handled[code as usize].get()
    }

    fn duration(&self) -> Histogram {
        HANDLING_SECONDS.with_label_values(&self.labels)
    }
}

/// The series of a kind of call and a version. It is looked up by its labels only once.
fn client_requests(kind: CallType, version: &ApiVersion) -> &'static IntCounter {
    const MINORS: usize = 100;
    /// For unary calls and for streams: 3.0 to 3.99, and the unknown version.
    static SERIES: [[OnceLock<IntCounter>; MINORS + 1]; 2] =
        [const { [const { OnceLock::new() }; MINORS + 1] }; 2];
    let known = version.known();
    let minor = known.and_then(|known| known.strip_prefix("3.")?.parse::<usize>().ok());
    let series = &SERIES[usize::from(kind != CallType::Unary)];
    series[minor.unwrap_or(MINORS).min(MINORS)].get_or_init(|| {
        CLIENT_REQUESTS.with_label_values(&[kind.request_label(), known.unwrap_or("unknown")])
    })
}

/// The receiving side of a stream. gRPC servers in Go count what they try to receive, so the end counts as a message.
#[derive(Debug)]
pub struct Received(&'static RpcCounters);

impl Received {
    /// Nothing received yet.
    pub fn on(rpc: Rpc) -> Self {
        Self(RpcCounters::of(rpc))
    }

    /// Counts a message.
    pub fn message(&self) {
        self.0.message_received();
    }
}

/// The stream is over.
impl Drop for Received {
    fn drop(&mut self) {
        self.message();
    }
}
