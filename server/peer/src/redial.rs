//! When a stream is dialled again.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Notify;

/// At most ten dials a second (PP-10).
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The first pause after an established stream ends. A refused dial then shows that the peer's process has died.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A stream that ends sooner gets no short pause, so a peer that keeps closing streams causes no flood.
const HELD_MIN: Duration = Duration::from_secs(1);
/// A peer is absent after so many refused dials in a row. Its two streams take five seconds for them.
const ABSENT_REFUSALS: u32 = 100;
/// With [`PAUSE_MAX`], that is four dials a second. A member that has lost its data must hear one at its start gate.
const ABSENT_PAUSE: Duration = Duration::from_millis(150);

/// The pause before the next dial. `lasted` is the time from the last dial to its failure or the end of its stream.
pub(super) fn pause(previous: Option<Duration>, lasted: Duration) -> Duration {
    match previous {
        _ if lasted >= HELD_MIN => PAUSE_MIN,
        Some(previous) => PAUSE_MAX.min(previous * 3),
        None => PAUSE_MAX,
    }
}

/// Whether a peer's process has been gone for a while. Its streams are then dialled less often, and single messages are
/// dropped. A member that starts dials all others, and that ends the wait at once.
#[derive(Debug, Default)]
pub(super) struct Absence {
    refusals: AtomicU32,
    called: Notify,
}

impl Absence {
    pub(super) fn dialled(&self, is_refused: bool) {
        let refusals = self.refusals.load(Relaxed).saturating_add(1);
        (self.refusals).store(if is_refused { refusals } else { 0 }, Relaxed);
    }

    pub(super) fn holds(&self) -> bool {
        self.refusals.load(Relaxed) >= ABSENT_REFUSALS
    }

    /// A request has come in the peer's name, or its address has changed.
    pub(super) fn end(&self) {
        if self.refusals.swap(0, Relaxed) >= ABSENT_REFUSALS {
            self.called.notify_waiters();
        }
    }

    /// Lengthens the pause between two dials while the peer is absent.
    pub(super) async fn wait(&self) {
        let called = self.called.notified();
        if self.holds() {
            let _still_absent = tokio::time::timeout(ABSENT_PAUSE, called).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn only_an_absent_peer_is_dialled_rarely_and_its_call_ends_the_wait() {
        let (absence, began) = (Absence::default(), Instant::now());
        for _ in 0..ABSENT_REFUSALS {
            absence.dialled(true);
            absence.wait().await;
        }
        assert_eq!((began.elapsed(), absence.holds()), (ABSENT_PAUSE, true));
        tokio::join!(absence.wait(), async { absence.end() });
        assert_eq!((began.elapsed(), absence.holds()), (ABSENT_PAUSE, false));
    }
}
