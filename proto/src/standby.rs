//! A *standby* is a learner that an operator keeps as a copy in another region.
//!
//! Its name marks it, because etcd and every release of rusd store a name, and send it in their snapshots.

use crate::etcdserverpb::Member;

/// Whether a learner with this name is a standby.
pub fn is_standby_name(name: &str) -> bool {
    name == "standby" || name.ends_with("-standby")
}

impl Member {
    /// See the module. A member that was added by hand has no name until it has started.
    pub fn is_standby(&self) -> bool {
        self.is_learner && is_standby_name(&self.name)
    }

    /// Whether it counts against `--max-learners`.
    pub fn is_limited_learner(&self) -> bool {
        self.is_learner && !self.is_standby()
    }
}

/// The limit to put into the addition of a learner. Members apply it to all learners, so it includes the standbys.
pub fn learners_max(members: &[Member], configured: u32) -> u32 {
    let standbys = members.iter().filter(|it| it.is_standby()).count();
    configured.saturating_add(u32::try_from(standbys).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_with_the_mark_raises_the_limit() {
        for (name, is_learner, expected) in [
            ("standby", true, 2),
            ("m4-standby", true, 2),
            ("m4-standby", false, 1),
            ("standby-rusd-0", true, 1),
            ("hotstandby", true, 1),
            ("", true, 1),
        ] {
            let member = Member {
                name: name.to_owned(),
                is_learner,
                ..Member::default()
            };
            assert_eq!(learners_max(&[member], 1), expected, "{name}");
        }
    }
}
