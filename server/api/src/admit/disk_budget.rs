//! The bytes that writes may add to the disk before its free space is measured again.
//!
//! The disk monitor grants a budget with each measurement. A write that finds it spent asks for the next measurement,
//! and waits. So no burst can fill the disk between two measurements.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use tokio::sync::watch;

/// Why writes that add data are refused.
pub(crate) use rusd_messages::space::Refusal;

/// Writer: the disk monitor. Readers: the handlers of writes, and the members actor.
#[derive(Debug)]
pub struct DiskBudget {
    left_bytes: AtomicI64,
    in_flight_bytes: AtomicU64,
    has_room: AtomicBool,
    /// It is sent with every measurement.
    refusal: watch::Sender<Option<Refusal>>,
    measure: flume::Sender<()>,
}

/// A write that was admitted, and that no measurement may see yet. Drop it when the write has been answered.
#[must_use]
pub(crate) struct Admitted<'a> {
    budget: &'a DiskBudget,
    bytes: u64,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget
                .in_flight_bytes
                .fetch_sub(self.bytes, Ordering::Release);
        }
    }
}

impl DiskBudget {
    /// A budget without a limit, and the receiver of the requests for a measurement.
    pub fn new() -> (Self, flume::Receiver<()>) {
        let (measure, requests) = flume::bounded(1);
        let budget = Self {
            left_bytes: AtomicI64::new(i64::MAX),
            in_flight_bytes: AtomicU64::new(0),
            has_room: AtomicBool::new(true),
            refusal: watch::Sender::new(None),
            measure,
        };
        (budget, requests)
    }

    /// What is left of the last grant. The last write may have overdrawn it.
    pub fn left_bytes(&self) -> i64 {
        self.left_bytes.load(Ordering::Relaxed)
    }

    /// The bytes of the writes that were admitted, and have not been answered.
    pub fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes.load(Ordering::Acquire)
    }

    /// Publishes a measurement.
    pub fn grant(&self, bytes: i64, refusal: Option<Refusal>, has_room: bool) {
        self.left_bytes.store(bytes, Ordering::Relaxed);
        self.has_room.store(has_room, Ordering::Relaxed);
        self.refusal.send_replace(refusal);
    }

    /// Whether the data fits with room to spare.
    pub fn has_room(&self) -> bool {
        self.has_room.load(Ordering::Relaxed)
    }

    /// Wakes the monitor.
    pub fn ask_for_measurement(&self) {
        let _asked_already = self.measure.try_send(());
    }

    /// A sender that wakes the monitor.
    pub fn waker(&self) -> flume::Sender<()> {
        self.measure.clone()
    }

    /// Takes `bytes` from the budget, unless it is spent.
    pub(crate) fn take(&self, bytes: u64) -> Option<Admitted<'_>> {
        let spend = |left: i64| (left > 0).then(|| left.saturating_sub_unsigned(bytes));
        let order = Ordering::Relaxed;
        if bytes > 0 {
            self.left_bytes.try_update(order, order, spend).ok()?;
            self.in_flight_bytes.fetch_add(bytes, order);
        }
        Some(Admitted {
            budget: self,
            bytes,
        })
    }

    /// Waits until `bytes` can be taken, or a new measurement refuses writes. The caller sets the deadline.
    pub(crate) async fn wait(&self, bytes: u64) -> Result<Admitted<'_>, Refusal> {
        let mut measured = self.refusal.subscribe();
        loop {
            if let Some(admitted) = self.take(bytes) {
                return Ok(admitted);
            }
            self.ask_for_measurement();
            // The sender is a field of `self`, so it is alive.
            let _alive = measured.changed().await;
            if let Some(refusal) = *measured.borrow_and_update() {
                return Err(refusal);
            }
        }
    }
}
