//! Linearizable reads: many share one ReadIndex round.
//!
//! A round confirms that the leader still leads, and yields the commit index of that moment. Reads that come while
//! one is under way wait for the next: the running one may have taken its index before they came. The name of each
//! attempt is unique by member, incarnation and counter, so that no answer is taken for another's, and what others
//! say late to one attempt does not confirm the next. An answer to any attempt will do.

use crate::limits;
use rusd_messages::{Index, MemberId, Overload, Reply};
use rusd_proto::EtcdError;
use std::ops::RangeInclusive;

type ReadReply = Reply<Result<Index, EtcdError>>;

struct Waiting {
    reply: ReadReply,
    since_ms: u64,
}

struct Round {
    /// The numbers of its attempts.
    attempts: RangeInclusive<u64>,
    sent_ms: u64,
    leader: MemberId,
    waiting: Vec<Waiting>,
}

/// See the module.
pub(super) struct Reads {
    member: MemberId,
    incarnation: u64,
    /// How many attempts were made, for any round.
    attempts: u64,
    next: Vec<Waiting>,
    round: Option<Round>,
    slow_rounds: u64,
    failed_rounds: u64,
}

impl Reads {
    pub(super) fn new(member: MemberId, incarnation: u64) -> Self {
        Self {
            member,
            incarnation,
            attempts: 0,
            next: Vec::new(),
            round: None,
            slow_rounds: 0,
            failed_rounds: 0,
        }
    }

    /// Rounds that were repeated or timed out, since the start.
    pub(super) fn slow_rounds(&self) -> u64 {
        self.slow_rounds
    }

    /// Rounds ended by a timeout, since the start.
    pub(super) fn failed_rounds(&self) -> u64 {
        self.failed_rounds
    }

    /// Lets a read wait for the next round.
    pub(super) fn add(&mut self, reply: ReadReply, now_ms: u64) {
        let waiting = self.next.len() + self.round.as_ref().map_or(0, |round| round.waiting.len());
        if waiting >= limits::READS_WAITING_MAX {
            reply.send(Err(Overload::Reads.refuse()));
            return;
        }
        self.next.push(Waiting {
            reply,
            since_ms: now_ms,
        });
    }

    /// The name of an attempt to send to the leader now, if one is due: no round is under way and somebody waits, or
    /// the running one got no answer for a while.
    pub(super) fn due(&mut self, leader: MemberId, now_ms: u64) -> Option<Vec<u8>> {
        let next = self.attempts + 1;
        if let Some(round) = &mut self.round {
            if now_ms < round.sent_ms + limits::READ_INDEX_RETRY_MS {
                return None;
            }
            round.sent_ms = now_ms;
            round.attempts = *round.attempts.start()..=next;
            self.slow_rounds += 1;
        } else if self.next.is_empty() {
            return None;
        } else {
            self.round = Some(Round {
                attempts: next..=next,
                sent_ms: now_ms,
                leader,
                waiting: std::mem::take(&mut self.next),
            });
        }
        self.attempts = next;
        Some(self.name(next))
    }

    fn name(&self, attempt: u64) -> Vec<u8> {
        let parts = [self.member.0, self.incarnation, attempt];
        parts.iter().flat_map(|part| part.to_be_bytes()).collect()
    }

    /// Whether a round is in flight.
    pub(super) fn has_round(&self) -> bool {
        self.round.is_some()
    }

    /// When the last attempt of the round in flight was sent.
    pub(super) fn sent_ms(&self) -> Option<u64> {
        Some(self.round.as_ref()?.sent_ms)
    }

    /// Since when the first read has waited.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        let first = self
            .round
            .as_ref()
            .map_or(&self.next, |round| &round.waiting);
        Some(first.first()?.since_ms)
    }

    /// Whether anybody waits.
    pub(super) fn any(&self) -> bool {
        self.round.is_some() || !self.next.is_empty()
    }

    /// The attempt of this name has been confirmed.
    pub(super) fn confirmed(&mut self, name: &[u8], index: Index) {
        let Some(attempt) = name.last_chunk().map(|number| u64::from_be_bytes(*number)) else {
            return;
        };
        if name != self.name(attempt) {
            return;
        }
        if let Some(round) = self
            .round
            .take_if(|round| round.attempts.contains(&attempt))
        {
            for waiting in round.waiting {
                waiting.reply.send(Ok(index));
            }
        }
    }

    /// A former leader will not answer, so its round starts again.
    pub(super) fn follow(&mut self, leader: MemberId) {
        if let Some(round) = self.round.take_if(|round| round.leader != leader) {
            self.next.splice(..0, round.waiting);
        }
    }

    /// Fails those that have waited since before `before_ms`.
    pub(super) fn expire(&mut self, before_ms: u64) {
        let mut expired = false;
        let mut fail_old = |all: &mut Vec<Waiting>| {
            for waiting in all.extract_if(.., |waiting| waiting.since_ms < before_ms) {
                expired = true;
                waiting.reply.send(Err(EtcdError::Timeout));
            }
        };
        fail_old(&mut self.next);
        if let Some(round) = &mut self.round {
            fail_old(&mut round.waiting);
        }
        self.round.take_if(|round| round.waiting.is_empty());
        if expired {
            self.slow_rounds += 1;
            self.failed_rounds += 1;
        }
    }

    /// See [`Core::check`](super::Core::check).
    pub(super) fn check(&self) {
        let in_round = self.round.as_ref().map_or(0, |round| round.waiting.len());
        assert!(self.round.is_none() || in_round > 0, "a round for nobody");
        assert!(in_round + self.next.len() <= limits::READS_WAITING_MAX);
    }

    /// Fails all of them.
    pub(super) fn fail_all(&mut self, error: &EtcdError) {
        let running = self
            .round
            .take()
            .map(|round| round.waiting)
            .unwrap_or_default();
        for waiting in running.into_iter().chain(self.next.drain(..)) {
            waiting.reply.send(Err(error.clone()));
        }
    }
}
