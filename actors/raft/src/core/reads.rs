//! Linearizable reads: many share one ReadIndex round.
//!
//! A round confirms that the leader still leads, and yields the commit index of that moment. Reads that come while
//! one is under way wait for the next: the running one may have taken its index before they came. The name of each
//! attempt is unique by member, incarnation and counter, so that no answer is taken for another's, and what others
//! say late to one attempt does not confirm the next. An answer to any attempt will do.
//!
//! Rounds overlap as far as `read_pace.rs` allows. At a leader, an urgent read starts the next round at once.
//! An attempt also confirms all earlier rounds, because it began after their reads arrived. So only the newest round is
//! ever repeated.

use super::read_pace::ReadPace;
use crate::limits;
use rusd_messages::{Index, MemberId, Overload, Reply};
use rusd_proto::EtcdError;
use std::collections::VecDeque;

type ReadReply = Reply<Result<Index, EtcdError>>;

struct Waiting {
    reply: ReadReply,
    since_ms: u64,
    /// The number of the first attempt after it arrived. That one or any later one confirms it.
    attempt: u64,
}

/// See the module.
pub(super) struct Reads {
    member: MemberId,
    incarnation: u64,
    /// How many attempts were made, for any round.
    attempts: u64,
    /// The oldest first.
    waiting: VecDeque<Waiting>,
    /// Whether an urgent read has arrived since the last attempt.
    is_urgent: bool,
    /// Whether this member has been without a leader since the last attempt.
    was_leaderless: bool,
    /// When the last attempt was sent.
    sent_ms: u64,
    /// To whom the attempts in flight were sent.
    leader: MemberId,
    pace: ReadPace,
    slow_rounds: u64,
    failed_rounds: u64,
}

impl Reads {
    pub(super) fn new(member: MemberId, incarnation: u64) -> Self {
        Self {
            member,
            incarnation,
            attempts: 0,
            waiting: VecDeque::new(),
            is_urgent: false,
            was_leaderless: false,
            sent_ms: 0,
            leader: member,
            pace: ReadPace::default(),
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
        if self.waiting.len() >= limits::READS_WAITING_MAX {
            reply.send(Err(Overload::Reads.refuse()));
            return;
        }
        self.waiting.push_back(Waiting {
            reply,
            since_ms: now_ms,
            attempt: self.attempts + 1,
        });
    }

    /// Starts the next round without waiting for those in flight.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = self
            .waiting
            .back()
            .is_some_and(|it| it.attempt > self.attempts);
    }

    /// Reads a precise clock, if a read waits.
    pub(super) fn time(&mut self, now_us: impl FnOnce() -> u64) {
        if self.any() {
            self.pace.now_us = now_us();
        }
    }

    fn in_flight(&self) -> u64 {
        let oldest = self.waiting.front();
        oldest.map_or(0, |it| self.attempts + 1 - it.attempt)
    }

    /// Whether only a response lets the next round start, unless a read is urgent.
    pub(super) fn is_full(&self) -> bool {
        self.in_flight() >= self.pace.rounds_max()
    }

    /// The name of an attempt to send to the leader now, if one is due: a read waits for a round that may start, or the
    /// last attempt may have lost its response.
    pub(super) fn due(&mut self, leader: MemberId, now_ms: u64) -> Option<Vec<u8>> {
        let has_new_read = self.waiting.back()?.attempt > self.attempts;
        let in_flight = self.in_flight();
        let is_urgent =
            self.is_urgent && leader == self.member && in_flight < limits::URGENT_ROUNDS_MAX;
        let may_overlap = is_urgent || has_new_read && self.pace.allows(in_flight);
        if in_flight > 0 && !may_overlap {
            if !self.was_leaderless && now_ms < self.sent_ms + limits::READ_INDEX_RETRY_MS {
                return None;
            }
            self.slow_rounds += 1;
        }
        self.attempts += 1;
        self.pace.sent(self.attempts);
        self.was_leaderless = false;
        (self.is_urgent, self.sent_ms) = (false, now_ms);
        Some(self.name(self.attempts))
    }

    fn name(&self, attempt: u64) -> Vec<u8> {
        let parts = [self.member.0, self.incarnation, attempt];
        parts.iter().flat_map(|part| part.to_be_bytes()).collect()
    }

    /// When the last attempt of the round in flight was sent.
    pub(super) fn sent_ms(&self) -> Option<u64> {
        (self.in_flight() > 0).then_some(self.sent_ms)
    }

    /// Since when the first read has waited.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        Some(self.waiting.front()?.since_ms)
    }

    /// Whether anybody waits.
    pub(super) fn any(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The attempt of this name has been confirmed.
    pub(super) fn confirmed(&mut self, name: &[u8], index: Index) {
        let Some(attempt) = name.last_chunk().map(|number| u64::from_be_bytes(*number)) else {
            return;
        };
        if attempt <= self.attempts && name == self.name(attempt) {
            self.pace.confirmed(attempt);
            self.answer(|it| it.attempt <= attempt, &Ok(index));
        }
    }

    /// Answers the oldest reads while `is_due` holds, and returns their number.
    fn answer(
        &mut self,
        is_due: impl Fn(&Waiting) -> bool,
        answer: &Result<Index, EtcdError>,
    ) -> usize {
        let count = self.waiting.iter().take_while(|it| is_due(it)).count();
        for waiting in self.waiting.drain(..count) {
            waiting.reply.send(answer.clone());
        }
        count
    }

    /// A pre-candidate drops responses. So the next attempt is due at once, also if the same leader returns.
    pub(super) fn forget_leader(&mut self) {
        self.was_leaderless = true;
    }

    /// A former leader will not answer, so its rounds start again.
    pub(super) fn follow(&mut self, leader: MemberId) {
        if std::mem::replace(&mut self.leader, leader) != leader {
            self.pace.forget_distance();
            self.waiting
                .iter_mut()
                .for_each(|it| it.attempt = self.attempts + 1);
        }
    }

    /// Fails those that have waited since before `before_ms`.
    pub(super) fn expire(&mut self, before_ms: u64) {
        if self.answer(|it| it.since_ms < before_ms, &Err(EtcdError::Timeout)) > 0 {
            self.slow_rounds += 1;
            self.failed_rounds += 1;
        }
    }

    /// See [`Core::check`](super::Core::check).
    pub(super) fn check(&self) {
        let ends = self.waiting.front().zip(self.waiting.back());
        assert!(ends.is_none_or(|(first, last)| {
            (first.attempt..=self.attempts + 1).contains(&last.attempt)
        }));
        assert!(self.waiting.len() <= limits::READS_WAITING_MAX);
    }

    /// Fails all of them.
    pub(super) fn fail_all(&mut self, error: &EtcdError) {
        self.answer(|_| true, &Err(error.clone()));
    }
}
