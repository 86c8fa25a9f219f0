//! What is counted of other members, under etcd's names. They exist for a member as soon as it is known, so that rates
//! can be taken from the start.

use prometheus::{HistogramVec, IntCounterVec, IntGauge, IntGaugeVec};
use rusd_messages::MemberId;
use rusd_messages::metrics::{counters, gauge, gauges, histograms};
use std::sync::LazyLock;
use std::time::Instant;

/// etcd's buckets for the network: from 0.1 ms on, each twice the one before.
const ROUND_TRIP_SECONDS: (f64, f64, usize) = (0.0001, 2.0, 16);

/// And for snapshots: from 0.1 s on.
const SNAPSHOT_SECONDS: (f64, f64, usize) = (0.1, 2.0, 10);

const BETWEEN: [&str; 2] = ["Local", "Remote"];

macro_rules! metrics {
    ($($name:ident: $kind:ident = $register:ident(
        $metric:literal, $help:literal, $labels:expr $(, $buckets:expr)?
    );)*) => {
        $(
            #[doc = $help]
            pub(super) static $name: LazyLock<$kind> =
                LazyLock::new(|| $register($metric, $help, $labels $(, $buckets)?));
        )*
    };
}

metrics! {
    SENT_BYTES: IntCounterVec = counters("etcd_network_peer_sent_bytes_total", "Bytes sent to a member.", &["To"]);
    RECEIVED_BYTES: IntCounterVec = counters("etcd_network_peer_received_bytes_total",
        "Bytes received from a member.", &["From"]);
    SENT_FAILURES: IntCounterVec = counters("etcd_network_peer_sent_failures_total",
        "Messages that did not reach a member.", &["To"]);
    RECEIVED_FAILURES: IntCounterVec = counters("etcd_network_peer_received_failures_total",
        "Streams from a member that broke.", &["From"]);
    REFUSED: IntCounterVec = counters("rusd_peer_requests_refused_total",
        "Requests on the peer port that no member should make, or that came at the wrong time.", &["reason"]);
    ETCD_DIFFERENCES: IntCounterVec = counters("rusd_peer_etcd_differences_total",
        "Comparisons in which this member has differed from a member of etcd.", &["part"]);
    ROUND_TRIP: HistogramVec = histograms("etcd_network_peer_round_trip_time_seconds",
        "Times until a member answers.", &["To"], ROUND_TRIP_SECONDS);
    ACTIVE: IntGaugeVec = gauges("etcd_network_active_peers", "Members that this one is connected with.", &BETWEEN);
    DISCONNECTED: IntCounterVec = counters("etcd_network_disconnected_peers_total",
        "Members that this one was connected with, and then not.", &BETWEEN);
    KNOWN: IntGaugeVec = gauges("etcd_network_known_peers", "Members, as this one knows them.", &BETWEEN);
    SEND_BEGUN: IntGaugeVec = gauges("etcd_network_snapshot_send_inflights_total",
        "Snapshots that are being sent.", &["To"]);
    SEND_SUCCEEDED: IntCounterVec = counters("etcd_network_snapshot_send_success",
        "Snapshots that were sent.", &["To"]);
    SEND_FAILED: IntCounterVec = counters("etcd_network_snapshot_send_failures",
        "Snapshots that could not be sent.", &["To"]);
    SEND_SECONDS: HistogramVec = histograms("etcd_network_snapshot_send_total_duration_seconds",
        "Times until a snapshot was sent.", &["To"], SNAPSHOT_SECONDS);
    RECEIVE_BEGUN: IntGaugeVec = gauges("etcd_network_snapshot_receive_inflights_total",
        "Snapshots that are being received.", &["From"]);
    RECEIVE_SUCCEEDED: IntCounterVec = counters("etcd_network_snapshot_receive_success",
        "Snapshots that were received.", &["From"]);
    RECEIVE_FAILED: IntCounterVec = counters("etcd_network_snapshot_receive_failures",
        "Snapshots that could not be received.", &["From"]);
    RECEIVE_SECONDS: HistogramVec = histograms("etcd_network_snapshot_receive_total_duration_seconds",
        "Times until a snapshot was received.", &["From"], SNAPSHOT_SECONDS);
}

pub(super) static SNAPSHOT_LACKS_SPACE: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_snapshot_lacks_space",
        "1 if the last snapshot from the leader did not fit on the disk.",
    )
});

pub(super) static SNAPSHOT_APPLYING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while the state of another member is being installed.",
    )
});

/// What is counted of snapshots that go one way.
pub(super) struct Transfer {
    begun: &'static LazyLock<IntGaugeVec>,
    succeeded: &'static LazyLock<IntCounterVec>,
    failed: &'static LazyLock<IntCounterVec>,
    seconds: &'static LazyLock<HistogramVec>,
}

impl Transfer {
    pub(super) const SENT: Self = Self {
        begun: &SEND_BEGUN,
        succeeded: &SEND_SUCCEEDED,
        failed: &SEND_FAILED,
        seconds: &SEND_SECONDS,
    };
    pub(super) const RECEIVED: Self = Self {
        begun: &RECEIVE_BEGUN,
        succeeded: &RECEIVE_SUCCEEDED,
        failed: &RECEIVE_FAILED,
        seconds: &RECEIVE_SECONDS,
    };

    /// Counts one, between this member and `other`.
    pub(super) async fn count<E>(
        self,
        other: MemberId,
        transfer: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let (other, started) = (other.to_string(), Instant::now());
        let other = &[other.as_str()];
        let begun = self.begun.with_label_values(other);
        begun.inc();
        let outcome = transfer.await;
        begun.dec();
        if outcome.is_ok() {
            self.succeeded.with_label_values(other).inc();
            self.seconds
                .with_label_values(other)
                .observe(started.elapsed().as_secs_f64());
        } else {
            self.failed.with_label_values(other).inc();
        }
        outcome
    }
}

/// Counts bytes that went to a member outside a stream: a single message, or a part of a snapshot.
pub(super) fn sent(to: MemberId, bytes: usize) {
    let counter = SENT_BYTES.with_label_values(&[&to.to_string()]);
    counter.inc_by(bytes as u64);
}

/// Counts bytes that came from a member outside a stream.
pub(super) fn received(from: MemberId, bytes: usize) {
    let counter = RECEIVED_BYTES.with_label_values(&[&from.to_string()]);
    counter.inc_by(bytes as u64);
}

/// Counts a message, a probe or a snapshot that did not reach a member, or a stream to it that broke.
pub(super) fn send_failed(to: MemberId) {
    SENT_FAILURES.with_label_values(&[&to.to_string()]).inc();
}

/// etcd counts a member among those that it knows.
pub(super) fn knows_itself(own: MemberId) {
    let own = own.to_string();
    KNOWN.with_label_values(&[&own, &own]).set(1);
    LazyLock::force(&SNAPSHOT_APPLYING);
    LazyLock::force(&SNAPSHOT_LACKS_SPACE);
}

/// Another member is known from now on.
pub(super) fn known(own: MemberId, other: MemberId) {
    let (own, other) = (own.to_string(), other.to_string());
    KNOWN.with_label_values(&[&own, &other]).set(1);
    ACTIVE.with_label_values(&[&own, &other]);
    DISCONNECTED.with_label_values(&[&own, &other]);
    for counter in [
        &SENT_BYTES,
        &RECEIVED_BYTES,
        &SENT_FAILURES,
        &RECEIVED_FAILURES,
    ] {
        counter.with_label_values(&[&other]);
    }
    ROUND_TRIP.with_label_values(&[&other]);
}

/// A member has left, with all that was counted of it.
pub(super) fn forgotten(own: MemberId, other: MemberId) {
    let (own, other) = (own.to_string(), other.to_string());
    // Those that are not there were never made.
    let _absent = [
        KNOWN.remove_label_values(&[&own, &other]),
        ACTIVE.remove_label_values(&[&own, &other]),
        DISCONNECTED.remove_label_values(&[&own, &other]),
        ROUND_TRIP.remove_label_values(&[&other]),
        SENT_BYTES.remove_label_values(&[&other]),
        RECEIVED_BYTES.remove_label_values(&[&other]),
        SENT_FAILURES.remove_label_values(&[&other]),
        RECEIVED_FAILURES.remove_label_values(&[&other]),
    ];
    for transfer in [Transfer::SENT, Transfer::RECEIVED] {
        let _absent = [
            transfer.begun.remove_label_values(&[&other]),
            transfer.succeeded.remove_label_values(&[&other]),
            transfer.failed.remove_label_values(&[&other]),
            transfer.seconds.remove_label_values(&[&other]),
        ];
    }
}

/// The first stream to a member stands, or the last one has ended.
pub(super) fn connected(own: MemberId, other: MemberId, stands: bool) {
    let (own, other) = (own.to_string(), other.to_string());
    ACTIVE.with_label_values(&[&own, &other]).set(stands.into());
    if !stands {
        DISCONNECTED.with_label_values(&[&own, &other]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_series_outlives_its_member() {
        let (own, other) = (MemberId(1), MemberId(0xdead_0123_4567));
        let is_named = || format!("{:?}", prometheus::gather()).contains(&other.to_string());
        known(own, other);
        for outcome in [Ok(()), Err(())] {
            for transfer in [Transfer::SENT, Transfer::RECEIVED] {
                assert_eq!(transfer.count(other, async { outcome }).await, outcome);
            }
        }
        assert!(is_named());
        forgotten(own, other);
        assert!(!is_named());
    }
}
