//! What the actor does at a tick, and when it needs the next one.

use super::Members;
use crate::prioritizing::Prioritizing;
use crate::supervision::Supervision;
use actix::Context;
use rusd_messages::MemberId;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Members {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.look_around();
        self.reconciler.tick(now_ms);
        if let Some(prioritizing) = &mut self.prioritizing {
            prioritizing.tick(now_ms, self.joined.is_none(), &self.published);
            if let Some(monitoring) = &mut self.monitoring {
                monitoring.tick(now_ms, self.joined.is_none(), &self.published, prioritizing);
            }
        }
        if let (Some(supervision), Some(links)) = (&mut self.supervision, &self.links) {
            let own = self.config.member;
            let leads =
                (self.prioritizing.as_ref()).is_some_and(|it| it.links.raft.leader() == Some(own));
            supervision.tick(now_ms, (own, leads), &self.published, &links.proposer);
            if self.joined.is_none() {
                supervision.follow_modes(now_ms, &self.config, &self.published, links);
            }
        }
        self.turn();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        let is_settled = self.joined.is_none()
            && self.proposed.is_empty()
            && self.published.alarms.is_empty()
            && self.reconciler.is_settled()
            && self
                .supervision
                .as_ref()
                .is_none_or(Supervision::is_settled)
            && self
                .prioritizing
                .as_ref()
                .is_none_or(Prioritizing::is_settled)
            && self.others().all(|is_etcd| is_etcd == Some(false));
        match is_settled {
            true => self.monitoring.as_ref()?.next_tick_ms(),
            false => Some(0),
        }
    }

    /// A start waits for the first proposal. An etcd member may return with a patch that needs another apply mode.
    fn period_ms(&self) -> u64 {
        match self.joined.is_some() || self.others().any(|is_etcd| is_etcd.is_none()) {
            true => 10,
            false => 50,
        }
    }
}

impl Members {
    /// Whether each other member is etcd. None for one that is not connected. No message announces a change.
    fn others(&self) -> impl Iterator<Item = Option<bool>> {
        let ids = self.published.members.iter().map(|it| MemberId(it.id));
        ids.filter(|id| *id != self.config.member)
            .map(|id| self.links.as_ref()?.connections.is_etcd(id))
    }
}
