//! The times at which this member applied its entries. They date the entries only while it keeps up with its cluster.
//!
//! After a start, a stall, a lag or a change of leader, the member may be applying old entries. Its marks are then
//! undated, until it reaches an index that was the end of the cluster's log after that event.

use rusd_backup_archive::segment::Mark;
use std::collections::VecDeque;

/// Marks that wait for an upload. At the bound they are thinned to half as many.
const MARKS_MAX: usize = 1 << 15;
/// As `since_ms`: at an unknown time after the previous mark.
const AFTER_PREVIOUS: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backlog {
    /// When the member may have fallen behind, by the monotonic clock.
    since_ms: u64,
    /// Its applied index then.
    after: u64,
    through: Option<u64>,
}

pub(super) struct Marks {
    /// Ascending. The newest one stays.
    marks: VecDeque<Mark>,
    backlog: Option<Backlog>,
    /// Dates the entries that a new leader had in its log, but had not applied.
    inherited: Option<Mark>,
    /// Whether the last mark was made while the clock was uncertain.
    was_uncertain: bool,
}

impl Marks {
    pub fn new() -> Self {
        let mut marks = Self {
            marks: VecDeque::new(),
            backlog: None,
            inherited: None,
            was_uncertain: false,
        };
        marks.fall_behind(0);
        marks
    }

    pub fn last(&self) -> Option<Mark> {
        self.marks.back().copied()
    }

    pub fn applied(&self) -> u64 {
        self.last().map_or(0, |mark| mark.index)
    }

    pub fn is_behind(&self) -> bool {
        self.backlog.is_some()
    }

    /// Whether the member is behind, and does not know how far.
    pub fn needs_end(&self) -> bool {
        self.backlog.is_some_and(|it| it.through.is_none())
    }

    pub fn fall_behind(&mut self, now_ms: u64) {
        self.inherited = None;
        self.backlog = Some(Backlog {
            since_ms: now_ms,
            after: self.backlog.map_or(self.applied(), |it| it.after),
            through: None,
        });
    }

    /// The cluster's log ended at `index` at some time after `asked_ms`.
    pub(crate) fn learn_end(&mut self, asked_ms: u64, index: u64) {
        if let Some(backlog) = self.backlog.as_mut().filter(|it| it.since_ms <= asked_ms) {
            backlog.through.get_or_insert(index);
            self.settle();
        }
    }

    /// The member has become the leader. Its log has ended at `index` since `time_ms`.
    pub fn inherit(&mut self, index: u64, time_ms: u64) {
        self.inherited = (!self.is_behind()).then(|| Mark {
            index,
            time_ms,
            ..Mark::default()
        });
    }

    fn settle(&mut self) {
        let Some(Backlog { after, through, .. }) = self.backlog else {
            return;
        };
        let Some(through) = through.filter(|it| *it <= self.applied()) else {
            return;
        };
        self.backlog = None;
        if self.was_uncertain {
            return;
        }
        let mut since_ms = if through > after { AFTER_PREVIOUS } else { 0 };
        for mark in (self.marks.iter_mut()).filter(|it| it.index >= through.max(after + 1)) {
            mark.since_ms = std::mem::take(&mut since_ms);
        }
    }

    /// Takes an observation. Its time is the believed one.
    pub fn observe(&mut self, mut mark: Mark, is_certain: bool) {
        let applied = self.applied();
        if mark.index <= applied {
            return;
        }
        if self.marks.len() >= MARKS_MAX {
            thin(&mut self.marks);
        }
        match self.inherited.take_if(|it| it.index <= mark.index) {
            Some(it) if it.index <= applied || !is_certain => {}
            Some(it) if it.index == mark.index => mark.time_ms = it.time_ms,
            inherited => self.marks.extend(inherited),
        }
        if !is_certain || self.is_behind() {
            mark.since_ms = Mark::UNDATED;
        }
        self.was_uncertain = !is_certain || self.was_uncertain && self.is_behind();
        self.marks.push_back(mark);
        self.settle();
    }

    /// The clock that made the marks was wrong.
    pub fn doubt(&mut self, time_ms: u64) {
        self.inherited = None;
        self.was_uncertain = true;
        for mark in &mut self.marks {
            (mark.time_ms, mark.since_ms) = (mark.time_ms.min(time_ms), Mark::UNDATED);
        }
    }

    /// The marks for an upload. None is later than `time_ms`, also if the clock was set back.
    pub fn pending(&self, time_ms: u64, tolerance_ms: u64) -> Vec<Mark> {
        let plausible = |mark: &Mark| match mark.time_ms > time_ms + tolerance_ms {
            true => Mark {
                time_ms,
                since_ms: Mark::UNDATED,
                ..*mark
            },
            false => *mark,
        };
        self.marks.iter().map(plausible).collect()
    }

    pub fn forget_through(&mut self, index: u64) {
        let archived = self.marks.partition_point(|mark| mark.index <= index);
        (self.marks).drain(..archived.min(self.marks.len().saturating_sub(1)));
    }
}

/// Keeps the last mark of each period. All periods have the shortest length that frees half of the room.
fn thin(marks: &mut VecDeque<Mark>) {
    for shift in 0..u64::BITS {
        if marks.len() <= MARKS_MAX / 2 {
            return;
        }
        for mut mark in std::mem::take(marks) {
            if let Some(&last) = marks.back()
                && last.time_ms >> shift == mark.time_ms >> shift
            {
                mark.since_ms = match last.since_ms {
                    _ if mark.since_ms == Mark::UNDATED => Mark::UNDATED,
                    Mark::UNDATED => AFTER_PREVIOUS,
                    0 => last.time_ms,
                    since_ms => since_ms,
                };
                marks.pop_back();
            }
            marks.push_back(mark);
        }
    }
}
