//! Recent calls and rejections. A counter alone cannot show whether requests fail now, or failed a week ago.

use crate::metrics::Metrics;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The metrics that [`Counts::of`] reads.
pub const METRICS: &[&str] = &[
    HANDLED,
    WRITES,
    MESSAGES,
    EVICTIONS,
    POLICIES,
    CONNECTIONS,
    REFUSALS,
];
/// The time between two scrapes of a member that keeps no [`Window`].
pub const SCRAPE_GAP: Duration = Duration::from_secs(1);

const HANDLED: &str = "grpc_server_handled_total";
const WRITES: &str = "rusd_write_refusals_total";
const MESSAGES: &str = "rusd_message_memory_refusals_total";
const EVICTIONS: &str = "rusd_message_memory_evictions_total";
const REFUSALS: &str = "rusd_refusals_total";
const POLICIES: &str = "rusd_policy_exceeded_total";
const CONNECTIONS: &str = "rusd_client_connection_limit_reached_total";

/// Clients cancel calls and revoke expired leases in normal operation.
const NO_ERRORS: [&str; 3] = ["OK", "Canceled", "NotFound"];
/// Failed calls from which a client learns something, by method and code.
const PROBES: [(&str, &str); 2] = [
    // A client that has a password learns that authentication is disabled.
    ("Authenticate", "FailedPrecondition"),
    // The diagnosis learns that its token is stale, and logs in again.
    ("Status", "Unauthenticated"),
];
const WINDOW: Duration = Duration::from_secs(60);
/// Of the quotas and of the limits, an interval keeps those with the most rejections.
const POLICIES_MAX: usize = 20;

/// Counts by name. A count of zero has no entry.
type Tally = BTreeMap<String, u64>;

fn add(tally: &mut Tally, name: &str, count: u64) {
    if count > 0 {
        let sum = tally.entry(name.to_owned()).or_default();
        *sum = sum.saturating_add(count);
    }
}

/// What a member has counted since its start, or in an interval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// The length of the interval.
    pub(crate) seconds: f64,
    /// By method.
    pub(crate) calls: Tally,
    /// By method and code, with a space between them.
    pub(crate) errors: Tally,
    /// By cause: `memory`, `evictions`, `queue` or `connections`.
    pub(crate) rejections: Tally,
    /// Answers `too many requests`, by reason.
    pub(crate) refusals: Tally,
    /// The client with the most rejections.
    pub(crate) rejected_client: Option<String>,
    /// Rejections, by the subject of the policy.
    pub(crate) quotas: Tally,
    pub(crate) limits: Tally,
}

impl Counts {
    /// The totals of a scrape.
    pub fn of(metrics: &Metrics) -> Self {
        let mut counts = Self::default();
        for sample in metrics.samples(HANDLED).filter(|it| it.value > 0.0) {
            let label = |name| sample.label(name).unwrap_or_default();
            // A watch ends with an error when its client leaves. rusd's own services mostly serve the diagnosis.
            if label("grpc_type") == "bidi_stream" || label("grpc_service").starts_with("rusdpb.") {
                continue;
            }
            let (method, code, count) = (
                label("grpc_method"),
                label("grpc_code"),
                sample.value as u64,
            );
            add(&mut counts.calls, method, count);
            if !NO_ERRORS.contains(&code) && !PROBES.contains(&(method, code)) {
                add(&mut counts.errors, &format!("{method} {code}"), count);
            }
        }
        for (name, cause) in [
            (WRITES, "queue"),
            (MESSAGES, "memory"),
            (EVICTIONS, "evictions"),
            (CONNECTIONS, "connections"),
        ] {
            for sample in metrics.samples(name) {
                let cause = sample.label("reason").unwrap_or(cause);
                add(&mut counts.rejections, cause, sample.value as u64);
            }
        }
        for sample in metrics.samples(REFUSALS) {
            let reason = sample.label("reason").unwrap_or_default();
            add(&mut counts.refusals, reason, sample.value as u64);
        }
        for sample in metrics.samples(POLICIES) {
            let count = sample.value as u64;
            match sample.label("kind").zip(sample.label("mode")) {
                Some(("quota", "enforce")) => add(&mut counts.quotas, "a prefix", count),
                Some(("limit", "enforce")) => add(&mut counts.limits, "a user or a prefix", count),
                _ => {}
            }
        }
        counts
    }

    /// Replaces the sums of a scrape by the rejections of each [subject](crate::facts::subject).
    pub fn with_policies(
        self,
        quotas: impl Iterator<Item = (String, u64)>,
        limits: impl Iterator<Item = (String, u64)>,
    ) -> Self {
        Self {
            quotas: quotas.filter(|it| it.1 > 0).collect(),
            limits: limits.filter(|it| it.1 > 0).collect(),
            ..self
        }
    }

    /// Whether any request was answered with `too many requests`.
    pub fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Names the client with the most rejections.
    pub fn with_rejected_client(self, rejected_client: Option<String>) -> Self {
        Self {
            rejected_client,
            ..self
        }
    }

    /// The recent counts of a member that keeps no [`Window`]. `second` must wait for [`SCRAPE_GAP`] and scrape
    /// again. It is not awaited if nothing has failed since the member's start.
    pub async fn measure(
        first: &Metrics,
        second: impl Future<Output = crate::Result<Metrics>>,
    ) -> Option<Self> {
        let before = first.has_prefix(HANDLED).then(|| Self::of(first))?;
        let [_calls, failures @ ..] = before.tallies();
        if failures.iter().all(|it| it.is_empty()) {
            return Some(Self::default());
        }
        Some(Self::of(&second.await.ok()?).since(&before, SCRAPE_GAP))
    }

    fn tallies(&self) -> [&Tally; 6] {
        [
            &self.calls,
            &self.errors,
            &self.rejections,
            &self.refusals,
            &self.quotas,
            &self.limits,
        ]
    }

    fn tallies_mut(&mut self) -> [&mut Tally; 6] {
        [
            &mut self.calls,
            &mut self.errors,
            &mut self.rejections,
            &mut self.refusals,
            &mut self.quotas,
            &mut self.limits,
        ]
    }

    /// The increase since earlier totals. A count that has fallen has started anew.
    fn since(&self, earlier: &Self, elapsed: Duration) -> Self {
        let mut increase = Self {
            seconds: elapsed.as_secs_f64(),
            ..Self::default()
        };
        let pairs = self.tallies().into_iter().zip(earlier.tallies());
        for (tally, (now, before)) in increase.tallies_mut().into_iter().zip(pairs) {
            for (name, count) in now {
                let before = before.get(name).filter(|it| *it <= count);
                add(tally, name, count - before.unwrap_or(&0));
            }
        }
        increase.bounded()
    }

    fn bounded(mut self) -> Self {
        for tally in [&mut self.quotas, &mut self.limits] {
            let mut entries = Vec::from_iter(std::mem::take(tally));
            entries.sort_by_key(|it| std::cmp::Reverse(it.1));
            tally.extend(entries.into_iter().take(POLICIES_MAX));
        }
        self
    }
}

/// A member's counts of the last minute. Times are measured from its start.
#[derive(Clone, Debug, Default)]
pub struct Window {
    totals: Counts,
    recorded_at: Duration,
    /// Each with the time of its end.
    intervals: VecDeque<(Duration, Counts)>,
}

impl Window {
    /// Ends an interval.
    pub fn record(&mut self, now: Duration, totals: Counts) {
        let interval = totals.since(&self.totals, now.saturating_sub(self.recorded_at));
        self.intervals
            .retain(|it| now.saturating_sub(it.0) < WINDOW);
        self.intervals.push_back((now, interval));
        (self.totals, self.recorded_at) = (totals, now);
    }

    /// The counts up to now. A policy that was deleted or changed has no total, and is left out.
    pub fn recent(&self, now: Duration, totals: &Counts) -> Counts {
        let mut sum = totals.since(&self.totals, now.saturating_sub(self.recorded_at));
        for (_, interval) in &self.intervals {
            sum.seconds += interval.seconds;
            let pairs = interval.tallies().into_iter().zip(totals.tallies());
            for (tally, (part, total)) in sum.tallies_mut().into_iter().zip(pairs) {
                for (name, count) in part.iter().filter(|it| total.contains_key(it.0)) {
                    add(tally, name, *count);
                }
            }
        }
        sum.bounded()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(count: u64) -> Counts {
        let quotas = (0..100).map(|it| (format!("{it:02}"), count));
        Counts::default().with_policies(quotas, std::iter::empty())
    }

    #[test]
    fn a_rejection_counts_at_once_and_for_a_minute() {
        let (mut window, at) = (Window::default(), Duration::from_secs);
        window.record(at(5), totals(3));
        let recent = window.recent(at(6), &totals(4));
        assert_eq!((recent.quotas["00"], recent.seconds), (4, 6.0));
        assert_eq!(recent.quotas.len(), POLICIES_MAX);
        assert!(window.recent(at(6), &totals(0)).quotas.is_empty());
        (2..=13).for_each(|it| window.record(at(it * 5), totals(4)));
        assert_eq!(window.recent(at(65), &totals(4)).quotas["00"], 1);
        window.record(at(70), totals(4));
        assert!(window.recent(at(70), &totals(4)).quotas.is_empty());
    }
}
