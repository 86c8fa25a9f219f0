//! Checks that a WAL and a backend are those of one cluster.
//!
//! Only the WAL has the cluster and member IDs. The backend lists the members, whose IDs differ between clusters.

use std::collections::BTreeSet;

use rusd_bbolt::Source;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use thiserror::Error;

use super::log::Wal;
use crate::schema::SmallTrees;
use crate::{BackupError, Image};

/// Why a WAL must not be applied to a backend. The texts say "it": the caller names the directory.
#[derive(Debug, Error)]
pub enum PairError {
    /// One of them cannot be read.
    #[error(transparent)]
    Unreadable(#[from] BackupError),
    /// They are not those of one cluster.
    #[error("its write-ahead log {0}")]
    Foreign(String),
}

/// A WAL and a backend of one cluster.
pub struct Pair {
    /// The member that wrote the WAL.
    pub member: MemberId,
    /// The members that the backend lists.
    pub members: Vec<Member>,
}

/// A member that a name and peer URLs fit better than `own`. A member may have changed either, but not to those of
/// another member.
pub fn closer_member<'a>(
    members: &'a [Member],
    own: MemberId,
    name: Option<&str>,
    urls: &[String],
) -> Option<&'a Member> {
    let likeness = |member: &Member| {
        let has_url = member.peer_ur_ls.iter().any(|url| urls.contains(url));
        u8::from(Some(member.name.as_str()) == name) + u8::from(has_url)
    };
    let own = members.iter().find(|member| member.id == own.0);
    let own = own.map_or(0, likeness);
    members.iter().find(|member| likeness(member) > own)
}

/// Checks that the WAL files, oldest first, belong to the backend.
pub fn check_pair<S: Source>(backend: &dyn Source, wal: &[(String, S)]) -> Result<Pair, PairError> {
    let trees = Image::open(backend)?.small_trees()?;
    let applied = trees.standing.applied;
    let mut wal = Wal::skim(wal, applied.index)?;
    check_members(&trees, &wal).map_err(PairError::Foreign)?;
    wal.check_term(applied).map_err(PairError::Foreign)?;
    Ok(Pair {
        member: MemberId(wal.ids.unwrap_or_default().member),
        members: trees.roster.members,
    })
}

/// Compares the members that the WAL knows with those of the backend. The error continues "its write-ahead log".
pub(super) fn check_members(backend: &SmallTrees, wal: &Wal) -> Result<(), String> {
    let (table, applied) = (&backend.roster, backend.standing.applied.index);
    let listed: BTreeSet<u64> = table.members.iter().map(|member| member.id).collect();
    // A backend that has applied nothing fits every WAL.
    let Some(ids) = wal.ids.filter(|_| !listed.is_empty()) else {
        return Ok(());
    };
    let is_known = |id: &u64| listed.contains(id) || table.removed.contains(&MemberId(*id));
    let changed = |after, is_wanted: fn(&Change) -> bool| -> BTreeSet<u64> {
        let changes = wal.changes_after(after);
        let changes = changes.filter(|change| is_wanted(&change.change));
        changes.map(|change| change.id.0).collect()
    };
    let added = |after| changed(after, |change| matches!(change, Change::Add { .. }));
    let removed = changed(0, |change| *change == Change::Remove);
    let earlier = earlier_members(wal, applied);

    let is_joining = !earlier.is_empty() && added(applied).contains(&ids.member);
    let unlisted = earlier.difference(&removed).find(|id| !is_known(id));
    let all_added = added(0);
    let unlogged = listed.difference(&all_added).next();
    let unlogged = unlogged.filter(|_| wal.snapshot().index == 0 && wal.covers(0, applied));
    let difference = match (unlisted, unlogged) {
        _ if !is_known(&ids.member) && !is_joining => {
            "its backend does not list that member".to_owned()
        }
        (Some(id), _) => format!("it has a member {id:x} that its backend does not know"),
        (_, Some(id)) => format!("it never added the member {id:x} that its backend lists"),
        (None, None) => return Ok(()),
    };
    Err(format!(
        "belongs to member {:x} of cluster {:x}, and {difference}",
        ids.member, ids.cluster
    ))
}

/// Members that the cluster certainly had at or before `applied`: those of a snapshot, or else the founders.
fn earlier_members(wal: &Wal, applied: u64) -> BTreeSet<u64> {
    let mut snapshots = wal.snapshots().rev();
    let snapshot = snapshots.find(|snapshot| (1..=applied).contains(&snapshot.index));
    if let Some(snapshot) = snapshot {
        let conf = snapshot.conf.clone().unwrap_or_default();
        return conf.voters.into_iter().chain(conf.learners).collect();
    }
    // The empty entry of the first leader follows the founders.
    let changes = wal.changes.iter().zip(1..=applied);
    let founders = changes.take_while(|((at, _), index)| at == index);
    let founders = founders.filter_map(|((_, data), _)| ConfChange::decode(data).ok());
    founders.map(|change| change.id.0).collect()
}
