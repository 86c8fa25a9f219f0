//! What the actor does at a tick, and when it needs the next one.

use super::Members;
use crate::monitoring::Monitoring;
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
            && !self.has_etcd_peer();
        match is_settled {
            true => self.monitoring.as_ref()?.next_tick_ms(),
            false => Some(0),
        }
    }

    /// A start waits for the first proposal. An etcd member may return with a patch that needs another apply mode.
    fn period_ms(&self) -> u64 {
        match self.joined.is_some() || self.monitoring.as_ref().is_some_and(Monitoring::has_news) {
            true => 10,
            false => 50,
        }
    }
}

impl Members {
    fn has_etcd_peer(&self) -> bool {
        let is_etcd = |id| self.links.as_ref()?.connections.is_etcd(MemberId(id));
        (self.published.members.iter()).any(|it| is_etcd(it.id) == Some(true))
    }
}
