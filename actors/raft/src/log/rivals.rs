//! What the log records so that two clusters do not serve in one place, and the overrule of such a stop.

use super::state::{BOOTSTRAPPED_KEY, FORK_NOTE, REPLACED_KEY};
use super::{Append, Log, LogError, REGION};
use rusd_messages::MemberId;
use rusd_messages::rival::overrule_flag;

impl Log {
    /// The members of the cluster that this member's restore has replaced.
    pub fn replaced(&self) -> Vec<MemberId> {
        let bytes = self.engine.get(REGION, REPLACED_KEY).unwrap_or_default();
        let ids = bytes.as_chunks().0.iter();
        ids.map(|it| MemberId(u64::from_be_bytes(*it))).collect()
    }

    /// Records them.
    pub fn note_replaced(&self, members: &[MemberId]) -> Result<(), LogError> {
        let ids = members.iter().flat_map(|it| it.0.to_be_bytes());
        self.write_synced(REPLACED_KEY, ids.collect(), None)
    }

    /// When this member has bootstrapped a cluster alone, in Unix seconds.
    pub fn bootstrapped_alone_s(&self) -> Option<i64> {
        let bytes = self.engine.get(REGION, BOOTSTRAPPED_KEY)?;
        Some(i64::from_be_bytes(bytes.try_into().ok()?))
    }

    /// Records that.
    pub fn note_bootstrapped_alone(&self, time_s: i64) -> Result<(), LogError> {
        self.write_synced(BOOTSTRAPPED_KEY, time_s.to_be_bytes().to_vec(), None)
    }

    /// Whether this member has stopped for another cluster, and has printed this code.
    pub fn has_stop(&self, code: &str) -> bool {
        self.lost.starts_with(FORK_NOTE) && self.lost.contains(&overrule_flag(code))
    }

    /// Clears that stop. No claim stops this member again.
    pub fn overrule_stop(&mut self) -> Result<(), LogError> {
        self.write_synced(BOOTSTRAPPED_KEY, Vec::new(), Some(String::new()))?;
        self.lost.clear();
        Ok(())
    }

    fn write_synced(
        &self,
        key: &[u8],
        value: Vec<u8>,
        lost: Option<String>,
    ) -> Result<(), LogError> {
        let append = Append {
            vote: Some(self.vote),
            lost,
            must_sync: true,
            ..Append::default()
        };
        self.writer().write_notes(&append, &[(key, value)])
    }
}
