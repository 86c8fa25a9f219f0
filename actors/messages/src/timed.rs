//! How long proposals and reads take, under etcd's names.
//!
//! A series is looked up by its labels when it is first needed and by its place from then on: an observation is
//! a handful of atomic additions.

use crate::metrics::{counter, histograms};
use prometheus::{Histogram, HistogramVec, IntCounter};
use rusd_proto::{ApplyResult, EtcdError, RequestKind};
use std::sync::{LazyLock, OnceLock};
use std::time::Instant;

static REQUEST_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    histograms(
        "etcd_server_request_duration_seconds",
        "Time to answer a request, by its type.",
        &["type", "success"],
        (0.001, 2.0, 14),
    )
});
static RANGE_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    histograms(
        "etcd_server_range_duration_seconds",
        "Time to read a range, once the view is new enough.",
        &["success"],
        (0.0001, 2.0, 20),
    )
});
static PROPOSALS_FAILED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_server_proposals_failed_total",
        "Proposals that timed out, or whose client gave up before they were applied.",
    )
});

/// The failed and the successful series of a kind of request.
type Series = [OnceLock<Histogram>; 2];

static PROPOSALS: [Series; RequestKind::COUNT] =
    [const { [const { OnceLock::new() }; 2] }; RequestKind::COUNT];
static READ_ONLY_TXNS: Series = [const { OnceLock::new() }; 2];
static RANGES: Series = [const { OnceLock::new() }; 2];

/// A request under way. Counted when it is dropped, as failed unless it was said to have succeeded: a caller that
/// gives up drops it as well.
#[derive(Debug)]
pub struct Timed {
    series: &'static Series,
    vec: &'static LazyLock<HistogramVec>,
    /// The value of the label `type`, where there is one.
    kind: Option<&'static str>,
    started: Instant,
    success: bool,
    /// Whether this is a proposal that has no outcome yet. If it ends like that, it counts as a failed proposal.
    is_unresolved: bool,
}

impl Timed {
    /// Registers the series that must exist from the first scrape on.
    pub fn init() {
        LazyLock::force(&PROPOSALS_FAILED);
    }

    fn start(
        series: &'static Series,
        vec: &'static LazyLock<HistogramVec>,
        kind: Option<&'static str>,
    ) -> Self {
        Self {
            series,
            vec,
            kind,
            started: Instant::now(),
            success: false,
            is_unresolved: false,
        }
    }

    /// A request through the log.
    pub fn proposal(kind: RequestKind) -> Self {
        let name = match kind {
            RequestKind::Unknown => "Unknown",
            known => known.name(),
        };
        let mut timed = Self::start(&PROPOSALS[kind as usize], &REQUEST_SECONDS, Some(name));
        timed.is_unresolved = true;
        timed
    }

    /// A Range, from the check of leadership on.
    pub fn range_request() -> Self {
        let range = &PROPOSALS[RequestKind::Range as usize];
        Self::start(range, &REQUEST_SECONDS, Some(RequestKind::Range.name()))
    }

    /// A transaction that only reads.
    pub fn read_only_txn() -> Self {
        Self::start(&READ_ONLY_TXNS, &REQUEST_SECONDS, Some("ReadonlyTxn"))
    }

    /// The reading of a range alone.
    pub fn range() -> Self {
        Self::start(&RANGES, &RANGE_SECONDS, None)
    }

    /// Ends with success or not.
    pub fn end(mut self, success: bool) {
        self.success = success;
        self.is_unresolved = false;
    }

    /// Ends a proposal. It succeeds if it is applied, whatever that comes to.
    pub fn applied(mut self, answer: &ApplyResult) {
        self.success = !answer.as_ref().is_err_and(was_not_applied);
        self.is_unresolved = answer.as_ref().is_err_and(is_timeout);
    }
}

impl Drop for Timed {
    fn drop(&mut self) {
        if self.is_unresolved {
            PROPOSALS_FAILED.inc();
        }
        let [failed, succeeded] = self.series;
        let series = if self.success { succeeded } else { failed };
        let series = series.get_or_init(|| {
            let success = if self.success { "true" } else { "false" };
            match self.kind {
                Some(kind) => self.vec.with_label_values(&[kind, success]),
                None => self.vec.with_label_values(&[success]),
            }
        });
        series.observe(self.started.elapsed().as_secs_f64());
    }
}

/// Whether the error says that consensus failed; all others are what applying the request came to.
fn was_not_applied(error: &EtcdError) -> bool {
    is_timeout(error)
        || matches!(
            error,
            EtcdError::Stopped
                | EtcdError::LeaderChanged
                | EtcdError::NoLeader
                | EtcdError::NotLeader
                | EtcdError::TooManyRequests
        )
}

fn is_timeout(error: &EtcdError) -> bool {
    matches!(
        error,
        EtcdError::Timeout
            | EtcdError::TimeoutLeaderFailure
            | EtcdError::TimeoutConnectionLost
            | EtcdError::TimeoutWaitApplied
            | EtcdError::DeadlineExceeded
    )
}
