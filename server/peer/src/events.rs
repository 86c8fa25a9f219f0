//! Log lines about peers and the membership. Scripts wait for these lines, so the messages and the field names are
//! etcd's. Do not reword them.

use super::handshake::{self, Identity, Refusal};
use super::refusals::reason_in;
use super::stream::Kind;
use http::{HeaderMap, StatusCode};
use rusd_messages::judge::Reason;
use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::Member;
use std::fmt::Display;
use tracing::{error, info, warn};

/// Writes a line that names the local member.
macro_rules! member_line {
    ($level:ident, $own:expr, $($rest:tt)*) => {
        $level!("local-member-id" = %$own.member, $($rest)*)
    };
}

/// Writes a line that names the cluster and the local member.
macro_rules! cluster_line {
    ($own:expr, $($rest:tt)*) => {
        info!("cluster-id" = %$own.cluster, "local-member-id" = %$own.member, $($rest)*)
    };
}

const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

fn stream_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Messages => "stream Message",
        Kind::Appends => "stream MsgApp v2",
    }
}

/// This member has started to read a stream from a peer.
pub(super) fn reader_established(own: &Identity, peer: MemberId, kind: Kind) {
    member_line!(info, own, "stream-reader-type" = stream_type(kind), "remote-peer-id" = %peer, "{ESTABLISHED}");
}

/// This member has started to write a stream to a peer.
pub(super) fn writer_established(own: &Identity, peer: MemberId, kind: Kind) {
    member_line!(info, own, "stream-writer-type" = stream_type(kind), "remote-peer-id" = %peer, "{ESTABLISHED}");
}

/// An established stream from a peer has ended.
pub(super) fn reader_lost(own: &Identity, peer: MemberId, kind: Kind, error: &str) {
    member_line!(
        warn, own, "stream-reader-type" = stream_type(kind), "remote-peer-id" = %peer, error,
        "lost TCP streaming connection with remote peer"
    );
}

/// A stream from a peer could not be opened.
pub(super) fn reader_failed(own: &Identity, peer: MemberId, kind: Kind, error: &str) {
    member_line!(
        warn, own, "stream-reader-type" = stream_type(kind), "remote-peer-id" = %peer, error,
        "failed to open a stream from remote peer"
    );
}

/// A peer has rejected a stream. Logs only the rejections that etcd has a line for.
pub(super) fn reader_rejected(
    own: &Identity,
    peer: MemberId,
    (status, error): (StatusCode, &str),
    peer_cluster: &str,
) {
    let reason = reason_in(status, error);
    if reason == Some(Reason::OtherCluster) {
        member_line!(
            warn, own, "local-member-cluster-id" = %own.cluster, "remote-peer-id" = %peer,
            "remote-peer-cluster-id" = peer_cluster, error,
            "request sent was ignored by remote peer due to cluster ID mismatch"
        );
        // etcd logs the errors for a rejected POST, which follows each rejected stream there.
        error!(
            "remote-peer-id" = %peer, "remote-peer-cluster-id" = peer_cluster,
            "local-member-cluster-id" = %own.cluster, "request sent was ignored due to cluster ID mismatch"
        );
    } else if reason == Some(Reason::Incompatible) {
        member_line!(
            warn, own, "remote-peer-id" = %peer, error,
            "request sent was ignored by remote peer due to server version incompatibility"
        );
        error!("remote-peer-id" = %peer, "request sent was ignored by peer");
    }
}

/// The first stream from a peer is established.
pub(super) fn active(peer: MemberId) {
    info!("peer-id" = %peer, "peer became active");
}

/// The last stream from a peer has ended.
pub(super) fn inactive(peer: MemberId, error: &str) {
    warn!("peer-id" = %peer, error, "peer became inactive (message send to peer failed)");
}

/// A peer does not answer probes.
pub(super) fn unhealthy(peer: MemberId, error: &dyn Display) {
    warn!(
        "round-tripper-name" = "ROUND_TRIPPER_RAFT_MESSAGE", "remote-peer-id" = %peer, %error,
        "prober detected unhealthy status"
    );
}

/// This member has rejected a request on its peer port, `times` times since the last line.
pub(super) fn rejected(own: &Identity, request: &HeaderMap, refusal: Refusal, times: u64) {
    let from = handshake::sender(request).map(|from| from.to_string());
    let version = handshake::version_text(request);
    match reason_in(refusal.status, refusal.body) {
        Some(Reason::OtherCluster) => member_line!(
            warn, own, "local-member-cluster-id" = %own.cluster, "local-member-server-version" = own.version,
            "remote-peer-server-name" = from, "remote-peer-server-version" = version,
            "remote-peer-cluster-id" = cluster_text(request), times, "request cluster ID mismatch"
        ),
        Some(Reason::Incompatible) => member_line!(
            warn, own, "local-member-cluster-id" = %own.cluster, "local-member-server-version" = own.version,
            "remote-peer-server-name" = from, "remote-peer-server-version" = version, times,
            "failed version compatibility check"
        ),
        Some(Reason::Removed) => member_line!(
            warn, own, "remote-peer-id-stream-handler" = %own.member, "remote-peer-id-from" = from, times,
            "rejected stream from remote peer because it was removed"
        ),
        Some(Reason::Stranger) => member_line!(
            warn, own, "remote-peer-id-stream-handler" = %own.member, "remote-peer-id-from" = from,
            "cluster-id" = %own.cluster, times, "failed to find remote peer in cluster"
        ),
        Some(Reason::NotMe) => member_line!(
            warn, own, "remote-peer-id-stream-handler" = %own.member,
            "remote-peer-id-header" = request.get("x-raft-to").and_then(|to| to.to_str().ok()),
            "remote-peer-id-from" = from, "cluster-id" = %own.cluster, times, "ignored streaming request; ID mismatch"
        ),
        _ => info!(
            from,
            reason = refusal.body,
            times,
            "refused a request on the peer port"
        ),
    }
}

/// The cluster id in the headers of a peer, or an empty text.
pub(super) fn cluster_text(headers: &HeaderMap) -> String {
    handshake::cluster(headers).map_or_else(String::new, |cluster| cluster.to_string())
}

/// Logs what has changed in the applied membership. `before` is None for the state that the member has started with.
pub(super) fn membership(own: &Identity, before: Option<&Published>, now: &Published) {
    let Some(before) = before else {
        return recovered(own, now);
    };
    for member in &now.members {
        let earlier = before.members.iter().find(|known| known.id == member.id);
        member_changed(own, earlier, member);
    }
    let is_gone = |member: &&Member| now.members.iter().all(|known| known.id != member.id);
    for member in before.members.iter().filter(is_gone) {
        cluster_line!(
            own, "removed-remote-peer-id" = %MemberId(member.id), "removed-remote-peer-urls" = ?member.peer_ur_ls,
            "removed-remote-peer-is-learner" = member.is_learner, "removed member"
        );
    }
    let (from, to) = (minor_version(before), minor_version(now));
    if let Some(to) = to.filter(|_| to != from) {
        match from {
            None => cluster_line!(own, "cluster-version" = to, "set initial cluster version"),
            Some(from) => cluster_line!(own, from, to, "updated cluster version"),
        }
        info!("cluster-version" = to, "cluster version is updated");
    }
}

fn recovered(own: &Identity, state: &Published) {
    for member in &state.members {
        cluster_line!(
            own, "recovered-remote-peer-id" = %MemberId(member.id), "recovered-remote-peer-urls" = ?member.peer_ur_ls,
            "recovered-remote-peer-is-learner" = member.is_learner, "recovered/added member from store"
        );
    }
    if let Some(version) = minor_version(state) {
        info!(
            "cluster-version" = version,
            "set cluster version from store"
        );
    }
}

fn member_changed(own: &Identity, before: Option<&Member>, now: &Member) {
    let (id, urls) = (MemberId(now.id), &now.peer_ur_ls);
    let Some(before) = before else {
        return cluster_line!(
            own, "added-peer-id" = %id, "added-peer-peer-urls" = ?urls, "added-peer-is-learner" = now.is_learner,
            "added member"
        );
    };
    if before.is_learner && !now.is_learner {
        cluster_line!(own, "promoted-member-id" = %id, "promote member");
    }
    if before.peer_ur_ls != *urls {
        cluster_line!(
            own, "updated-remote-peer-id" = %id, "updated-remote-peer-urls" = ?urls,
            "updated-remote-peer-is-learner" = now.is_learner, "updated member"
        );
    }
}

/// The cluster version without its patch number.
fn minor_version(state: &Published) -> Option<&str> {
    Some(state.cluster_version.as_deref()?.rsplit_once('.')?.0)
}
