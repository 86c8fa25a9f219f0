//! What operators read in the log about members, alarms and the cluster version.

use crate::reconciler::{MembersConfig, TooOld};
use rusd_messages::members::AlarmChange;
use rusd_messages::{MemberId, Published, fatal};
use rusd_proto::etcdserverpb::{AlarmMember, AlarmType};

/// The replicated state says `now` what it did not say `before`.
pub(crate) fn changes(before: &Published, now: &Published) {
    if before.cluster_version != now.cluster_version {
        let to = now.cluster_version.as_deref().unwrap_or("unknown");
        if now.downgrade_target == now.cluster_version {
            // etcd's guide has operators wait for these words.
            tracing::info!("target-version" = to, "The server is ready to downgrade");
        }
    }
    for member in &before.members {
        let id = MemberId(member.id);
        if before.looks_like_etcd(member) && now.incarnations.contains_key(&id) {
            tracing::info!(member = %id, "a member previously detected as etcd now reports that it runs rusd");
        }
    }
    if before.downgrade_target.is_some() && now.downgrade_target.is_none() {
        tracing::info!("cluster downgrade is no longer in progress");
    }
}

/// The name of an alarm's kind, as etcd prints it.
pub(crate) fn kind_name(alarm: &AlarmMember) -> &'static str {
    AlarmType::try_from(alarm.alarm).map_or("unknown", |kind| kind.as_str_name())
}

/// An alarm was raised or disarmed.
pub(crate) fn alarm(change: &AlarmChange) {
    let (alarm, from) = (
        kind_name(&change.alarm),
        format!("{:x}", change.alarm.member_id),
    );
    if change.raised {
        tracing::warn!(alarm, from, "alarm raised");
    } else {
        tracing::warn!(alarm, from, "alarm disarmed");
    }
}

/// This member has disarmed its NOSPACE alarm.
pub(crate) fn cleared(used_bytes: u64) {
    tracing::info!(
        "used-bytes" = used_bytes,
        "space is available again; cleared NOSPACE"
    );
}

/// This leader has disarmed the NOSPACE alarm of a removed member.
pub(crate) fn cleared_for_removed(member: rusd_messages::MemberId) {
    tracing::info!(%member, "cleared the NOSPACE alarm of a removed member");
}

/// That has failed, and is retried.
pub(crate) fn not_cleared(error: &dyn std::fmt::Display) {
    tracing::warn!(%error, "cannot clear NOSPACE yet");
}

/// This member can serve.
pub(crate) fn joined(config: &MembersConfig) {
    tracing::info!(
        "local-member-id" = %config.member,
        name = config.name,
        "client-urls" = ?config.client_urls,
        "published local member to cluster through raft"
    );
}

/// This member has learned of its removal: from a peer, or else from its own log.
pub fn removed(by: Option<MemberId>) {
    const REMOVED: &str = "the member has been permanently removed from the cluster";
    // Start scripts match etcd's words in both lines.
    tracing::warn!(
        error = REMOVED,
        "reported-by" = by.map(|peer| peer.to_string()),
        "{REMOVED}"
    );
    tracing::warn!(
        remedy = "move the directory aside and add the member again. If the cluster was forced, the directory may have \
                  writes that the cluster lacks: save them with `rusdutl snapshot export`. Do not force this member \
                  while another cluster is in use, because that can stop the other cluster",
        "data-dir used by this member must be removed"
    );
}

/// This removed member keeps voting, because these voters have not reported its removal.
pub(crate) fn exit_delayed(voters: &[MemberId]) {
    let voters: Vec<String> = voters.iter().map(ToString::to_string).collect();
    tracing::warn!(
        ?voters,
        "timeout-seconds" = crate::participation::REMOVAL_TIMEOUT_MS / 1_000,
        remedy = "start these voters, and keep this member's data until they have a leader",
        "this removed member keeps voting until a quorum of the remaining voters has stored its removal"
    );
}

/// The etcd members run these releases, which apply some requests differently.
pub(crate) fn patches_disagree(
    releases: &std::collections::BTreeSet<rusd_proto::release::Release>,
) {
    let versions: Vec<String> = releases.iter().map(ToString::to_string).collect();
    tracing::warn!(
        ?versions,
        "the etcd members run patches that apply some requests differently; run the same patch on all of them"
    );
}

/// Ends the process: a member that does not speak the cluster's version would misread its log.
pub(crate) fn refuse(TooOld { cluster, member }: TooOld) -> ! {
    let error = format!(
        "the cluster is at version {cluster}, and this member is started as version {member}, which is lower: \
         start it as version {cluster} or later"
    );
    fatal("joining the cluster", &error)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::version::ClusterVersion;
    use rusd_messages::Fatal;

    #[test]
    fn o_14_a_cluster_that_is_too_new_ends_the_process_in_an_operators_words() {
        let version = |minor| ClusterVersion { major: 3, minor };
        let too_old = TooOld {
            cluster: version(8),
            member: version(7),
        };
        let payload = std::panic::catch_unwind(|| refuse(too_old)).unwrap_err();
        let Fatal { error, .. } = payload.downcast_ref().unwrap();
        assert!(
            error.ends_with("start it as version 3.8.0 or later"),
            "{error}"
        );
    }
}
