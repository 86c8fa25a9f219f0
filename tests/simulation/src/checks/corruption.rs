//! The corruption checks report a member whose data differs, and nothing while all members have the same.

use rusd_messages::MemberId;

/// See the module.
#[derive(Default)]
pub struct Corruption {
    /// The member whose engine was altered. From then on keys and hashes are not compared with the model.
    pub victim: Option<MemberId>,
    /// Whether its alarm was applied, or it refused to serve.
    pub is_found: bool,
    /// Whether any CORRUPT alarm was applied.
    pub has_alarm: bool,
}

impl Corruption {
    /// A leader proposes the alarm for a member. If some hash is missing there may be no majority to go by.
    pub fn blamed(&self, member: MemberId, has_all_hashes: bool) {
        let is_right = |victim| victim == member || !has_all_hashes;
        assert!(
            self.victim.is_some_and(is_right),
            "a false CORRUPT alarm for {member}"
        );
    }

    /// The alarm for a member is applied.
    pub fn alarm(&mut self, member: MemberId) {
        self.has_alarm = true;
        self.is_found |= self.victim == Some(member);
    }

    /// A starting member refuses to serve, because these members have other keys.
    pub fn refused(&mut self, member: MemberId, others: &[MemberId]) {
        assert!(
            self.victim
                .is_some_and(|victim| victim == member || others == [victim]),
            "{member} refuses to serve, and has the same data as {others:?}"
        );
        self.is_found |= self.victim == Some(member);
    }
}
