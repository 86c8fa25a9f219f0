//! Samples the metrics on a thread of its own, so that no request waits for a scrape.

use super::locked;
use crate::Api;
use prometheus::TextEncoder;
use prometheus::proto::MetricType;
use rusd_console::history::{self, History};
use rusd_doctor::metrics::Metrics;
use rusd_doctor::recent::{self, Counts, Window};
use std::sync::Weak;
use std::time::Duration;
use std::{io, thread};

#[derive(Default)]
pub(super) struct Samples {
    /// For the charts.
    pub(super) history: History,
    /// For `doctor`.
    pub(super) window: Window,
}

/// The thread ends when the API is dropped.
pub(super) fn start(api: Weak<Api>) -> io::Result<()> {
    let run = move || {
        let names = [&history::METRICS[..], recent::METRICS].concat();
        let sample = || record(&api, &scrape(&names));
        while let Some(pause) = sample() {
            thread::sleep(pause);
            // An idle member returns its free pages too.
            rusd_process::allocator::release(false);
        }
    };
    thread::Builder::new()
        .name("sampler".into())
        .spawn(run)
        .map(drop)
}

/// Leaves out the counters that are zero, as most are: there is one for each method and status code.
fn scrape(names: &[&str]) -> Metrics {
    let mut families = rusd_messages::metrics::collect(names);
    families.retain_mut(|family| {
        if family.get_field_type() == MetricType::COUNTER {
            family
                .mut_metric()
                .retain(|it| it.get_counter().get_value() > 0.0);
        }
        !family.get_metric().is_empty()
    });
    Metrics(
        TextEncoder::new()
            .encode_to_string(&families)
            .unwrap_or_default(),
    )
}

/// Returns the time until the next sample.
fn record(api: &Weak<Api>, metrics: &Metrics) -> Option<Duration> {
    let totals = Counts::of(metrics);
    // The API is held only briefly, because it keeps the storage open.
    let (shared, now, totals) = api.upgrade().map(|api| {
        (
            api.insight.samples.clone(),
            api.insight.created.elapsed(),
            api.policies.add_rejections(totals),
        )
    })?;
    let mut samples = locked(&shared);
    samples.window.record(now, totals);
    samples
        .history
        .record(jiff::Timestamp::now().as_millisecond(), metrics);
    Some(samples.history.pause())
}
