//! Decides when the member surveys the archive. A store charges for each page of a listing, so pages set the pace.

use super::{Activity, Core, SURVEY_INTERVALS, State};
use crate::job::Task;
use rusd_backup_archive::Tip;

/// A full survey is due after this many upload intervals for each page of the last one.
const FULL_INTERVALS_PER_PAGE: u64 = 15;
/// Surveys read one page in this many paces at most, unless an event calls for one.
const PACES_PER_PAGE: u64 = 2;

#[derive(Default)]
pub(super) struct Surveys {
    /// When the last survey started and ended.
    pub started_ms: u64,
    ended_ms: u64,
    /// When the last one that succeeded had started.
    pub succeeded_ms: Option<u64>,
    /// The timeline and the tip that it found.
    pub found: Option<(u32, Tip)>,
    /// Whether the last survey started without a reason to doubt the head.
    pub is_routine: bool,
    /// When to survey earlier than usual.
    due_ms: Option<u64>,
    /// When the last full survey started. None if an event calls for another.
    full_ms: Option<u64>,
    full_pages: u64,
    /// Of the last two surveys.
    pages: (u64, u64),
}

impl Surveys {
    pub fn new() -> Self {
        Self {
            due_ms: Some(0),
            ..Self::default()
        }
    }

    pub(super) fn finish(&mut self, pages: u64, is_full: bool, now_ms: u64) {
        self.ended_ms = now_ms;
        self.pages = (self.pages.1, pages);
        if is_full {
            self.full_pages = pages;
        }
    }
}

impl Core {
    pub(super) fn survey_in(&mut self, paces: u64) {
        let due_ms = self.now_ms + self.paces_ms(paces);
        self.surveys.due_ms = Some(self.surveys.due_ms.map_or(due_ms, |it| it.min(due_ms)));
    }

    /// Starts a full survey at once.
    pub(super) fn survey_all(&mut self) {
        self.surveys.full_ms = None;
        self.survey_in(0);
    }

    pub(super) fn is_survey_due(&self) -> bool {
        let is_quiet = self.head.is_some_and(|head| {
            head.is_restorable
                && self.behind_ms.is_none()
                && self.surveys.found == Some((head.timeline, head.tip))
                && self.now_ms <= self.changed_ms + self.heartbeat_ms() + self.intervals_ms(1)
        });
        let period_ms = self.intervals_ms(SURVEY_INTERVALS);
        // Surveys and uploads share a worker. On a slow store, surveys would otherwise follow each other for ever.
        let took_ms = self
            .surveys
            .ended_ms
            .saturating_sub(self.surveys.started_ms);
        if self.state.uploads() && self.now_ms < self.surveys.ended_ms + took_ms.min(period_ms) {
            return false;
        }
        let pause_ms = match self.state {
            _ if self.request().is_some() && self.failures.has(Activity::Survey) => {
                self.paces_ms(2)
            }
            State::Unsurveyed | State::Comparing(_) | State::WaitingToClaim(_) => {
                self.paces_ms(SURVEY_INTERVALS)
            }
            State::Foreign(_) => period_ms.min(self.heartbeat_ms()),
            State::Uploading(_) if self.marks.needs_end() => self.paces_ms(2),
            State::Following | State::Uploading(_) if is_quiet => {
                period_ms.max(self.heartbeat_ms())
            }
            State::Following | State::Uploading(_) => period_ms,
        };
        // One long survey delays no other. A member that waits for its turn slows down gradually.
        let Surveys {
            started_ms, pages, ..
        } = self.surveys;
        let paced_ms = self.paces_ms(PACES_PER_PAGE * pages.0.min(pages.1));
        let due_ms = started_ms + pause_ms.max(paced_ms.min(self.waited_ms().unwrap_or(u64::MAX)));
        self.now_ms >= self.surveys.due_ms.map_or(due_ms, |it| it.min(due_ms))
    }

    pub(super) fn survey(&mut self) {
        self.surveys.due_ms.take_if(|due_ms| *due_ms <= self.now_ms);
        self.surveys.started_ms = self.now_ms;
        let period_ms = self.intervals_ms(FULL_INTERVALS_PER_PAGE * self.surveys.full_pages.max(1));
        let is_restorable = self.own_head().is_some_and(|head| head.is_restorable);
        let last_ms = self.surveys.full_ms.filter(|_| is_restorable);
        let is_full = last_ms.is_none_or(|it| self.now_ms >= it.saturating_add(period_ms));
        self.surveys.is_routine = last_ms.is_some();
        if is_full {
            self.surveys.full_ms = Some(self.now_ms);
        }
        self.run(Task::Survey {
            since: self.surveys.found,
            is_full,
        });
    }
}
