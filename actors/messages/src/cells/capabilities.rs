//! The extensions of the peer protocol that a member's build understands. Members announce them in the handshake.

use std::fmt;

/// An extension of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Timestamps in heartbeats, and promises not to vote in their responses.
    ReadLease,
    /// `GET /rusd/facts`, for a diagnosis.
    Facts,
    /// Quotas and rate limits in the log and in snapshots.
    Policies,
    /// The notices of `--leader-priority`.
    LeaderPriority,
    /// Bounds on the history of a quota's prefix.
    HistoryBounds,
    /// The intended members of `--auto-membership` in the log.
    Membership,
    /// Health reports, and a full disk that raises no alarm while a quorum has room.
    Health,
    /// Receipts for entries that are not synced yet.
    Receipts,
    /// Forwarded proposals that are bound to a term.
    BoundProposals,
    /// Tunnels for the clients of a member that cannot follow the log.
    Relay,
    /// The remaining times of leases after a handover.
    LeaseTimes,
    /// Renewals and TTL queries in batches, on one connection to the leader.
    LeaseBatches,
}

/// The names in the handshake. A released name never changes its meaning.
const NAMES: &[(Capability, &str)] = &[
    (Capability::ReadLease, "read-lease"),
    (Capability::Facts, "facts"),
    (Capability::Policies, "policies"),
    (Capability::LeaderPriority, "leader-priority"),
    (Capability::HistoryBounds, "history-bounds"),
    (Capability::Membership, "membership"),
    (Capability::LeaseTimes, "lease-times"),
    (Capability::Health, "health"),
    (Capability::Receipts, "receipts"),
    (Capability::BoundProposals, "bound-proposals"),
    (Capability::Relay, "relay"),
    (Capability::LeaseBatches, "lease-batches"),
];

/// A set of capabilities. Its text is a list of names, separated by commas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(u64);

impl Capabilities {
    /// The capabilities of this build.
    pub fn own() -> Self {
        Self::matching(|_| true)
    }

    /// Ignores unknown names, which belong to later builds.
    pub fn parse(list: &str) -> Self {
        Self::matching(|name| list.split(',').any(|listed| listed.trim() == name))
    }

    fn matching(is_listed: impl Fn(&str) -> bool) -> Self {
        let listed = NAMES.iter().filter(|(_, name)| is_listed(name));
        Self(listed.fold(0, |bits, (capability, _)| bits | 1 << *capability as u64))
    }

    /// Whether the set has a capability.
    pub fn contains(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u64 != 0
    }
}

impl fmt::Display for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = NAMES.iter().filter(|(it, _)| self.contains(*it));
        let names: Vec<&str> = listed.map(|(_, name)| *name).collect();
        f.write_str(&names.join(","))
    }
}
