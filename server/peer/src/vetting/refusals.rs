//! Raft's judgements as responses. Peers of every release recognize a fork, a copy and lost data by these texts.

use crate::handshake::{LOST_DATA, Refusal, refusal};
use http::StatusCode;
use rusd_messages::vetting::Judgement;

pub(super) const BUSY: Refusal = refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "this member is busy or stopping",
);

pub(super) fn response_to(judgement: Judgement) -> Result<(), Refusal> {
    let body = match judgement {
        Judgement::Accepted => return Ok(()),
        Judgement::LostData => return Err(LOST_DATA),
        Judgement::Forked => {
            "the history has forked: the two members have committed different entries. See \"Copies and stale \
             volumes\" in docs/cluster.md"
        }
        Judgement::Copy => {
            "another process of the sender's member answers at its recorded peer URL: the sender runs on a copy of \
             that member's data"
        }
        Judgement::Misplaced => {
            "another member answers at the sender's recorded peer URL: a DNS record is stale, or data directories are \
             swapped"
        }
        Judgement::OtherToken => {
            "the sender is not confirmed yet: it does not answer at its recorded peer URL, and has another \
             --initial-cluster-token. Unless it is a copy, set the same token"
        }
        Judgement::Superseded => {
            "the cluster has admitted another process of the member. A quorum of the others must admit this one \
             again: start them, or if no copy has run, restart it with --assume-no-copy"
        }
        _ => {
            "the sender is not confirmed yet: it does not answer at its recorded peer URL. If the others do not admit \
             it, check DNS, the firewall and its certificate, or if no copy runs, restart it with --assume-no-copy"
        }
    };
    Err(refusal(StatusCode::PRECONDITION_FAILED, body))
}

/// The judgement in a peer's response, if Raft needs it.
pub(super) fn judgement_in(status: StatusCode, body: &str) -> Option<Judgement> {
    let matches =
        |it: &Judgement| response_to(*it).is_err_and(|it| (it.status, it.body) == (status, body));
    [Judgement::Forked, Judgement::Copy]
        .into_iter()
        .find(matches)
}
