//! The sliding window that rates cover: the last five epochs of two seconds, and the current one.

use std::time::Duration;

const EPOCH_SECONDS: u64 = 2;
const EPOCHS: usize = 6;

/// The number of an epoch since the member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Epoch(pub u32);

impl Epoch {
    pub(super) fn at(uptime: Duration) -> Self {
        Self((uptime.as_secs() / EPOCH_SECONDS) as u32)
    }

    /// The oldest epoch of the window that ends in this one.
    fn oldest(self) -> Self {
        Self(self.0.saturating_sub(EPOCHS as u32 - 1))
    }
}

/// The length of the window. It is at least a second, so that the first requests give no absurd rate.
pub(super) fn seconds(uptime: Duration) -> f64 {
    let start = u64::from(Epoch::at(uptime).oldest().0) * EPOCH_SECONDS;
    (uptime.as_secs_f64() - start as f64).max(1.0)
}

/// One value for each epoch of the window.
#[derive(Clone, Debug, Default)]
pub(super) struct Window<T>([(Epoch, T); EPOCHS]);

impl<T> Window<T> {
    /// The value of an epoch, after `clear` if it was that of an older one. None if the epoch has left the window.
    pub(super) fn at(&mut self, epoch: Epoch, clear: impl FnOnce(&mut T)) -> Option<&mut T> {
        let (held, value) = &mut self.0[epoch.0 as usize % EPOCHS];
        if *held < epoch {
            *held = epoch;
            clear(value);
        }
        (*held == epoch).then_some(value)
    }

    /// The values of the window that ends in `now`.
    pub(super) fn recent(&self, now: Epoch) -> impl Iterator<Item = &(Epoch, T)> {
        self.0
            .iter()
            .filter(move |(epoch, _)| *epoch >= now.oldest())
    }
}
