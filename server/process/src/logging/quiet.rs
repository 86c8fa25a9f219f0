//! Holds back the `info` lines of a start, so that its greeting and its warnings stand out.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The newest lines are kept, because they say what the start waits for.
const LINES_MAX: usize = 100;

/// The held lines. None before [`begin`](Self::begin) and after [`end`](Self::end).
#[derive(Default)]
pub(super) struct QuietStart(Mutex<Option<VecDeque<String>>>);

impl QuietStart {
    fn lines(&self) -> MutexGuard<'_, Option<VecDeque<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self) {
        *self.lines() = Some(VecDeque::new());
    }

    /// False if the caller is to write the line.
    pub(super) fn holds(&self, line: &str) -> bool {
        let mut lines = self.lines();
        let Some(lines) = lines.as_mut() else {
            return false;
        };
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line.to_owned());
        true
    }

    /// Returns the held lines, once.
    pub(super) fn end(&self) -> Option<String> {
        self.lines().take().map(String::from_iter)
    }
}
