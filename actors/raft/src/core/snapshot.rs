//! The state of another member takes the place of this one's, and of its log. Raft sees only what is said of it, and
//! only once all of it is staged.
//!
//! ```text
//!   offer_snapshot       Draining    hears nobody; what is being written and applied comes to an end
//!     reply: true        Held        whoever has offered it switches engine and state machine
//!   snapshot_installed   Resetting   one record of the log: no entries, the snapshot's configuration
//!     reply                          raft-rs goes on from there, and acknowledges what the leader sends next
//! ```
//!
//! Nothing is acknowledged between the decision and the reset, so the log that is given up is the one that was looked
//! at. A start after a crash in between finds the marker in the engine, and resets the log itself.

use super::applying::Applying;
use super::config::conf_of;
use super::{Core, Effect};
use crate::log::{Append, Conf, Truncated};
use rusd_messages::raft::OfferSnapshot;
use rusd_messages::{Index, Reply, Term};

/// See the module.
pub(super) enum Install {
    Draining(OfferSnapshot),
    Held(Truncated, Conf),
    Resetting(Truncated, Conf, Reply<()>),
}

impl Core {
    /// A log that has the snapshot's last entry may have acknowledged later ones, and gets there by itself.
    pub(super) fn needs(&self, offer: &OfferSnapshot) -> bool {
        let members = || offer.members.iter();
        !self.is_leaving()
            && !self.gate.leads()
            && members().any(|member| member.id == self.config.member.0)
            && members().any(|member| !member.is_learner)
            && self.gate.lacks(offer.index, offer.term)
    }

    /// Answers the offer, once nothing is under way.
    pub(super) fn decide_on_snapshot(&mut self) {
        if self.install.is_none() || self.is_writing() || self.applied < self.gate.committed() {
            return;
        }
        let is_offer = |install: &mut Install| matches!(install, Install::Draining(_));
        let Some(Install::Draining(offer)) = self.install.take_if(is_offer) else {
            return;
        };
        let needs = self.needs(&offer);
        if needs {
            let (index, term) = (offer.index.0, offer.term.0);
            let conf = conf_of(offer.index, &offer.members);
            self.truncate = None;
            self.install = Some(Install::Held(Truncated { index, term }, conf));
        }
        offer.reply.send(needs);
    }

    /// The snapshot is this member's state, durably. Answers when the log goes on from it.
    pub fn snapshot_installed(&mut self, reply: Reply<()>) {
        let is_held = |install: &mut Install| matches!(install, Install::Held(..));
        let Some(Install::Held(after, conf)) = self.install.take_if(is_held) else {
            return;
        };
        let reset = Append::reset(after, self.vote, conf.clone());
        self.vote = reset.vote.unwrap_or(self.vote);
        self.vote_given = self.vote;
        self.collecting.merge(reset);
        self.install = Some(Install::Resetting(after, conf, reply));
    }

    /// Does what the install needs. True while raft-rs must not be asked: its log is about to go.
    pub(super) fn drive_install(&mut self, effects: &mut Vec<Effect>) -> bool {
        if matches!(self.install, None | Some(Install::Draining(_))) {
            return false;
        }
        match self.install.take() {
            Some(Install::Resetting(after, conf, reply)) if !self.is_writing() => {
                self.newest_ready = self.gate.restore(after, conf);
                self.persisted_through = self.newest_ready;
                self.applied = Index(after.index);
                self.acknowledged = self.applied;
                self.kept_log.sizes = Default::default();
                self.applying = Applying::new(self.applied, self.config.budget);
                self.applying.handed_term = Term(after.term);
                self.proposals.forget_copies();
                self.report_synced();
                self.status.set_log_end(Some(self.gate.log_end()));
                self.publish(effects);
                reply.send(());
                false
            }
            install => {
                self.install = install;
                self.release_append(effects);
                self.finish_stopping(effects);
                true
            }
        }
    }
}
