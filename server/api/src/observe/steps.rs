//! Where the time of a request went, and etcd's log line `trace` for a slow one.
//!
//! A request starts in admission, and its handler notes when each later step begins. That costs one reading of the
//! clock. The last step lasts until the request ends, so a request that fails or is dropped shows what it waited for.

use super::slow::Asked;
use super::throttle::Throttle;
use crate::Caller;
use rusd_process::logging::push_rfc3339_micros;
use std::fmt::Write;
use std::num::NonZero;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// In a flood all requests are slow, and logging each would slow them further.
static TRACES: Throttle = Throttle::new(100);

/// The kind of a request that has steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Range,
    ReadOnlyTxn,
    Txn,
    Put,
    DeleteRange,
    Compact,
    LeaseGrant,
    LeaseRevoke,
}

impl Operation {
    /// etcd's name.
    fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::ReadOnlyTxn | Self::Txn => "transaction",
            Self::Put => "put",
            Self::DeleteRange => "delete_range",
            Self::Compact => "compact",
            Self::LeaseGrant => "lease_grant",
            Self::LeaseRevoke => "lease_revoke",
        }
    }
}

/// The steps after admission, in their order.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Raft,
    Agreement,
    Reading,
}

/// The name of each [`Step`]. The first two are etcd's.
const STEP_NAMES: [&str; 3] = [
    "process raft request",
    "agreement among raft nodes before linearized reading",
    "read the keys",
];

/// A step that has ended.
#[derive(Debug, PartialEq, Eq)]
pub struct Spent {
    /// What the request did or waited for.
    pub name: &'static str,
    /// How long that took.
    pub duration: Duration,
}

/// The steps of one request.
#[derive(Debug)]
pub(crate) struct Steps {
    operation: Operation,
    /// When each [`Step`] began. Only the request's own task takes the lock.
    begun: Mutex<[Option<Instant>; STEP_NAMES.len()]>,
}

/// What the line `trace` shows beside the steps.
pub(crate) struct Traced<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) asked: &'a dyn Asked,
    /// The revision of the response, if it has one.
    pub(crate) revision: Option<i64>,
    pub(crate) error: Option<&'a str>,
}

impl Steps {
    pub(crate) fn of(operation: Operation) -> Self {
        Self {
            operation,
            begun: Mutex::new([None; STEP_NAMES.len()]),
        }
    }

    pub(super) fn is_write(&self) -> bool {
        !matches!(self.operation, Operation::Range | Operation::ReadOnlyTxn)
    }

    /// Ends the current step.
    pub(crate) fn begin(&self, step: Step) {
        self.begin_at(step, Instant::now());
    }

    fn begin_at(&self, step: Step, now: Instant) {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)[step as usize] = Some(now);
    }

    /// The steps of a request that has ended. Their durations add up to `took`.
    pub(crate) fn spent(&self, started: Instant, took: Duration) -> Vec<Spent> {
        let begun = *self.begun.lock().unwrap_or_else(PoisonError::into_inner);
        let later = STEP_NAMES.into_iter().zip(begun);
        let later = later.filter_map(|(name, at)| Some((name, (at? - started).min(took))));
        let mut current = ("admission", Duration::ZERO);
        let close = |next: (&'static str, Duration)| {
            let (name, since) = std::mem::replace(&mut current, next);
            let duration = next.1.saturating_sub(since);
            Spent { name, duration }
        };
        later.chain([("", took)]).map(close).collect()
    }

    fn detail(&self, traced: &Traced<'_>) -> String {
        let mut detail = String::from("{");
        if matches!(self.operation, Operation::Txn | Operation::ReadOnlyTxn) {
            let is_read_only = self.operation == Operation::ReadOnlyTxn;
            let _infallible = write!(detail, "read_only:{is_read_only}; ");
        }
        let _infallible = write!(detail, "req_size:{}; ", traced.asked.size_bytes());
        if let Some(revision) = traced.revision {
            let _infallible = write!(detail, "response_revision:{revision}; ");
        }
        detail + "}"
    }

    /// Logs a slow request. The fields up to `step_count` have the names and the forms of etcd 3.7.
    #[cold]
    pub(crate) fn log(&self, started: Instant, took: Duration, traced: &Traced<'_>) {
        let Some(omitted) = TRACES.take() else {
            return;
        };
        let start = SystemTime::now() - started.elapsed();
        let [start, end] = [start, start + took].map(|time| {
            let mut text = String::new();
            push_rfc3339_micros(time, &mut text);
            text
        });
        // etcd prints the fields of a step between the two spaces.
        let show = |it: &Spent| format!("'{}'  (duration: {:?})", it.name, it.duration);
        let steps = Vec::from_iter(self.spent(started, took).iter().map(show));
        tracing::info!(
            trace_id = rand::random_range(0..=i32::MAX),
            operation = self.operation.name(),
            detail = self.detail(traced),
            duration = ?took,
            start,
            end,
            ?steps,
            step_count = steps.len(),
            remote = %traced.caller.peer.address,
            request = traced.asked.content(),
            error = traced.error,
            omitted = NonZero::new(omitted),
            "trace"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_lasts_until_the_next_one_or_the_end() {
        let (steps, started, ms) = (
            Steps::of(Operation::Range),
            Instant::now(),
            Duration::from_millis,
        );
        let spent = |took_ms| {
            let spent = steps.spent(started, ms(took_ms)).into_iter();
            Vec::from_iter(spent.map(|it| (it.name, it.duration.as_millis())))
        };
        let [_, agreement, reading] = STEP_NAMES;
        assert_eq!(spent(9), [("admission", 9)]);
        steps.begin_at(Step::Agreement, started + ms(2));
        assert_eq!(spent(9), [("admission", 2), (agreement, 7)]);
        steps.begin_at(Step::Reading, started + ms(8));
        assert_eq!(spent(9), [("admission", 2), (agreement, 6), (reading, 1)]);
        assert_eq!(spent(5), [("admission", 2), (agreement, 3), (reading, 0)]);
    }
}
