//! Keeps the lineage in step with the log.

use super::{Vetting, counting};
use rusd_messages::lineage::{Admission, Lineage, Span};
use rusd_messages::{Index, MemberId, Term};

/// For each member. A snapshot needs the newest admission at its own index, and others may follow during its transfer.
const ADMISSIONS_MAX: usize = 16;

impl Vetting {
    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// The lineage, if the next write must store it.
    pub(crate) fn take_unstored(&mut self) -> Option<Lineage> {
        std::mem::take(&mut self.is_unstored).then(|| self.lineage.clone())
    }

    /// Keeps only these admissions.
    pub(crate) fn retain(&mut self, stays: impl FnMut(&Admission) -> bool) {
        let before = self.lineage.admissions.len();
        self.lineage.admissions.retain(stays);
        self.is_unstored |= self.lineage.admissions.len() != before;
    }

    /// Removes the mark of a copy.
    pub(crate) fn clear_copy(&mut self) {
        (self.lineage.copy, self.is_unstored) = (None, true);
    }

    /// Records an admission that the log has.
    pub(crate) fn appended(&mut self, admission: Admission) {
        let admissions = &mut self.lineage.admissions;
        let Err(at) = admissions.binary_search_by_key(&admission.index, |it| it.index) else {
            return;
        };
        admissions.insert(at, admission);
        self.is_unstored = true;
        let oldest = self
            .lineage
            .admissions_of(MemberId(admission.member))
            .nth(ADMISSIONS_MAX)
            .copied();
        self.retain(|it| Some(*it) != oldest);
    }

    /// Records the terms of the entries from `oldest` through `committed`. `current` is this member's term. True if a
    /// term's leader was recorded. Unlike the terms, it cannot be read from the log after a crash.
    pub(crate) fn record_terms(
        &mut self,
        (oldest, Index(committed)): (u64, Index),
        Term(current): Term,
        term_at: impl Fn(u64) -> Option<u64>,
    ) -> bool {
        let mut has_new_leader = false;
        let mut first = self
            .lineage
            .spans
            .last()
            .map_or(committed, |it| it.last + 1)
            .max(oldest);
        while first <= committed
            && let Some(term) = term_at(first)
        {
            let (mut last, mut beyond, mut probe) = (first, committed + 1, committed);
            while probe > last {
                match term_at(probe) == Some(term) {
                    true => last = probe,
                    false => beyond = probe,
                }
                probe = last.midpoint(beyond);
            }
            // A sole voter can send entries before its term is durable, and use that term again after a crash. So only
            // the process that reports the commit is recorded.
            let leader = if (term, term) == (current, self.leader.0) {
                self.leader.1
            } else {
                0
            };
            let is_new = self.lineage.extend(Span::new(term, first, last, leader));
            self.is_unstored |= is_new;
            has_new_leader |= is_new && leader != 0;
            first = last + 1;
        }
        has_new_leader
    }

    /// True if an admission of this process has just been committed.
    pub(crate) fn take_admission(&mut self, committed: Index) -> bool {
        let newest = self
            .lineage
            .admissions_of(self.member)
            .find(|it| it.index <= committed.0)
            .copied();
        let is_new = newest.is_some_and(|it| {
            self.lineage.held.is_none_or(|held| held.index < it.index)
                && counting::names(&it, self.config.incarnation, &self.claims())
        });
        if is_new {
            (self.lineage.held, self.is_unstored) = (newest, true);
        }
        is_new
    }

    /// Takes the lineage of a snapshot. False if the snapshot provably lacks a committed entry.
    pub(crate) fn adopt(&mut self, source: &Lineage, index: Index, term: Term) -> bool {
        let Some(next) = self.lineage.after_snapshot(source, index, term) else {
            return false;
        };
        (self.lineage, self.is_unstored) = (next, true);
        true
    }
}
