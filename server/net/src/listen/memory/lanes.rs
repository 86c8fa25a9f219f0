//! The bytes of a pool, or of one connection's part of it, in two lanes.
//!
//! The *queue* serves messages in order of arrival, so that a large one does not starve. Alone, it would make a small
//! message wait for every large one before it, and so for the slowest clients. An eighth of the bytes is therefore an
//! *express lane*, in which nobody waits. A message may take at most half of what is free there, so messages of one size
//! always leave room for smaller ones.

use super::Full;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore counts in 32 bits, and so not in bytes.
const UNIT_BYTES: usize = 1024;
/// The express lane has this fraction of the bytes.
const EXPRESS_DIVISOR: usize = 8;

#[derive(Debug)]
pub(super) struct Lanes {
    queue: Arc<Semaphore>,
    queue_units: usize,
    express: Arc<Semaphore>,
    express_units: usize,
}

fn permits(units: usize) -> u32 {
    u32::try_from(units).unwrap_or(u32::MAX)
}

impl Lanes {
    pub(super) fn new(bytes: usize) -> Self {
        let units = bytes / UNIT_BYTES;
        let express_units = units / EXPRESS_DIVISOR;
        Self {
            queue: Arc::new(Semaphore::new(units - express_units)),
            queue_units: units - express_units,
            express: Arc::new(Semaphore::new(express_units)),
            express_units,
        }
    }

    /// A message that is larger than the queue takes all of it.
    fn queue_permits(&self, bytes: usize) -> u32 {
        permits(bytes.div_ceil(UNIT_BYTES).min(self.queue_units))
    }

    /// Waits for the message's turn.
    pub(super) async fn queue(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Full> {
        let queue = self.queue.clone();
        let turn = queue.acquire_many_owned(self.queue_permits(bytes));
        turn.await.map_err(|_| Full)
    }

    /// None unless the queue has room, and nobody waits in it.
    pub(super) fn try_queue(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let queue = self.queue.clone();
        queue.try_acquire_many_owned(self.queue_permits(bytes)).ok()
    }

    /// None unless the express lane has twice the room.
    pub(super) fn try_express(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = bytes.div_ceil(UNIT_BYTES);
        if units > self.express.available_permits() / 2 {
            return None;
        }
        let express = self.express.clone();
        express.try_acquire_many_owned(permits(units)).ok()
    }

    /// What the messages in the express lane hold.
    pub(super) fn express_bytes(&self) -> usize {
        (self.express_units - self.express.available_permits()) * UNIT_BYTES
    }

    /// Whether any bytes are taken.
    pub(super) fn is_used(&self) -> bool {
        self.queue.available_permits() < self.queue_units || self.express_bytes() > 0
    }
}
