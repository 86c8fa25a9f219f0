//! The last hour of a member's metrics, for the charts. It is computed from etcd's metrics, so it works for etcd too.

use rusd_doctor::metrics::{Histogram, Metrics, Sample};
use rusd_proto::rusdpb::{MetricsResponse, MetricsSample};
use std::collections::VecDeque;
use std::time::Duration;

/// The metrics that [`History::record`] reads.
pub const METRICS: [&str; 7] = [HANDLED, REQUEST, HANDLING, SYNC, SIZE, SIZE_IN_USE, KEYS];

const HANDLED: &str = "grpc_server_handled_total";
const REQUEST: &str = "etcd_server_request_duration_seconds";
/// For an etcd without `REQUEST`. It needs `--metrics=extensive`.
const HANDLING: &str = "grpc_server_handling_seconds";
const SYNC: &str = "etcd_disk_wal_fsync_duration_seconds";
const SIZE: &str = "etcd_mvcc_db_total_size_in_bytes";
const SIZE_IN_USE: &str = "etcd_mvcc_db_total_size_in_use_in_bytes";
const KEYS: &str = "etcd_debugging_mvcc_keys_total";

const INTERVAL: Duration = Duration::from_secs(5);
/// The first interval is short, so that a new chart is not empty for long.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MAX: usize = 720;

/// The counters at one time.
#[derive(Debug)]
struct Totals {
    time_ms: i64,
    /// Reads, writes, other calls, and errors among all three.
    calls: [f64; 4],
    latency: Histogram,
    sync: Histogram,
}

impl Totals {
    fn of(time_ms: i64, metrics: &Metrics) -> Self {
        let mut calls = [0.0; 4];
        // Calls to rusd's own services would mostly show the console itself.
        let is_own = |it: &Sample<'_>| {
            it.label("grpc_service")
                .is_some_and(|it| it.starts_with("rusdpb."))
        };
        for sample in metrics
            .samples(HANDLED)
            .filter(|it| it.value > 0.0 && !is_own(it))
        {
            calls[match sample.label("grpc_method") {
                Some("Range" | "RangeStream") => 0,
                Some("Put" | "DeleteRange" | "Txn") => 1,
                _ => 2,
            }] += sample.value;
            if !matches!(sample.label("grpc_code"), Some("OK" | "Canceled")) {
                calls[3] += sample.value;
            }
        }
        let latency = match metrics.has_prefix(REQUEST) {
            true => metrics.histogram(REQUEST, |_| true),
            false => metrics.histogram(HANDLING, |it| {
                it.label("grpc_type") == Some("unary") && !is_own(it)
            }),
        };
        Self {
            time_ms,
            calls,
            latency,
            sync: metrics.histogram(SYNC, |_| true),
        }
    }
}

/// A ring of samples.
#[derive(Debug, Default)]
pub struct History {
    last: Option<Totals>,
    samples: VecDeque<MetricsSample>,
}

impl History {
    /// Adds the sample for the time since the previous scrape. After a restart of the member, or a step back of the
    /// clock, the scrape only begins a new interval.
    pub fn record(&mut self, time_ms: i64, metrics: &Metrics) {
        let now = Totals::of(time_ms, metrics);
        self.samples.retain(|it| it.time_ms < time_ms);
        let is_earlier = |it: &Totals| {
            it.time_ms < time_ms && it.calls.iter().zip(now.calls).all(|(a, b)| *a <= b)
        };
        if let Some(before) = self.last.take().filter(is_earlier) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(sample(&before, &now, metrics));
        }
        self.last = Some(now);
    }

    /// How long to wait until the next scrape.
    pub fn pause(&self) -> Duration {
        match self.last.is_some() && self.samples.is_empty() {
            true => FIRST_INTERVAL,
            false => INTERVAL,
        }
    }

    /// The samples after a time. The caller names the member.
    pub fn since(&self, since_ms: i64, now_ms: i64) -> MetricsResponse {
        let newer = self.samples.iter().filter(|it| it.time_ms > since_ms);
        MetricsResponse {
            interval_ms: INTERVAL.as_millis() as i64,
            now_ms,
            samples: newer.copied().collect(),
            ..MetricsResponse::default()
        }
    }
}

fn sample(before: &Totals, now: &Totals, metrics: &Metrics) -> MetricsSample {
    let seconds = now.time_ms.abs_diff(before.time_ms) as f64 / 1000.0;
    let rate = |kind: usize| (now.calls[kind] - before.calls[kind]) / seconds;
    let gauge = |name| metrics.value(name).unwrap_or(0.0) as i64;
    let (latency, sync) = (
        now.latency.since(&before.latency),
        now.sync.since(&before.sync),
    );
    MetricsSample {
        time_ms: now.time_ms,
        reads_per_second: rate(0),
        writes_per_second: rate(1),
        others_per_second: rate(2),
        errors_per_second: rate(3),
        latency_p50_seconds: latency.quantile(0.5),
        latency_p99_seconds: latency.quantile(0.99),
        sync_p50_seconds: sync.quantile(0.5),
        sync_p99_seconds: sync.quantile(0.99),
        db_bytes: gauge(SIZE),
        db_in_use_bytes: gauge(SIZE_IN_USE),
        keys: gauge(KEYS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After `n` of each kind of call, of which the first 10 were quick.
    fn scrape(n: u32) -> Metrics {
        Metrics(format!(
            r#"{HANDLED}{{grpc_code="OK",grpc_method="Range"}} {n}
{HANDLED}{{grpc_code="OK",grpc_method="Put"}} {n}
{HANDLED}{{grpc_code="Unavailable",grpc_method="Txn"}} {n}
{HANDLED}{{grpc_code="Canceled",grpc_method="Watch"}} {n}
{HANDLED}{{grpc_code="OK",grpc_method="Metrics",grpc_service="rusdpb.Insight"}} {n}
{REQUEST}_bucket{{type="Put",le="1"}} 10
{REQUEST}_bucket{{type="Put",le="3"}} {n}
{REQUEST}_bucket{{type="Range",le="1"}} 10
{REQUEST}_bucket{{type="Range",le="3"}} {n}
{SYNC}_bucket{{le="1"}} 10
{SIZE} 4.096e+03"#
        ))
    }

    fn times(history: &History, since_ms: i64) -> Vec<i64> {
        let samples = history.since(since_ms, 0).samples;
        samples.iter().map(|it| it.time_ms).collect()
    }

    #[test]
    fn a_sample_covers_only_its_interval() {
        let mut history = History::default();
        history.record(1_000, &scrape(10));
        history.record(6_000, &scrape(60));
        let expected = MetricsSample {
            time_ms: 6_000,
            reads_per_second: 10.0,
            writes_per_second: 20.0,
            others_per_second: 10.0,
            errors_per_second: 10.0,
            latency_p50_seconds: Some(2.0),
            latency_p99_seconds: Some(2.98),
            db_bytes: 4096,
            ..MetricsSample::default()
        };
        assert_eq!(history.since(0, 0).samples, [expected]);
    }

    #[test]
    fn the_ring_is_bounded_and_read_incrementally() {
        let mut history = History::default();
        (1..=1_000).for_each(|time_ms| history.record(time_ms, &scrape(10)));
        assert_eq!(times(&history, 0), Vec::from_iter(281..=1_000));
        assert_eq!(times(&history, 998), [999, 1_000]);
    }

    #[test]
    fn a_restart_or_a_step_back_of_the_clock_leaves_a_gap() {
        let mut history = History::default();
        for (time_ms, n) in [
            (10, 20),
            (20, 30),
            (30, 10),
            (40, 20),
            (50, 20),
            (45, 20),
            (46, 20),
        ] {
            history.record(time_ms, &scrape(n));
        }
        assert_eq!(times(&history, 0), [20, 40, 46]);
    }
}
