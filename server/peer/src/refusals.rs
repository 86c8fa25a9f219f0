//! The judge's reasons as responses. Peers recognize a fork, a copy and lost data by these texts, so do not reword them.

use super::handshake::{Refusal, refusal};
use http::StatusCode;
use rusd_messages::judge::Reason;
use rusd_messages::vetting::Judgement;

/// The response to a posted message that is not taken. A 403 or a 410 would stop a member of etcd for good (PP-08).
pub(super) const UNPROCESSED: Refusal = refusal(
    StatusCode::INTERNAL_SERVER_ERROR,
    "error processing raft message",
);

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Self {
        let status = match reason {
            Reason::Nameless | Reason::Stranger => StatusCode::NOT_FOUND,
            Reason::Removed | Reason::ForcedOut | Reason::BothForced => StatusCode::GONE,
            Reason::Dropped | Reason::Heard => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::PRECONDITION_FAILED,
        };
        Self {
            status,
            body: text(reason),
            has_forced_out: matches!(reason, Reason::ForcedOut | Reason::BothForced),
        }
    }
}

pub(super) fn text(reason: Reason) -> &'static str {
    match reason {
        Reason::Incompatible => "incompatible version",
        Reason::OtherCluster => "cluster ID mismatch",
        Reason::Replaced => "this member was restored, and has replaced the sender's cluster",
        Reason::Claimed { .. } => {
            "this member serves alone, without the data that the sender knows"
        }
        Reason::OtherHistory => "history ID mismatch",
        Reason::Nameless => "invalid from",
        Reason::Removed | Reason::ForcedOut | Reason::BothForced => "removed member",
        Reason::Dropped => UNPROCESSED.body,
        Reason::ClaimsForce => "the sender has forced a new cluster",
        Reason::NotRusd => "this is only for members of rusd",
        Reason::OldRusd => {
            "a member runs a release of rusd before 2.0.0: upgrade every member to 2.0.0 first"
        }
        Reason::UnknownEtcd => {
            "rusd mixes only with etcd 3.5.21 or a later 3.5, 3.6 and 3.7: upgrade etcd to one of those first"
        }
        Reason::NoMixing => "members of etcd are refused, as the feature gate MixedCluster is off",
        Reason::HasPolicies => {
            "this cluster has quotas or rate limits, which etcd lacks: run rusd on that member, or remove them with \
             `rusdctl quota delete` and `rusdctl limit delete`"
        }
        Reason::Stranger => "error sender not found",
        Reason::NotMe => "to field mismatch",
        Reason::Unsigned => {
            "the request is not signed with a member's key. If the sender is a member, its peers must be able to dial \
             its recorded peer URL: check DNS, the firewall and its certificate"
        }
        Reason::Heard => "the member is heard on its streams",
        Reason::Process(Judgement::LostData) => {
            "the member has lost its data: remove it from the cluster, delete its data directory, and add it again"
        }
        Reason::Process(Judgement::Forked) => {
            "the history has forked: the two members have committed different entries. See \"Copies and stale \
             volumes\" in docs/guides/cluster.md"
        }
        Reason::Process(Judgement::Copy) => {
            "another process of the sender's member answers at its recorded peer URL: the sender runs on a copy of \
             that member's data"
        }
        Reason::Process(Judgement::Misplaced) => {
            "another member answers at the sender's recorded peer URL: a DNS record is stale, or data directories are \
             swapped"
        }
        Reason::Process(Judgement::OtherToken) => {
            "the sender is not confirmed yet: it does not answer at its recorded peer URL, and has another \
             --initial-cluster-token. Unless it is a copy, set the same token"
        }
        Reason::Process(Judgement::Superseded) => {
            "the cluster has admitted another process of the member. A quorum of the others must admit this one \
             again: start them, or if no copy has run, restart it with --assume-no-copy"
        }
        Reason::Process(_) => {
            "the sender is not confirmed yet: it does not answer at its recorded peer URL. If the others do not admit \
             it, check DNS, the firewall and its certificate, or if no copy runs, restart it with --assume-no-copy"
        }
    }
}

/// The reason in a response, if Raft or the log needs it.
pub(super) fn reason_in(status: StatusCode, body: &str) -> Option<Reason> {
    use {Judgement::*, Reason::*};
    let processes = [Forked, Copy, LostData].map(Process);
    let mut reasons = [Incompatible, OtherCluster, Removed, Stranger, NotMe]
        .into_iter()
        .chain([Replaced, Claimed { is_believed: false }])
        .chain(processes);
    reasons.find(|it| (Refusal::from(*it).status, text(*it)) == (status, body))
}
