//! Recognizes the WAL that `etcdutl snapshot restore` and its library write.
//!
//! It is one file: the checksum seed, the IDs, the empty snapshot, one entry of term 1 that adds each member, a hard
//! state that commits them and votes for the first, and a snapshot at the last. Zeros follow. etcd appends to that file
//! before it votes or stores an entry, so a member with exactly this WAL has promised nothing.

use prost::Message;
use rusd_bbolt::Source;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::derived_ids;
use rusd_proto::ids::MemberId;
use rusd_proto::raftpb::{Entry, EntryType};

use crate::schema::{SmallTrees, conf_state};
use crate::wal::{CRC, ENTRY, HARD_STATE, HardState, IDS, Ids, Records, SNAPSHOT, Snapshot};

/// Whether the WAL is exactly what a restore wrote for this backend.
pub(super) fn is_untouched<S: Source>(files: &[(String, S)], backend: &SmallTrees) -> bool {
    let [(name, file)] = files else {
        return false;
    };
    Records::new(name, file, false, None).is_ok_and(|records| matches(records, backend).is_some())
}

fn matches(mut records: Records<'_>, backend: &SmallTrees) -> Option<()> {
    let require = |holds: bool| holds.then_some(());
    let mut next = |kind| {
        let record = records.read().ok()??;
        (record.kind == kind).then_some(record.data)
    };
    let mut listed = conf_state(&backend.roster.members);
    listed.voters.sort_unstable();
    let (voters, applied) = (&listed.voters, backend.standing.applied);
    let last = voters.len() as u64;
    require(listed.learners.is_empty() && (applied.index, applied.term) == (last, 1))?;

    next(CRC)?;
    let ids = Ids::decode(next(IDS)?).ok()?;
    let founders: Vec<_> = voters.iter().copied().map(MemberId).collect();
    require(voters.contains(&ids.member) && derived_ids::cluster_id(&founders).0 == ids.cluster)?;
    require(Snapshot::decode(next(SNAPSHOT)?).ok()?.index == 0)?;
    for (id, index) in founders.iter().zip(1..) {
        let entry = Entry::decode(next(ENTRY)?).ok()?;
        let kind = EntryType::EntryConfChange as i32;
        require((entry.r#type, entry.index, entry.term) == (kind, index, 1))?;
        let change = ConfChange::decode(&entry.data).ok()?;
        require(change.id == *id && matches!(change.change, Change::Add { .. }))?;
    }
    let HardState { term, vote, commit } = HardState::decode(next(HARD_STATE)?).ok()?;
    require((term, Some(&vote), commit) == (1, voters.first(), last))?;
    let snapshot = Snapshot::decode(next(SNAPSHOT)?).ok()?;
    require((snapshot.index, snapshot.term) == (last, 1) && snapshot.conf?.voters == *voters)?;
    require(records.read().ok()?.is_none() && records.rest().ok()?.is_empty())
}
