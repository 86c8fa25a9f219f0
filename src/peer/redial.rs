//! When a stream is dialled again.

use std::time::Duration;

/// At most ten dials a second (PP-10).
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The first pause after an established stream ends. A refused dial then shows that the peer's process has died.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A stream that ends sooner gets no short pause, so a peer that keeps closing streams causes no flood.
const HELD_MIN: Duration = Duration::from_secs(1);

/// The pause before the next dial. `lasted` is the time from the last dial to its failure or the end of its stream.
pub(super) fn pause(previous: Option<Duration>, lasted: Duration) -> Duration {
    match previous {
        _ if lasted >= HELD_MIN => PAUSE_MIN,
        Some(previous) => PAUSE_MAX.min(previous * 3),
        None => PAUSE_MAX,
    }
}
