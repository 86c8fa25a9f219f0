//! Places a stream by how much it has to send.
//!
//! On a task of its own, each message of a stream wakes two shared workers and then the connection's thread. On the
//! connection's task it wakes one thread, but a long burst would delay the connection's other calls. So a stream leaves
//! during a long burst, and returns after several short ones.

use super::{leave_connection, return_to_connection};
use std::task::Poll;

/// A longer burst moves its stream to a task of its own.
pub(super) const SHORT_BYTES: usize = 64 * 1024;
/// Each message counts as this much more. So a fan-out to the watches of one stream is a long burst.
const MESSAGE_BYTES: usize = 2 * 1024;
/// A stream returns after so many short bursts in a row. The response that precedes a replay is one.
pub(super) const CALM_BURSTS: usize = 8;

/// A burst is what a stream sends until it has nothing more.
#[derive(Debug, Default)]
pub struct Bursts {
    bytes: usize,
    short_in_a_row: usize,
}

impl Bursts {
    /// Pending if the stream must move before it sends more. Its new task polls it.
    pub fn poll_place(&self) -> Poll<()> {
        match self.bytes > SHORT_BYTES && leave_connection() {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    /// The stream begins a message.
    pub fn message(&mut self) {
        self.sent(MESSAGE_BYTES);
    }

    /// The stream hands `bytes` to its connection.
    pub fn sent(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// The stream has nothing more to send, and is about to wait.
    pub fn ended(&mut self) {
        self.short_in_a_row = match std::mem::take(&mut self.bytes) {
            0 => return,
            1..=SHORT_BYTES => CALM_BURSTS.min(self.short_in_a_row + 1),
            _ => 0,
        };
        if self.short_in_a_row == CALM_BURSTS {
            return_to_connection();
        }
    }
}
