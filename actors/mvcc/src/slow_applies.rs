//! The log of what took longer to apply than `--warning-apply-duration` (G-12).

use bytes::Bytes;
use prost::Message;
use rusd_messages::operations;
use rusd_proto::{ApplyReply, loggable};
use rusd_state::Applied;
use std::cell::Cell;
use std::time::Duration;
use tracing::warn;

/// What is slow in a batch of entries.
pub(crate) struct SlowApplies {
    expected: Duration,
    /// Whether an entry was logged.
    found: Cell<bool>,
}

impl SlowApplies {
    /// Looks for what takes longer than this.
    pub(crate) fn over(expected: Duration) -> Self {
        Self {
            expected,
            found: Cell::new(false),
        }
    }

    fn is_slow(&self, took: Duration) -> bool {
        took > self.expected
    }

    /// An entry was applied.
    pub(crate) fn entry(&self, took: Duration, request: Option<&Bytes>, applied: &Applied) {
        if !self.is_slow(took) {
            return;
        }
        self.found.set(true);
        operations::count_slow_apply();
        let size = applied.result.as_ref().ok().map(reply_bytes);
        warn!(
            took = ?took,
            "expected-duration" = ?self.expected,
            prefix = "",
            request = request.map(loggable::proposal).unwrap_or_default(),
            response = size.map(|bytes| format!("size:{bytes}")).unwrap_or_default(),
            error = applied.result.as_ref().err().map(ToString::to_string),
            "apply request took too long"
        );
    }

    /// A batch of entries was applied, and its effects performed. If none of them was slow, their number was, or what
    /// followed from them.
    pub(crate) fn batch(&self, took: Duration, entries: usize, through: u64) {
        if !self.is_slow(took) || self.found.get() {
            return;
        }
        operations::count_slow_apply();
        warn!(
            took = ?took,
            "expected-duration" = ?self.expected,
            prefix = "batch ",
            request = format!("entries:{entries} through:{through}"),
            "apply request took too long"
        );
    }
}

fn reply_bytes(reply: &ApplyReply) -> usize {
    match reply {
        ApplyReply::Put(response) => response.encoded_len(),
        ApplyReply::DeleteRange(response) => response.encoded_len(),
        ApplyReply::Txn(response) => response.encoded_len(),
        ApplyReply::Compact(response) => response.encoded_len(),
        ApplyReply::LeaseGrant(response) => response.encoded_len(),
        ApplyReply::LeaseRevoke(response) => response.encoded_len(),
        ApplyReply::LeaseCheckpoint(response) => response.encoded_len(),
        ApplyReply::Alarm(response) => response.encoded_len(),
        ApplyReply::LoggedIn(_) | ApplyReply::Done => 0,
    }
}
