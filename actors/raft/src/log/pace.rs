//! Decides when the spare segment grows. It doubles the bytes that the log writes, so it grows only where that pays.

use std::time::Duration;

/// The spare grows by a chunk for each step of the log.
const STEP_BYTES: u64 = 128 << 10;
/// Written and synced at once. An append may queue behind that in the device.
pub(super) const CHUNK_BYTES: u64 = 2 * STEP_BYTES;
/// A log that grows by more in a [`WINDOW`] needs the disk's bandwidth for itself.
const FLOOD_BYTES: u64 = 16 << 20;
const WINDOW: Duration = Duration::from_secs(1);

/// Whether an append between these offsets of a segment concerns the [`Pace`].
pub(super) fn ends_step(from: u64, to: u64) -> bool {
    from / STEP_BYTES != to / STEP_BYTES
}

/// The spare grows during the second and third quarter of the active segment. So a small log has none.
pub(super) struct Pace {
    segment_bytes: u64,
    /// When the window began. All times count from the start.
    window: Duration,
    window_bytes: u64,
    was_flooded: bool,
}

impl Pace {
    pub(super) fn new(segment_bytes: u64) -> Self {
        Self {
            segment_bytes,
            window: Duration::ZERO,
            window_bytes: 0,
            was_flooded: false,
        }
    }

    /// Counts an append that [ends a step](ends_step). One that is larger than a step earns nothing: a journal commit
    /// adds little to its sync, and a saturated disk makes such batches.
    pub(super) fn earns_chunk(&mut self, from: u64, to: u64, now: Duration) -> bool {
        let elapsed = now.saturating_sub(self.window);
        if elapsed >= WINDOW {
            self.was_flooded = self.window_bytes > FLOOD_BYTES && elapsed < 2 * WINDOW;
            (self.window, self.window_bytes) = (now, 0);
        }
        self.window_bytes += (to / STEP_BYTES - from / STEP_BYTES) * STEP_BYTES;
        let is_flooded = self.was_flooded || self.window_bytes > FLOOD_BYTES;
        // The thread must not hold the spare when the next segment begins.
        let is_due = (self.segment_bytes / 4..self.segment_bytes).contains(&to);
        is_due && !is_flooded && to - from <= STEP_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT_BYTES: u64 = 32 << 20;

    /// The bytes of zeros that a log earns in each phase. A phase is the size at its end, and a rate.
    fn earned(record_bytes: u64, phases: &[(u64, u64)]) -> Vec<u64> {
        let mut now = Duration::ZERO;
        let (mut pace, mut offset) = (Pace::new(SEGMENT_BYTES), 0);
        let phase = |&(mebibytes, mebibytes_per_second): &(u64, u64)| {
            let mut earned = 0;
            while offset < mebibytes << 20 {
                let from = offset % SEGMENT_BYTES;
                let to = from + record_bytes;
                now += Duration::from_secs(record_bytes) / (mebibytes_per_second << 20) as u32;
                earned += u64::from(ends_step(from, to) && pace.earns_chunk(from, to, now));
                offset += record_bytes;
            }
            earned * CHUNK_BYTES
        };
        phases.iter().map(phase).collect()
    }

    #[test]
    fn a_small_log_has_no_spare_and_a_growing_one_has_it_in_time() {
        let bytes = earned(4096, &[(7, 1), (24, 15)]);
        assert_eq!(bytes, [0, SEGMENT_BYTES + CHUNK_BYTES]);
    }

    #[test]
    fn p11_a_flood_earns_nothing_until_it_ends() {
        let bytes = earned(4096, &[(32, 20), (320, 20), (352, 4), (376, 4)]);
        assert_eq!((bytes[1], bytes[3]), (0, SEGMENT_BYTES + CHUNK_BYTES));
        assert_eq!(earned(2 * STEP_BYTES, &[(64, 1)]), [0]);
    }
}
