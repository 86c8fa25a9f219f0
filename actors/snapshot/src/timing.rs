//! Timeouts and pauses.

use rusd_messages::Reply;

/// The interval of catch-up requests, and the pause after a failure.
pub(crate) const RETRY_MS: u64 = 500;

/// The long timeouts, in milliseconds. The simulator shortens them.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// How long either side waits for the other before it abandons the transfer.
    pub peer_ms: u64,
    /// The pause after the receiver ran out of disk space.
    pub no_space_ms: u64,
    /// How long a pin may outlive its last page. A receiver that lost the page asks again after its request times out.
    pub linger_ms: u64,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            peer_ms: 30_000,
            no_space_ms: 30_000,
            linger_ms: 12_000,
        }
    }
}

/// A reply that is held back until a deadline.
#[derive(Debug)]
pub(crate) struct Delayed<T>(Option<(u64, Reply<T>, T)>);

impl<T> Delayed<T> {
    pub(crate) const NONE: Self = Self(None);

    pub(crate) fn until(due_ms: u64, reply: Reply<T>, value: T) -> Self {
        Self(Some((due_ms, reply, value)))
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.0.as_ref().map(|(due_ms, ..)| *due_ms)
    }

    /// Sends the reply if it is due.
    pub(crate) fn tick(&mut self, now_ms: u64) {
        if let Some((_, reply, value)) = self.0.take_if(|(due_ms, ..)| *due_ms <= now_ms) {
            reply.send(value);
        }
    }

    /// Takes the reply, to send another value now.
    pub(crate) fn take(&mut self) -> Option<Reply<T>> {
        self.0.take().map(|(_, reply, _)| reply)
    }
}
