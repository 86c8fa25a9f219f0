//! Verifies all entries of an engine that is in use, a page at a time.

use std::ops::ControlFlow;

use super::check_entry;
use crate::engine::{Direction, Engine};
use crate::error::StorageResult;

/// One pass over an engine. Reading verifies the engine's checksums, and each record is checked as at a start.
#[derive(Debug)]
pub struct Scrub {
    /// All keys below are verified.
    cursor: Vec<u8>,
    /// Just above the last key when the pass began, so that the pass ends however fast records are added.
    end: Vec<u8>,
    bytes: u64,
}

impl Scrub {
    /// Begins a pass.
    pub fn begin(engine: &dyn Engine) -> StorageResult<Self> {
        let mut end = Vec::new();
        engine.scan(b"", &[0xff], Direction::Backward, &mut |key, _| {
            end = [key, &[0]].concat();
            ControlFlow::Break(())
        })?;
        Ok(Self {
            cursor: Vec::new(),
            end,
            bytes: 0,
        })
    }

    /// The bytes verified so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Verifies about `page_bytes` more. True at the end of the pass. `engine` may be a rewrite of the earlier one.
    ///
    /// After an error that [is damage](crate::StorageError::is_damage), the next start finds the damage too.
    pub fn step(&mut self, engine: &dyn Engine, page_bytes: u64) -> StorageResult<bool> {
        let (mut checked, mut next, limit) = (Ok(()), None, self.bytes + page_bytes);
        let bytes = &mut self.bytes;
        let visit = &mut |key: &[u8], value: &[u8]| {
            checked = check_entry(key, value);
            *bytes += (key.len() + value.len()) as u64;
            if checked.is_ok() && *bytes < limit {
                return ControlFlow::Continue(());
            }
            next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        };
        engine.scan(&self.cursor, &self.end, Direction::Forward, visit)?;
        if let (Err(error), Some(index)) = (&checked, engine.index_files()) {
            index.discard(error);
        }
        checked?;
        self.cursor = next.unwrap_or_else(|| self.end.clone());
        Ok(self.cursor >= self.end)
    }
}
