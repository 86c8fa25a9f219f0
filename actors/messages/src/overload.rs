//! Why a member answers `too many requests`.
//!
//! The counts are plain integers that nothing reads but a scrape, so a pure core may add to them.

use rusd_proto::EtcdError;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $label:literal,)*) => {
        /// A bound that a request has met.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Overload {
            $($(#[$doc])* $variant,)*
        }

        const REASONS: &[(Overload, &str)] = &[$((Overload::$variant, $label),)*];
    };
}

reasons! {
    /// The memory use is too high for a write that adds data.
    WriteMemory = "write_memory",
    /// A large request found no memory.
    RequestMemory = "request_memory",
    /// A large response found no memory.
    ResponseMemory = "response_memory",
    /// A response is too large for the memory limit.
    ResponseSize = "response_size",
    /// Too many calls are open.
    Calls = "calls",
    /// The registered watches take all of their memory.
    Watches = "watches",
    /// A write found no place in the scheduler's queue, or waited too long.
    WriteQueue = "write_queue",
    /// A write waited too long for disk space.
    DiskSpace = "disk_space",
    /// The state machine is too far behind the log.
    ApplyBacklog = "apply_backlog",
    /// Too many proposals wait for a quorum.
    Proposals = "proposals",
    /// Too many reads wait for a reader or for the leader.
    Reads = "reads",
    /// Too many passwords wait to be hashed.
    Logins = "logins",
    /// Too many lease renewals wait.
    Renewals = "renewals",
    /// Too many snapshots are being downloaded.
    Snapshots = "snapshots",
    /// An actor's mailbox is full, or too many callers wait for one of its operations.
    Mailbox = "mailbox",
}

static COUNTS: [AtomicU64; REASONS.len()] = [const { AtomicU64::new(0) }; REASONS.len()];

impl Overload {
    /// Counts a refusal.
    pub fn count(self) {
        COUNTS[self as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a refusal, and returns its error.
    #[cold]
    pub fn refuse(self) -> EtcdError {
        self.count();
        EtcdError::TooManyRequests
    }

    /// The label of each reason, and its refusals since the process started.
    pub fn counts() -> impl Iterator<Item = (&'static str, u64)> {
        let counts = COUNTS.iter().map(|it| it.load(Ordering::Relaxed));
        REASONS.iter().map(|(_, label)| *label).zip(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_counts_under_its_own_label() {
        let count = || Overload::counts().find(|(label, _)| *label == "snapshots");
        assert_eq!(count(), Some(("snapshots", 0)));
        assert_eq!(Overload::Snapshots.refuse(), EtcdError::TooManyRequests);
        assert_eq!(count(), Some(("snapshots", 1)));
    }
}
