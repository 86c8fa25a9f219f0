//! The table of evidence. The first row that applies decides.

use rusd_messages::start_gate::already_bootstrapped;
use rusd_messages::{ClusterId, MemberId};
use std::fmt;

/// A finding, in the order of the table. A first `String` is a contact's peer URLs, unless the row says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// The restore was made for these other members.
    NotRestored(String),
    /// A listed member has not been asked yet.
    ListedUnasked,
    /// A listed member shows that this empty member has run before.
    Voted(MemberId),
    /// A caller shows that. An exit would forget it, and the next start might hear no call.
    Claimed(String, ClusterId),
    /// The same, and that caller has stopped answering since.
    ClaimedBySilent(String, ClusterId),
    /// The cluster of this empty member was restored on others.
    OwnRestoredCluster(String),
    /// The cluster of this member has had a leader. So this member begins nothing.
    OwnCluster,
    /// This member is empty, and a contact has data of another cluster.
    OtherData(String, ClusterId),
    /// This member is empty, and a caller of another cluster does not answer.
    SilentCaller(String, ClusterId),
    /// This member is empty, and a contact is still opening its data.
    Opening(String),
    /// This member is restored, and a contact follows a leader of another cluster or history.
    OtherLeader(String, ClusterId),
    /// This member is restored, and a contact without a leader has other data under the same cluster ID. That contact
    /// would tell this member that it has lost its data.
    OldMember(String),
    /// This member and a contact were restored into one cluster, from different data.
    OtherRestoredData(String),
    /// This member and a contact were restored into different clusters.
    OtherRestoredCluster(String, ClusterId),
    /// A caller has not been asked yet.
    CallerUnasked,
    /// The data directory, and the one beside it that has data of rusd.
    DataNearby(String, String),
    /// The data directory has nothing for `--adopt-etcd-data`. The second directory has.
    NothingToAdopt(String, Option<String>),
    /// The data directory is empty, and the archive has a backup.
    Backup(String),
    /// The archive cannot be listed, for this reason.
    ArchiveUnreadable(String),
    /// The members of an existing cluster have not had time to call.
    Listening,
    /// The archive has not been listed. This row is the last, so that a pass rests on a fresh listing.
    Unlisted,
}

/// What the member does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It begins as configured.
    Pass,
    /// It joins the cluster of this contact with an empty log. With a log of its own, it could elect another empty
    /// member.
    Join(String),
    /// It asks again soon. Nothing is wrong.
    Pending,
    /// It lists the archive, and asks again.
    List,
    /// It reports the evidence, and asks again.
    Wait(Evidence),
    /// It exits with the evidence.
    Exit(Evidence),
}

impl Evidence {
    pub(super) fn verdict(self) -> Verdict {
        match self {
            Self::OwnCluster => Verdict::Pass,
            Self::OwnRestoredCluster(urls) => Verdict::Join(urls),
            Self::ListedUnasked | Self::CallerUnasked | Self::Listening => Verdict::Pending,
            Self::Unlisted => Verdict::List,
            Self::NotRestored(_)
            | Self::Voted(_)
            | Self::DataNearby(..)
            | Self::NothingToAdopt(..) => Verdict::Exit(self),
            Self::Claimed(..)
            | Self::ClaimedBySilent(..)
            | Self::OldMember(_)
            | Self::OtherData(..)
            | Self::SilentCaller(..)
            | Self::Opening(_)
            | Self::OtherLeader(..)
            | Self::OtherRestoredData(_)
            | Self::OtherRestoredCluster(..)
            | Self::Backup(_)
            | Self::ArchiveUnreadable(_) => Verdict::Wait(self),
        }
    }
}

const REJOIN: &str = "Put this member's data back, or add it to that cluster (etcdctl member add) and start it with \
                      --initial-cluster-state=existing. To begin a new, empty cluster instead, stop the members of \
                      the old one and restart this member";
const RESTORE_ALIKE: &str = "Stop the members, and restore each from the same file, with its own --name and with the \
                             same --initial-cluster, --initial-cluster-token and --bump-revision";

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::NotRestored(members) => format!(
                "the data was restored for a cluster of {members}, which has neither this member's --name nor its peer \
                 URLs. It would serve apart from the other members that the flags list. Restore again with this \
                 member's --name, --initial-cluster and --initial-advertise-peer-urls. To serve alone, list only this \
                 member in --initial-cluster"
            ),
            Self::Voted(member) => already_bootstrapped(*member),
            Self::Claimed(urls, cluster) => format!(
                "this member has no data, but the member at {urls} knows it as a member of cluster {cluster}. {REJOIN}"
            ),
            Self::ClaimedBySilent(urls, cluster) => format!(
                "this member has no data, but the member at {urls} has known it as a member of cluster {cluster}, and \
                 is silent now. If that cluster is gone for good, restart this member to begin a new, empty one. \
                 Otherwise start the other members, and put this member's data back or replace the member"
            ),
            Self::OldMember(urls) => format!(
                "this member was restored, but the member at {urls} still runs on the old data. Stop that member, and \
                 restore it from the same file. To keep the old data instead, force that member \
                 (--force-new-cluster), and delete this member's data"
            ),
            Self::OtherData(urls, cluster) => format!(
                "this member has no data, but the member at {urls} has data of cluster {cluster}. If that member was \
                 restored, restore this one from the same file. {REJOIN}"
            ),
            Self::SilentCaller(urls, cluster) => format!(
                "this member has no data, but the member at {urls} has called it as a member of cluster {cluster}. \
                 {REJOIN}"
            ),
            Self::Opening(urls) => format!(
                "this member has no data, and the member at {urls} has data but does not run yet. If this lasts, see \
                 that member's log"
            ),
            Self::OtherLeader(urls, cluster) => format!(
                "this member was restored, but the member at {urls} still follows a leader of the old cluster \
                 {cluster}. Both clusters would accept writes. Stop the old members. To keep the old cluster instead, \
                 delete this member's data and replace the member"
            ),
            Self::OtherRestoredData(urls) => format!(
                "this member and the member at {urls} were restored from different data. {RESTORE_ALIKE}"
            ),
            Self::OtherRestoredCluster(urls, cluster) => format!(
                "the member at {urls} was restored into another cluster, {cluster}. {RESTORE_ALIKE}"
            ),
            Self::DataNearby(own, other) => format!(
                "--data-dir is {own}, which has no data, but {other} has the data of a stopped member. If that data is \
                 this member's, start with --data-dir {other}. To bootstrap a new, empty cluster, move it elsewhere"
            ),
            Self::NothingToAdopt(own, etcd) => format!(
                "--data-dir is {own}, which has nothing to adopt. {}. To bootstrap a new, empty cluster, remove \
                 --adopt-etcd-data",
                etcd.as_ref().map_or_else(
                    || "Give the data directory of the stopped etcd".to_owned(),
                    |it| format!("If etcd's data is this member's, start with --data-dir {it}")
                )
            ),
            Self::Backup(own) => format!(
                "--data-dir is {own}, which has no data, but the archive of --backup-url has a backup. Mount the \
                 volume, correct --data-dir or run `rusdutl backup restore`, and restart this member. With \
                 --restore-if-empty, a single member or all members of --auto-membership restore its newest state \
                 themselves. To start empty, set a new --backup-url"
            ),
            Self::ArchiveUnreadable(error) => format!(
                "this member has no data, and cannot tell whether the archive of --backup-url has a backup: {error}. \
                 Make the archive readable, or start without --backup-url"
            ),
            Self::OwnCluster | Self::OwnRestoredCluster(_) => "its cluster exists".to_owned(),
            Self::ListedUnasked | Self::CallerUnasked | Self::Unlisted | Self::Listening => {
                "looking for an existing cluster".to_owned()
            }
        })
    }
}
