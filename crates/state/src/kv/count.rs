//! How many keys a range holds. The index knows it for the newest revision, and soon after for older ones; else the
//! keys are walked, in slices.

use std::ops::ControlFlow;

use rusd_storage::{At, Budget, KeyRange, ReadAt};

use crate::error::KvError;

/// A count under way.
#[derive(Debug)]
pub(super) struct Count {
    at: At,
    /// What was not counted.
    rest: KeyRange,
    counted: i64,
}

impl Count {
    pub(super) fn new(keys: KeyRange, at: At) -> Self {
        Self {
            at,
            rest: keys,
            counted: 0,
        }
    }

    /// Counts until the budget is spent. The result, once that is known.
    pub(super) fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
    ) -> Result<Option<i64>, KvError> {
        if budget.is_spent() {
            return Ok(None);
        }
        if let Some(rest) = reader.count_within(&self.rest, self.at, budget)? {
            return Ok(Some(self.counted + rest));
        }
        let mut counted = 0;
        let rest = reader.walk_within(&self.rest, self.at, budget, &mut |_, _| {
            counted += 1;
            ControlFlow::Continue(())
        })?;
        self.counted += counted;
        match rest {
            Some(rest) => {
                self.rest = rest;
                Ok(None)
            }
            None => Ok(Some(self.counted)),
        }
    }
}
