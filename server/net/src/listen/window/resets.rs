//! Bounds the streams that `h2` remembers after it has reset them.
//!
//! `h2` keeps each for 5 s, so that it can ignore late frames. Its limit is twice `--max-concurrent-streams`, which by
//! default is no limit, and hyper cannot set another. So a connection with too many resets is read more slowly.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Resets that delay nothing.
pub(super) const BURST: u32 = 8192;
/// The time that each further one takes.
pub(super) const INTERVAL: Duration = Duration::from_micros(250);
/// One read opens fewer streams than this pays for. Longer pauses would only follow the end of streams that were open.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A token bucket for one connection.
#[derive(Debug, Default)]
pub(super) struct Resets {
    /// When the bucket is full again.
    full_at: Option<Instant>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Resets {
    pub(super) fn count(&mut self, resets: u32) {
        let (now, burst) = (Instant::now(), INTERVAL * BURST);
        let owed = self.full_at.map_or(Duration::ZERO, |it| it - now);
        let owed = (owed + INTERVAL * resets).min(burst + PAUSE_MAX);
        self.full_at = Some(now + owed);
        self.pause = owed
            .checked_sub(burst)
            .map(|it| Box::pin(sleep_until(now + it)));
    }

    /// Ready when the connection may be read.
    pub(super) fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        Poll::Ready(())
    }
}
