//! Measures the round trip to a peer, and the difference between the two clocks.

use super::Remote;
use crate::{dial, events, metrics};
use bytes::Bytes;
use http::Method;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

/// How often a member is asked how quickly it answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// How far the clocks of two members may be apart without a warning, as in etcd.
const DRIFT_MAX: Duration = Duration::from_secs(1);

impl Remote {
    /// Measures now and then how long it takes to answer, and how far off its clock is (PP-35).
    pub(super) async fn probe(self: Arc<Self>) {
        let (mut was_off, mut was_healthy) = (false, true);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let asked = Instant::now();
            let answer = self.ask(Method::GET, dial::PROBE_PATH, Bytes::new()).await;
            if let (Err(error), true) = (&answer, was_healthy) {
                events::unhealthy(self.id, error);
            }
            was_healthy = answer.is_ok();
            if !was_healthy {
                // A stream to a frozen or cut-off peer takes writes until its buffers are full.
                metrics::send_failed(self.id);
            }
            if let Ok((_, body)) = answer {
                let theirs = clock_of(&body);
                let time_ms = theirs.and_then(|it| u64::try_from(it.as_millisecond()).ok());
                if let Some(time_ms) = time_ms.filter(|_| asked.elapsed() < DRIFT_MAX) {
                    let now_ms = self.shared.clock.now_ms();
                    self.shared.connections.note_clock(self.id, now_ms, time_ms);
                }
                let drift =
                    theirs.map(|it| jiff::Timestamp::now().duration_since(it).unsigned_abs());
                let drift = drift.filter(|drift| *drift > DRIFT_MAX + asked.elapsed());
                if let Some(drift) = drift.filter(|_| !was_off) {
                    // etcd's words. Signed tokens, the backup's times and readers of logs depend on clocks that agree.
                    warn!("remote-peer-id" = %self.id, "clock-drift" = ?drift, "prober found high clock drift");
                }
                was_off = drift.is_some();
                let seconds = asked.elapsed().as_secs_f64();
                let to = self.id.to_string();
                metrics::ROUND_TRIP
                    .with_label_values(&[&to])
                    .observe(seconds);
            }
        }
    }
}

/// The peer's time in the answer to a probe.
fn clock_of(answer: &[u8]) -> Option<jiff::Timestamp> {
    let answer: serde_json::Value = serde_json::from_slice(answer).ok()?;
    answer["Now"].as_str()?.parse().ok()
}
