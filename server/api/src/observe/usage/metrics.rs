//! `--usage-metrics`: the top prefixes and clients as Prometheus series. They are built for a scrape and are in no
//! registry, so a series ends when its entry leaves the top.

use super::meter::Meter;
use super::sizes;
use crate::Api;
use bytes::Bytes;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, Opts};
use rusd_proto::rusdpb::{Rates, Size, Traffic};
use rusd_proto::text::key_text;
use rusd_storage::ReadView;
use std::time::{Duration, Instant};

/// `/metrics` needs no login, so scrapes share a result for this long.
const MAX_AGE: Duration = Duration::from_secs(1);
/// A label shows at most so many bytes of a prefix.
const LABEL_BYTES_MAX: usize = 256;

/// The series of the last scrape, and when they were built.
pub(super) type Cached = Option<(Instant, Vec<MetricFamily>)>;

/// A name, its help, and its value.
type Metric<T> = (&'static str, &'static str, fn(&T) -> f64);

#[rustfmt::skip]
const SIZES: [Metric<Size>; 4] = [
    ("rusd_usage_prefix_keys", "Live keys under the prefix.", |it| it.keys as f64),
    ("rusd_usage_prefix_bytes", "Bytes of the live keys under the prefix.", |it| it.bytes as f64),
    ("rusd_usage_prefix_history_bytes", "Bytes of superseded revisions and tombstones.", |it| it.history_bytes as f64),
    ("rusd_usage_prefix_leased_keys", "Live keys that are attached to a lease.", |it| it.leased_keys as f64),
];
#[rustfmt::skip]
const RATES: [Metric<Rates>; 6] = [
    ("rusd_usage_prefix_reads_per_second", "Recent reads under the prefix.", |it| it.reads),
    ("rusd_usage_prefix_writes_per_second", "Recent writes under the prefix.", |it| it.writes),
    ("rusd_usage_prefix_watch_events_per_second", "Recent events sent to watchers.", |it| it.watch_events),
    ("rusd_usage_prefix_read_bytes_per_second", "Recent bytes read under the prefix.", |it| it.read_bytes),
    ("rusd_usage_prefix_written_bytes_per_second", "Recent bytes written under the prefix.", |it| it.written_bytes),
    ("rusd_usage_prefix_watchers", "Open watches that start under the prefix.", |it| it.watchers as f64),
];
#[rustfmt::skip]
const CLIENTS: [Metric<Traffic>; 5] = [
    ("rusd_usage_client_requests_total", "Calls and stream messages of the client.", |it| it.requests),
    ("rusd_usage_client_received_bytes_total", "Bytes of the client's requests.", |it| it.bytes_in),
    ("rusd_usage_client_sent_bytes_total", "Bytes of the responses to the client.", |it| it.bytes_out),
    ("rusd_usage_client_request_seconds_total", "Time that the client's unary calls took.", |it| it.seconds),
    ("rusd_usage_client_rejections_total", "Calls refused by a limit or by auth.", |it| it.rejections),
];

impl Api {
    /// The series of `--usage-metrics`; none without that flag.
    pub async fn usage_metrics(&self) -> Vec<MetricFamily> {
        if self.usage.meter.settings.metrics_top == 0 {
            return Vec::new();
        }
        let mut cached = self.usage.metrics.lock().await;
        if cached
            .as_ref()
            .is_none_or(|(at, _)| at.elapsed() >= MAX_AGE)
        {
            let view = self.context.views.load();
            let families = self.usage.report(move |meter| families(meter, &view)).await;
            *cached = Some((
                Instant::now(),
                families.ok().and_then(Result::ok).unwrap_or_default(),
            ));
        }
        cached
            .iter()
            .flat_map(|(_, families)| families.clone())
            .collect()
    }
}

fn families(meter: &Meter, view: &ReadView) -> prometheus::Result<Vec<MetricFamily>> {
    let top = meter.settings.metrics_top;
    let (mut largest, mut busiest) = (Vec::new(), Vec::new());
    for prefix in &meter.settings.metrics_prefixes {
        let prefix = Bytes::from(prefix.clone());
        // A key that equals its prefix would replace the series of that prefix.
        let sizes = sizes::largest(view, prefix.clone(), top).into_iter();
        largest.extend(sizes.filter(|child| child.prefix != prefix));
        let rates = meter.activity(prefix.clone(), top).children.into_iter();
        busiest.extend(rates.filter(|child| child.prefix != prefix));
    }
    let mut families = Vec::new();
    gauges(&SIZES, &largest, |it| &it.prefix, &mut families)?;
    gauges(&RATES, &busiest, |it| &it.prefix, &mut families)?;
    let clients = meter.clients(top, 0).clients;
    for (name, help, value) in CLIENTS {
        let series = CounterVec::new(Opts::new(name, help), &["kind", "client"])?;
        for client in &clients {
            let labels = [client.kind.as_str(), &key_text(client.name.as_bytes())];
            let total = value(&client.total.unwrap_or_default());
            series.with_label_values(&labels).inc_by(total);
        }
        families.extend(series.collect());
    }
    // The encoder refuses a family without series.
    families.retain(|family| !family.get_metric().is_empty());
    Ok(families)
}

fn gauges<T>(
    metrics: &[Metric<T>],
    rows: &[T],
    prefix: fn(&T) -> &Bytes,
    families: &mut Vec<MetricFamily>,
) -> prometheus::Result<()> {
    for (name, help, value) in metrics {
        let series = GaugeVec::new(Opts::new(*name, *help), &["prefix"])?;
        for row in rows {
            let prefix = prefix(row);
            let label = key_text(&prefix[..prefix.len().min(LABEL_BYTES_MAX)]);
            series.with_label_values(&[&label]).set(value(row));
        }
        families.extend(series.collect());
    }
    Ok(())
}
