//! The etcd version that this start of the member reports.

use super::parts::{MembersParts, RequestParts};
use rusd_disk::{Disk, DiskError};
use rusd_messages::MemberId;
use rusd_process::metrics::Facts;
use rusd_proto::apply_mode::ApplyMode;
use rusd_proto::release::Release;
use rusd_raft::log::Inherited;
use rusd_settings::ReportedVersion;
use rusd_state::Members;
use tracing::info;

/// What the store says about the cluster.
#[derive(Clone, Copy, Default)]
struct Stored {
    cluster: Option<Release>,
    downgrade: Option<Release>,
    mode: ApplyMode,
    has_etcd: bool,
}

impl Stored {
    fn of(members: &Members, mode: ApplyMode, own: MemberId) -> Self {
        let mut started = members
            .list()
            .iter()
            .filter(|it| !it.client_ur_ls.is_empty());
        Self {
            cluster: members.cluster_version().and_then(Release::of_cluster),
            downgrade: members.downgrade_target().and_then(Release::of_cluster),
            mode,
            has_etcd: started
                .any(|it| it.id != own.0 && !members.incarnations().contains_key(&MemberId(it.id))),
        }
    }

    /// The version to keep from now on. `given` is `--report-version`.
    fn keep(self, kept: Option<Release>, given: Option<Release>) -> Option<Release> {
        let of = |cluster: Option<Release>| self.mode.release(cluster?.minor);
        let Some(kept) = kept else {
            let is_from_etcd = self.has_etcd || self.mode != ApplyMode::NEWEST;
            return given.or(of(self.cluster)).filter(|_| is_from_etcd);
        };
        let lower = self.downgrade.filter(|target| *target < kept.cluster());
        let higher = self
            .cluster
            .filter(|cluster| *cluster > kept && self.downgrade.is_none());
        given.or(of(lower.or(higher))).or(Some(kept))
    }
}

/// Updates the version that the log keeps, and passes it, the apply modes and the policies on to their users.
pub(super) fn settle(
    disk: &mut Disk,
    requests: &mut RequestParts,
    members: &mut MembersParts,
    facts: &mut Facts,
) -> Result<(), DiskError> {
    requests.modes = disk.machine.mode_view();
    requests.policies = disk.machine.policy_view();
    let mode = disk.machine.modes().current;
    let stored = Stored::of(disk.machine.members(), mode, disk.identity.member);
    let before = rusd_disk::inherited::read(&disk.log)?;
    let given = requests
        .is_version_given
        .then(|| requests.version.release());
    let version = stored.keep(before.version, given);
    if version != before.version {
        disk.log.inherit(Inherited { version, ..before })?;
    }
    if let Some(version) = version.and_then(ReportedVersion::of) {
        if version < requests.version {
            info!(%version, "apply-mode" = %mode, "reporting the cluster's etcd version; --report-version raises it");
        }
        (requests.version, facts.version) = (version, version);
        members.cluster_version.minor = version.minor().into();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_14_a_kept_version_changes_only_with_the_flag_or_the_cluster() {
        let release = |text: &str| text.parse::<Release>().ok();
        for (kept, given, cluster, downgrade, has_etcd, expected) in [
            ("", "", "3.6", "", false, ""),
            ("", "", "3.6", "", true, "3.6.14"),
            ("", "3.6.5", "3.6", "", true, "3.6.5"),
            ("", "3.6.5", "3.6", "", false, ""),
            ("3.6.5", "", "3.6", "", false, "3.6.5"),
            ("3.6.5", "", "", "", false, "3.6.5"),
            ("3.6.5", "3.7.1", "3.6", "", false, "3.7.1"),
            ("3.7.1", "", "3.6", "", false, "3.7.1"),
            ("3.6.5", "", "3.7", "", false, "3.7.1"),
            ("3.7.1", "", "3.6", "3.6", false, "3.6.14"),
            ("3.6.14", "", "3.7", "3.6", false, "3.6.14"),
        ] {
            let stored = Stored {
                cluster: release(cluster),
                downgrade: release(downgrade),
                has_etcd,
                ..Stored::default()
            };
            let keeps = stored.keep(release(kept), release(given));
            assert_eq!(
                keeps,
                release(expected),
                "{kept} {given} {cluster} {downgrade}"
            );
        }
    }
}
