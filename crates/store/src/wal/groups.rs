//! The log's books: what waits to be written, where it will lie, and what is durable. No I/O and no clock.

use super::frame::{LENGTH_BYTES, group_pages_max};
use super::{Full, Position, Region, Ticket, WalMode};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Everything in here has its place in the ring, whose size therefore bounds it.
pub(super) struct Groups {
    pub(super) region: Region,
    mode: WalMode,
    /// From the first page that is not released to the beginning of the open group.
    used: Range<Position>,
    open: Vec<u8>,
    sealed: VecDeque<Group>,
    is_hurried: bool,
    is_closed: bool,
    appended: Ticket,
    durable: Ticket,
}

pub(super) struct Group {
    pub(super) start: Position,
    pub(super) records: Vec<u8>,
}

/// What the writer is to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    Rest,
    WriteWithin(Duration),
    Write,
    End,
}

impl Groups {
    pub(super) fn new(region: Region, mode: WalMode, used: Range<Position>) -> Self {
        Self {
            region,
            mode,
            used,
            open: Vec::new(),
            sealed: VecDeque::new(),
            is_hurried: false,
            is_closed: false,
            appended: Ticket::default(),
            durable: Ticket::default(),
        }
    }

    pub(super) fn can_hold(&self, record_bytes: usize) -> bool {
        u32::try_from(record_bytes).is_ok()
            && group_pages_max(LENGTH_BYTES + record_bytes) <= self.region.pages
    }

    pub(super) fn append(&mut self, record: &[u8]) -> Result<Ticket, Full> {
        let length = u32::try_from(record.len()).map_err(|_| Full)?;
        let bytes = LENGTH_BYTES + record.len();
        if self.used_pages_with(bytes) > self.region.pages {
            return Err(Full);
        }
        self.open.extend_from_slice(&length.to_le_bytes());
        self.open.extend_from_slice(record);
        self.appended.appended_bytes += bytes as u64;
        Ok(self.appended)
    }

    pub(super) fn used_pages(&self) -> u64 {
        self.used_pages_with(0)
    }

    fn used_pages_with(&self, more_bytes: usize) -> u64 {
        self.region
            .end_of(self.used.end, self.open.len() + more_bytes)
            .0
            - self.used.start.0
    }

    pub(super) fn cut(&mut self) -> Position {
        if !self.open.is_empty() {
            let group = Group {
                start: self.used.end,
                records: std::mem::take(&mut self.open),
            };
            self.used.end = self.region.end_of(group.start, group.records.len());
            self.sealed.push_back(group);
            self.is_hurried = false;
        }
        self.used.end
    }

    /// Has the open group written next. It stays open until then, so that concurrent syncs share a write.
    pub(super) fn hurry(&mut self) -> Ticket {
        self.is_hurried = !self.open.is_empty();
        self.appended
    }

    pub(super) fn release(&mut self, position: Position) {
        self.used.start = position.clamp(self.used.start, self.used.end);
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn duty(&self) -> Duty {
        match self.mode {
            _ if self.is_closed => Duty::End,
            _ if self.is_hurried || !self.sealed.is_empty() => Duty::Write,
            _ if self.open.is_empty() => Duty::Rest,
            WalMode::None => Duty::Rest,
            WalMode::Batched { interval, bytes } if self.open.len() < bytes => {
                Duty::WriteWithin(interval)
            }
            WalMode::Batched { .. } | WalMode::PerOp => Duty::Write,
        }
    }

    /// The next group to write.
    pub(super) fn take(&mut self) -> Option<Group> {
        if self.sealed.is_empty() {
            self.cut();
        }
        self.sealed.pop_front()
    }

    pub(super) fn written(&mut self, group: &Group) {
        self.durable.appended_bytes += group.records.len() as u64;
    }

    pub(super) fn is_durable(&self, ticket: Ticket) -> bool {
        ticket <= self.durable
    }

    pub(super) fn is_acknowledged(&self, ticket: Ticket) -> bool {
        let credit_bytes = match self.mode {
            _ if self.is_closed => 0,
            WalMode::None => u64::MAX,
            WalMode::Batched { bytes, .. } => (bytes as u64).saturating_mul(2),
            WalMode::PerOp => 0,
        };
        ticket.appended_bytes <= self.durable.appended_bytes.saturating_add(credit_bytes)
    }
}
