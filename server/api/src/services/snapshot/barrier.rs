//! Holds a snapshot back until this member has applied every acknowledged write, unless no quorum is left to tell.

use super::census::{Census, Presence};
use crate::{Api, Caller, Rpc};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use rusd_messages::MemberId;
use rusd_proto::EtcdError;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;
use tracing::warn;

/// The gRPC metadata that asks for a member's state as it is.
pub const METADATA: &str = "rusd-snapshot";
/// Its value.
pub const SERIALIZABLE: &str = "serializable";
/// In a healthy cluster, the read ends before any probe begins.
const PROBE_DELAY: Duration = Duration::from_secs(1);

/// Finds out whether a member runs.
pub trait Prober: std::fmt::Debug + Send + Sync {
    /// Ends within a bounded time.
    fn probe(&self, peer_urls: Vec<String>) -> BoxFuture<'_, Presence>;
}

impl Api {
    /// Sets what tells whether a voter runs. Only the first call has an effect.
    pub fn set_prober(&self, prober: Box<dyn Prober>) {
        self.prober.get_or_init(|| prober);
    }

    /// Returns when the applied state may be sent to `caller`.
    pub(super) async fn pass_snapshot_barrier(&self, caller: &Caller) -> Result<(), EtcdError> {
        let context = &self.context;
        let reason = if caller.accepts_stale_snapshot {
            "the client has asked for a serializable snapshot"
        } else if context.status.disk.lacks_files.get() && !context.status.raft.reads_are_local() {
            // A restart would lose what may be the last copy. The relay has found no peer with a newer state.
            "files of this member are missing"
        } else if self.linearize_unless_quorum_is_lost().await? {
            // The entries that were applied meanwhile may have revoked the permission.
            return context.authorize_call(Rpc::Snapshot, caller).await;
        } else {
            "the cluster has lost its quorum"
        };
        let revision = self.revision();
        warn!(
            reason,
            revision, "sending a snapshot that may lack acknowledged writes"
        );
        Ok(())
    }

    /// False if the quorum is lost. The probes run beside the read, so that a survivor need not wait for its timeout.
    async fn linearize_unless_quorum_is_lost(&self) -> Result<bool, EtcdError> {
        let context = &self.context;
        let published = context.published.load_full();
        let (own, others): (Vec<_>, Vec<_>) = (published.members.iter())
            .filter(|it| !it.is_learner)
            .partition(|it| it.id == context.member.0);
        let mut found =
            BTreeMap::from_iter(others.iter().map(|it| (MemberId(it.id), Presence::Silent)));
        let probes = others
            .iter()
            .map(|it| self.probe(MemberId(it.id), it.peer_ur_ls.clone()));
        let mut probes = FuturesUnordered::from_iter(probes);
        let (mut read, mut failure) = (pin!(context.linearize()), None);
        loop {
            tokio::select! {
                biased;
                outcome = &mut read, if failure.is_none() => match outcome {
                    Ok(()) => return Ok(true),
                    Err(EtcdError::Stopped) => return Err(EtcdError::Stopped),
                    Err(error) => failure = Some(error),
                },
                Some((id, presence)) = probes.next() => {
                    found.insert(id, presence);
                }
            }
            let census = Census {
                member: context.member,
                is_voter: !own.is_empty(),
                is_paused: context.status.disk.appends_paused.get(),
                leader: context.status.raft.leader(),
                others: found.clone().into_iter().collect(),
                is_complete: failure.is_some() && probes.is_empty(),
            };
            if census.is_quorum_lost() {
                return Ok(false);
            }
            if let Some(error) = failure.as_ref().filter(|_| census.is_complete) {
                return Err(refusal(error, &census));
            }
        }
    }

    async fn probe(&self, id: MemberId, peer_urls: Vec<String>) -> (MemberId, Presence) {
        tokio::time::sleep(PROBE_DELAY).await;
        let presence = match self.prober.get() {
            Some(prober) => prober.probe(peer_urls).await,
            None => Presence::Silent,
        };
        let connections = &self.context.connections;
        let is_paused = connections.get(id).is_some() && connections.health().is_paused(id);
        match presence {
            Presence::Running if is_paused => (id, Presence::Down),
            presence => (id, presence),
        }
    }
}

/// Its code is not Unavailable, after which etcd's client would repeat the call for ever and show no error.
fn refusal(error: &EtcdError, census: &Census) -> EtcdError {
    let (member, voters) = (census.member, census.describe());
    let text = format!(
        "member {member} cannot confirm that it has every acknowledged write ({error}), and a quorum may be running: \
         {voters}. Save from another member. To save this member's state as it is, send the gRPC metadata \
         `{METADATA}: {SERIALIZABLE}`, or stop it and run `rusdutl snapshot export DATA_DIR FILE`"
    );
    warn!(reason = text, "refused a snapshot");
    EtcdError::Snapshot(text)
}
