//! Which policies a member's program supports, and how the cluster remembers that while the member is down.
//!
//! Each start of a member publishes an incarnation, whose mark is opaque to others. This build states its support in
//! the upper half of the mark. Every release replicates and stores that unchanged. The next start of any rusd replaces
//! it, a start of etcd deletes it, and a revert drops it.

use rusd_proto::Incarnation;

/// The upper 24 bits of a mark that states its support. The next 8 bits are the level.
const TAG: u64 = 0x70_6f_6c;
/// The level of a build that has all policies, and puts the key of a lock again when a call adopts it.
const ADOPTION_LEVEL: u64 = 3;

/// Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Support {
    /// etcd, and rusd through release d290ad7.
    Nothing = 0,
    /// Quotas and rate limits, as in release 2ff4538.
    Policies = 1,
    /// Bounds on history too.
    HistoryBounds = 2,
}

impl Support {
    /// That of this build.
    pub const OWN: Self = Self::HistoryBounds;

    /// That of a peer, by the capabilities in its handshake.
    pub fn announced(has_policies: bool, has_history_bounds: bool) -> Self {
        match (has_policies, has_history_bounds) {
            (false, _) => Self::Nothing,
            (true, false) => Self::Policies,
            (true, true) => Self::HistoryBounds,
        }
    }

    /// The mark for a new incarnation.
    pub fn mark(self, random: u32) -> u64 {
        (TAG << 40) | ((self as u64) << 32) | u64::from(random)
    }

    /// The mark for a new incarnation of this build.
    pub fn own_mark(random: u32) -> u64 {
        Incarnation::ADMISSION_MARK | u64::from(random)
    }

    /// Whether a start of a member has stated that its `Lock` and `Campaign` put an adopted key again.
    pub fn puts_adopted_keys(incarnation: Incarnation) -> bool {
        incarnation.mark >> 40 == TAG && (incarnation.mark >> 32) & 0xff >= ADOPTION_LEVEL
    }

    /// What a start of a member has stated. Releases through 2ff4538 state nothing.
    pub fn stated_by(incarnation: Incarnation) -> Option<Self> {
        let level = match (incarnation.mark >> 32) & 0xff {
            0 => Self::Nothing,
            1 => Self::Policies,
            _ => Self::HistoryBounds,
        };
        (incarnation.mark >> 40 == TAG).then_some(level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tagged_mark_states_support() {
        let stated = |mark| Support::stated_by(Incarnation { number: 1, mark });
        assert_eq!(Support::OWN.mark(7), 0x706f_6c02_0000_0007);
        assert_eq!(stated(Support::OWN.mark(u32::MAX)), Some(Support::OWN));
        assert_eq!(Support::own_mark(7), 0x706f_6c04_0000_0007);
        assert_eq!(stated(Support::own_mark(7)), Some(Support::OWN));
        assert_eq!(stated(0x706f_6c09_0000_0007), Some(Support::OWN));
        assert_eq!(stated(0x00c0_ff02_00c0_ffee), None);
    }
}
