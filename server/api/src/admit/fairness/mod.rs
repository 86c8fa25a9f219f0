//! Fair scheduling of writes.
//!
//! Raft orders entries first come, first served, so a write waits for everything that was proposed before it. This
//! module keeps that queue short. Excess writes wait here instead, where clients take turns.
//!
//! ```text
//!   put, delete, txn, grant, revoke --> gate --> Raft        compaction, membership, auth, alarms --> Raft
//!                                        |
//!                                    scheduler --+-- window   how much may be in Raft, from base and floor
//!                                                +-- queue    which write is next
//! ```
//!
//! The scheduler and its parts are pure. `tests/server/fairness` drives them with golden scripts and a simulated log.

mod base;
mod cost;
mod floor;
mod gate;
mod metrics;
mod queue;
mod rations;
mod scheduler;
mod window;

pub(crate) use cost::Weight;
pub(crate) use gate::Gate;
pub use scheduler::{Bounds, Scheduler, Status, Ticket};
pub use window::Sample;

use crate::auth::Principal;
use crate::consensus::Consensus;
use crate::observe::steps::{Step, Steps};
use crate::proposal::Proposal;
use crate::{Api, Caller, ClientKey};
use rusd_proto::EtcdError;
use std::time::Instant;

impl Api {
    /// Proposes a client's write when it is its turn, and waits until it is applied.
    pub(super) async fn propose_in_turn<P: Proposal>(
        &self,
        caller: &Caller,
        who: &Principal,
        weight: Weight,
        request: P,
        steps: &Steps,
    ) -> Result<P::Reply, EtcdError> {
        if weight.costly_ns.is_none()
            && let Some(pass) = self.write_gate.try_enter(weight)
        {
            let consensus = Consensus::of(&self.context);
            steps.begin(Step::Raft);
            let answer = consensus.propose_for(who, request, None).await;
            pass.finish(answer.is_ok());
            return answer;
        }
        // Boxed, or every write would carry the state of a waiting one.
        Box::pin(self.propose_contended(caller, who, weight, request, steps)).await
    }

    async fn propose_contended<P: Proposal>(
        &self,
        caller: &Caller,
        who: &Principal,
        weight: Weight,
        request: P,
        steps: &Steps,
    ) -> Result<P::Reply, EtcdError> {
        let key = ClientKey::of(caller, who.user.as_deref());
        let consensus = Consensus::of(&self.context);
        let is_applying = || self.write_gate.has_unapplied_over(0);
        let turns = async {
            let turn = match weight.costly_ns {
                Some(ns) => Some(self.costly_writes.turn(key, ns.get(), is_applying).await?),
                None => None,
            };
            let members = self.context.published.load().members.len();
            Ok::<_, EtcdError>((turn, self.write_gate.enter(key, weight, members).await?))
        };
        let answer = consensus.in_time(async {
            let timeout = consensus.limits().request_timeout;
            let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
            let time = caller.deadline.map_or(timeout, left).min(timeout);
            let (turn, pass) = self.write_gate.in_time(time, turns).await?;
            steps.begin(Step::Raft);
            let answer = consensus.propose_for(who, request, turn).await;
            pass.finish(answer.is_ok() && weight.costly_ns.is_none());
            answer
        });
        answer.await
    }
}
