//! Fair scheduling of writes.
//!
//! Raft orders entries first come, first served, so a write waits for everything that was proposed before it. This
//! module keeps that queue short. Excess writes wait here instead, where clients take turns.
//!
//! ```text
//!   put, delete, txn, grant, revoke --> gate --> Raft        compaction, membership, auth, alarms --> Raft
//!                                        |
//!                                    scheduler --+-- window   how much may be in Raft
//!                                                +-- queue    which write is next
//! ```
//!
//! `scheduler`, `window` and `queue` are pure. `tests/fairness` drives them with golden scripts and a simulated log.

mod cost;
mod gate;
mod metrics;
mod pressure;
mod queue;
mod scheduler;
mod window;

pub(super) use cost::Weight;
pub(super) use gate::Gate;
pub use scheduler::{Bounds, Scheduler, Status, Ticket};
pub use window::Sample;

use super::auth::Principal;
use super::consensus::Consensus;
use super::costly::COSTLY_NS;
use super::proposal::Proposal;
use super::{Api, Caller, ClientKey};
use rusd_proto::EtcdError;

impl Api {
    /// Proposes a client's write when it is its turn, and waits until it is applied.
    pub(super) async fn propose_in_turn<P: Proposal>(
        &self,
        caller: &Caller,
        who: &Principal,
        weight: Weight,
        request: P,
    ) -> Result<P::Reply, EtcdError> {
        if weight.apply_ns <= COSTLY_NS
            && let Some(pass) = self.write_gate.try_enter(weight)
        {
            let consensus = Consensus::of(&self.context);
            let answer = consensus.propose_for(who, request, None).await;
            pass.finish(answer.is_ok());
            return answer;
        }
        // Boxed, or every write would carry the state of a waiting one.
        Box::pin(self.propose_contended(caller, who, weight, request)).await
    }

    async fn propose_contended<P: Proposal>(
        &self,
        caller: &Caller,
        who: &Principal,
        weight: Weight,
        request: P,
    ) -> Result<P::Reply, EtcdError> {
        let key = ClientKey::of(caller, who.user.as_deref());
        let consensus = Consensus::of(&self.context);
        if weight.apply_ns > COSTLY_NS {
            self.write_gate.check_memory(weight)?;
            let limit = consensus.limits().request_timeout;
            let turn = tokio::time::timeout(limit, self.costly_writes.turn(key)).await;
            let turn = turn.unwrap_or(Err(EtcdError::TooManyRequests))?;
            return consensus.propose_for(who, request, Some(turn)).await;
        }
        // One request timeout covers the wait and the proposal.
        let answer = consensus.in_time(async {
            let pass = self.write_gate.enter(key, weight).await?;
            let answer = consensus.propose_for(who, request, None).await;
            pass.finish(answer.is_ok());
            answer
        });
        answer.await
    }
}
