//! Tells apart states that were restored from different data.

use rusd_storage::engine::Tally;
use rusd_storage::{At, StorageResult};

use super::StateMachine;

impl StateMachine {
    /// A hash of the logical state without its members. It is never 0, and is the same for each engine and each tool
    /// that restores one file. Members of different releases compare it, so its inputs must not change.
    ///
    /// It reads the whole history, unless the state has only one member, which has no other state to differ from.
    pub fn fingerprint(&self) -> StorageResult<u64> {
        let (view, mut sum) = (self.views(), Tally::default());
        if self.members.list().len() > 1 {
            let keys = view.hash_kv(At::Newest)?;
            sum.add(b"keys", &keys.hash.to_be_bytes());
            sum.add(b"revision", &keys.revision.0.to_be_bytes());
            sum.add(b"compacted", &keys.compact_revision.0.max(0).to_be_bytes());
        }
        let digest = self.digests.newest();
        sum.add(b"leases", &digest.leases.sum.to_be_bytes());
        sum.add(b"alarms", &digest.alarms.sum.to_be_bytes());
        sum.add(b"auth", &digest.auth.sum.to_be_bytes());
        sum.add(b"policies", &self.policies.load().encode());
        // Release 2.0.0 and `etcdutl` set no mark, and their members must not pass for marked ones.
        if self.raising.state.due().is_some() {
            sum.add(b"raise", b"");
        }
        Ok((sum.sum as u64).max(1))
    }
}
