//! Whether this member has what the members of etcd in its cluster have.
//!
//! The corruption checks of both sides compare keys, and blame the minority: a majority of rusd with a fault would
//! have them blame etcd. And etcd has no digest of the rest. So each member of rusd looks for itself, at all that etcd
//! shows (`parts`), some of it only to clients (`visit`):
//!
//! ```text
//!   when                        with                  what                       if they differ
//!   before it serves            the leader, if etcd   all but the keys           it does not start
//!   --compact-hash-check-time   each member of etcd   members, leases, auth      an error in the log, and a metric
//!   GET /rusd/agreement         each member of etcd   all                        409, and no further rusd joins
//! ```

mod parts;

pub(crate) use super::dial::AGREEMENT_PATH;
pub use super::visit::Visitor;

use super::metrics;
use super::peers::Peers;
use super::responses::{PeerBody, text};
use super::snapshot::Pins;
use futures_util::future::join_all;
use http::{Response, StatusCode};
use parts::{Doubt, Pair, Part};
use rusd_api::Api;
use rusd_messages::MemberId;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

/// This member must not serve.
#[derive(Debug, thiserror::Error)]
#[error(
    "this member differs from its leader, which runs etcd: {0}. If both use the same flags and the \
     difference remains, remove it from the cluster, delete its data directory, and add it again"
)]
pub struct Disagrees(String);

/// What came of comparing one part with one member.
struct Finding {
    member: MemberId,
    part: Part,
    outcome: Result<(), Doubt>,
}

impl Finding {
    fn differs(&self) -> bool {
        matches!(self.outcome, Err(Doubt::Differs(_)))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: ", self.member, self.part.name())?;
        match &self.outcome {
            Ok(()) => f.write_str("same"),
            Err(Doubt::Differs(how)) => write!(f, "DIFFERENT: {how}"),
            Err(Doubt::Unknown(why)) => write!(f, "not known: {why}"),
            Err(Doubt::Changed) => f.write_str("not known: it changes while it is compared"),
        }
    }
}

/// See the module.
pub struct Agreement {
    peers: Arc<Peers>,
    api: Arc<Api>,
    pins: Arc<Pins>,
    /// However many ask, members hash their keys for one at a time.
    turn: Mutex<()>,
}

impl Agreement {
    /// For the member of `api`.
    pub fn new(peers: Arc<Peers>, api: Arc<Api>, pins: Arc<Pins>) -> Self {
        Self {
            peers,
            api,
            pins,
            turn: Mutex::default(),
        }
    }

    /// Before this member serves. What cannot be found out soon does not keep it from that.
    pub async fn check(&self) -> Result<(), Disagrees> {
        let context = self.api.context();
        let Some(leader) = context.status.raft.leader() else {
            return Ok(());
        };
        let parts = [Part::ShortestLease, Part::Members, Part::Leases, Part::Auth];
        let deadline = Instant::now() + context.limits.request_timeout;
        let mut findings = Vec::new();
        for part in parts {
            let compared = timeout_at(deadline, self.compare(leader, &[part])).await;
            let Ok(compared) = compared else {
                warn!(%leader, part = part.name(), "timed out comparing this member's data with an etcd member");
                return Ok(());
            };
            if let Some(finding) = compared.iter().find(|finding| finding.differs()) {
                return Err(Disagrees(finding.to_string()));
            }
            findings.extend(compared);
        }
        if !findings.is_empty() && findings.iter().all(|finding| finding.outcome.is_ok()) {
            info!(%leader, "membership, leases and auth data match the etcd members");
        }
        Ok(())
    }

    /// Compares the parts that are cheap to read.
    pub(super) async fn compare_metadata(&self) {
        self.compare_all(&[Part::Members, Part::Leases, Part::Auth])
            .await;
    }

    /// Compares everything now, and says it in lines, the worst first.
    pub(super) async fn answer(&self) -> Response<PeerBody> {
        let _turn = self.turn.lock().await;
        let mut findings = self.compare_all(&Part::ALL).await;
        findings.sort_by_key(|finding| (!finding.differs(), finding.outcome.is_ok()));
        let lines = findings
            .iter()
            .map(|finding| format!("{finding}\n"))
            .collect();
        match findings.first().map(|worst| &worst.outcome) {
            Some(Ok(())) => text(StatusCode::OK, lines),
            Some(Err(Doubt::Differs(_))) => text(StatusCode::CONFLICT, lines),
            Some(Err(_)) => text(StatusCode::SERVICE_UNAVAILABLE, lines),
            None => text(StatusCode::OK, "there is no member of etcd\n".to_owned()),
        }
    }

    async fn compare_all(&self, parts: &[Part]) -> Vec<Finding> {
        let members = self.api.context().members().into_iter();
        let findings = join_all(members.map(|member| self.compare(MemberId(member.id), parts)));
        findings.await.into_iter().flatten().collect()
    }

    /// Finds nothing unless the other one is a member of etcd.
    async fn compare(&self, member: MemberId, parts: &[Part]) -> Vec<Finding> {
        let context = self.api.context();
        let listed = context
            .members()
            .into_iter()
            .find(|listed| listed.id == member.0 && context.is_etcd(listed));
        let Some((listed, remote)) = listed.zip(self.peers.remote(member)) else {
            return Vec::new();
        };
        let pair = Pair {
            context,
            shared: self.peers.shared(),
            pins: &self.pins,
            member: &listed,
            remote: &remote,
        };
        let mut findings = Vec::new();
        for &part in parts {
            if !pair.shows(part) {
                continue;
            }
            let outcome = pair.compare(part).await;
            let finding = Finding {
                member,
                part,
                outcome,
            };
            if finding.differs() {
                metrics::ETCD_DIFFERENCES
                    .with_label_values(&[part.name()])
                    .inc();
                error!(%finding, "this member's data differs from an etcd member's");
            } else if finding.outcome.is_err() {
                warn!(%finding, "failed to compare this member's data with an etcd member");
            }
            findings.push(finding);
        }
        findings
    }
}
