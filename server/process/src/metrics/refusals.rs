//! The answers `too many requests`, by reason.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, Opts};
use rusd_messages::Overload;

/// Copies the counts of [`Overload`] at each scrape.
pub(super) struct Refusals(IntCounterVec);

fn counters() -> prometheus::Result<IntCounterVec> {
    let help = "Requests that were answered with `too many requests`.";
    IntCounterVec::new(Opts::new("rusd_refusals_total", help), &["reason"])
}

impl Refusals {
    pub(super) fn new() -> prometheus::Result<Self> {
        counters().map(Self)
    }
}

impl Collector for Refusals {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Fresh counters, so that two scrapes at once add nothing twice.
        let Ok(counters) = counters() else {
            return Vec::new();
        };
        for (reason, count) in Overload::counts() {
            counters.with_label_values(&[reason]).inc_by(count);
        }
        counters.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_doctor_and_the_manual_explain_every_reason() {
        let doctor = include_str!("../../../../crates/doctor/src/checks/refusals.rs");
        let manual = include_str!("../../../../docs/reference/refusals.md");
        for (reason, _) in Overload::counts() {
            assert!(doctor.contains(&format!("[\"{reason}\", ")), "{reason}");
            assert!(manual.contains(&format!("| `{reason}` |")), "{reason}");
        }
    }
}
