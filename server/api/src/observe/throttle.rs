//! Bounds the log lines of one kind in a second, and counts the omitted ones.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

pub(super) struct Throttle {
    lines_per_second_max: u32,
    count: Mutex<Count>,
}

struct Count {
    second_ends: Option<Instant>,
    logged: u32,
    omitted: u64,
}

impl Throttle {
    pub(super) const fn new(lines_per_second_max: u32) -> Self {
        Self {
            lines_per_second_max,
            count: Mutex::new(Count {
                second_ends: None,
                logged: 0,
                omitted: 0,
            }),
        }
    }

    /// None if this line is to be omitted. Otherwise, how many were omitted since the last one.
    pub(super) fn take(&self) -> Option<u64> {
        self.take_at(Instant::now())
    }

    fn take_at(&self, now: Instant) -> Option<u64> {
        let mut count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        if count.second_ends.is_none_or(|ends| now >= ends) {
            (count.second_ends, count.logged) = (Some(now + Duration::from_secs(1)), 0);
        }
        if count.logged == self.lines_per_second_max {
            count.omitted += 1;
            return None;
        }
        count.logged += 1;
        Some(std::mem::take(&mut count.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_above_the_rate_are_counted_in_the_next_one() {
        let (throttle, now) = (Throttle::new(100), Instant::now());
        assert_eq!((0..130).filter_map(|_| throttle.take_at(now)).count(), 100);
        let later = now + Duration::from_secs(1);
        assert_eq!(
            [(); 2].map(|()| throttle.take_at(later)),
            [Some(30), Some(0)]
        );
    }
}
