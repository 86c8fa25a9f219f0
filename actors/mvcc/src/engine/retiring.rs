//! Orders the writer's work after a defragmentation.
//!
//! The old engine keeps its disk space until the state machine hands it back. A batch may need that space, so other
//! work waits here. It cannot wait in the writer's queue, because the state machine blocks when that is full.
#![deny(clippy::disallowed_methods)]

use super::{Job, Work};
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Retiring {
    awaits_engine: bool,
    /// The state machine has stopped, and hands nothing back.
    is_closing: bool,
    work: VecDeque<Work>,
}

impl Retiring {
    /// A defragmentation has replaced the engine.
    pub(super) fn begin(&mut self) {
        self.awaits_engine = true;
    }

    /// The next job: postponed work that is due, or else what `receive` returns. A `Wake` stands for postponed work.
    pub(super) fn next_job(&mut self, receive: impl FnOnce() -> Option<Job>) -> Option<Job> {
        if !self.has_due() {
            match receive()? {
                Job::Work(work @ Work::Retire { .. }) => {
                    self.awaits_engine = false;
                    return Some(Job::Work(work));
                }
                Job::Work(work) => {
                    self.is_closing |= matches!(work, Work::Close { .. });
                    self.work.push_back(work);
                }
                job => return Some(job),
            }
        }
        match self.has_due() {
            true => self.work.pop_front().map(Job::Work),
            false => Some(Job::Wake),
        }
    }

    pub(super) fn has_due(&self) -> bool {
        !self.work.is_empty() && (!self.awaits_engine || self.is_closing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::Reply;

    #[test]
    fn a_close_ends_the_wait_also_for_an_engine_that_is_replaced_later() {
        let mut retiring = Retiring::default();
        retiring.begin();
        let job = retiring.next_job(|| Some(Job::Work(Work::CheckpointRead)));
        assert!(matches!(job, Some(Job::Wake)));
        let (reply, _closed) = Reply::channel();
        let job = retiring.next_job(|| Some(Job::Work(Work::Close { reply })));
        assert!(matches!(job, Some(Job::Work(Work::CheckpointRead))));
        retiring.begin();
        let job = retiring.next_job(|| None);
        assert!(matches!(job, Some(Job::Work(Work::Close { .. }))));
    }
}
