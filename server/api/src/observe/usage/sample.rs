//! A bounded sample of the keys that recent operations named.
//!
//! It is a priority sample (Duffield, Lund and Thorup, 2007). An operation has a cost, and gets the priority
//! `cost / u` for a uniform `u` in (0, 1]. Each epoch keeps the operations above a threshold, which rises whenever the
//! epoch is full. A kept operation stands for `max(1, threshold / cost)` operations. So sums over any set of keys are
//! unbiased, a large operation is always kept, and an epoch that never fills is exact.

use super::window::{Epoch, Window};

/// An epoch holds fewer operations than this.
const CAPACITY: usize = 1024;
/// Longer keys are cut.
pub(super) const KEY_BYTES_MAX: usize = 256;
/// So many bytes cost as much as one operation.
const BYTES_PER_OPERATION: f32 = 4096.0;

/// The part of a key that is kept.
pub(super) fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}

fn cost(bytes: u32) -> f32 {
    1.0 + bytes as f32 / BYTES_PER_OPERATION
}

/// The priority of an operation, given a uniform random number.
pub(super) fn priority(bytes: u32, random: u32) -> f32 {
    cost(bytes) * u32::MAX as f32 / (random as f32 + 1.0)
}

#[derive(Clone, Copy, Debug)]
struct Operation {
    priority: f32,
    bytes: u32,
    key_bytes: u16,
}

/// The operations of one epoch. Their keys lie one after the other in `keys`, so an operation allocates nothing.
#[derive(Clone, Debug, Default)]
struct Kept {
    threshold: f32,
    operations: Vec<Operation>,
    keys: Vec<u8>,
}

impl Kept {
    fn clear(&mut self) {
        self.threshold = 0.0;
        self.operations.clear();
        self.keys.clear();
    }

    /// Drops the half with the lowest priorities.
    fn halve(&mut self) {
        let mut priorities: [f32; CAPACITY] =
            std::array::from_fn(|at| self.operations[at].priority);
        let (_, &mut median, _) = priorities.select_nth_unstable_by(CAPACITY / 2, f32::total_cmp);
        self.threshold = median;
        let (mut from, mut to) = (0, 0);
        self.operations.retain(|operation| {
            let key = from..from + usize::from(operation.key_bytes);
            from = key.end;
            if operation.priority > median {
                self.keys.copy_within(key.clone(), to);
                to += key.len();
            }
            operation.priority > median
        });
        self.keys.truncate(to);
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample(Window<Kept>);

impl Sample {
    /// Offers an operation. Returns the threshold of its epoch: operations up to that priority need not be offered.
    pub(super) fn offer(&mut self, epoch: Epoch, key: &[u8], bytes: u32, priority: f32) -> f32 {
        let Some(kept) = self.0.at(epoch, Kept::clear) else {
            return 0.0;
        };
        if priority > kept.threshold {
            let key = cut(key);
            kept.keys.extend_from_slice(key);
            kept.operations.push(Operation {
                priority,
                bytes,
                key_bytes: key.len() as u16,
            });
            if kept.operations.len() == CAPACITY {
                kept.halve();
            }
        }
        kept.threshold
    }

    /// Visits each kept key of the window, with the operations and the bytes that it stands for.
    pub(super) fn for_each(&self, now: Epoch, mut visit: impl FnMut(&[u8], f64, f64)) {
        for (_, kept) in self.0.recent(now) {
            let mut keys = &kept.keys[..];
            for operation in &kept.operations {
                let key;
                (key, keys) = keys.split_at(operation.key_bytes.into());
                let weight = f64::from((kept.threshold / cost(operation.bytes)).max(1.0));
                visit(key, weight, weight * f64::from(operation.bytes));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    /// The operations and bytes under a prefix, and the number of kept operations under it.
    fn sum(sample: &Sample, now: u32, prefix: &str) -> (f64, f64, usize) {
        let mut sum = (0.0, 0.0, 0);
        sample.for_each(Epoch(now), |key, operations, bytes| {
            if key.starts_with(prefix.as_bytes()) {
                sum = (sum.0 + operations, sum.1 + bytes, sum.2 + 1);
            }
        });
        sum
    }

    #[test]
    fn a_light_load_is_exact_until_it_leaves_the_window() {
        let mut sample = Sample::default();
        for epoch in 0..8 {
            for random in 0..500 {
                sample.offer(Epoch(epoch), b"/a/key", 10, priority(10, random));
            }
        }
        sample.offer(Epoch(1), b"/a/late", 10, 1.0);
        assert_eq!(sum(&sample, 7, "/a/"), (3000.0, 30_000.0, 3000));
        assert_eq!(sum(&sample, 12, "/a/").0, 500.0);
        assert_eq!(sum(&sample, 13, "/a/").0, 0.0);
    }

    #[test]
    fn a_flood_of_distinct_keys_is_estimated_in_bounded_memory() {
        let (mut sample, mut random) = (Sample::default(), StdRng::seed_from_u64(1));
        for n in 0..120_000 {
            let (key, bytes) = match n {
                _ if n % 10_000 == 1 => ("/large".to_owned(), 1 << 20),
                _ if n % 10 == 0 => ("/hot".to_owned(), 100),
                _ => (format!("/flood/{n:0300}"), 100),
            };
            let priority = priority(bytes, random.random());
            sample.offer(Epoch(n / 20_000), key.as_bytes(), bytes, priority);
        }
        let (all, _, kept) = sum(&sample, 5, "");
        assert!((all / 120_000.0 - 1.0).abs() < 0.05, "{all}");
        let (hot, ..) = sum(&sample, 5, "/hot");
        assert!((hot / 12_000.0 - 1.0).abs() < 0.2, "{hot}");
        assert_eq!(sum(&sample, 5, "/large"), (12.0, f64::from(12 << 20), 12));
        assert!(kept < 6 * CAPACITY);
        let mut epochs = sample.0.recent(Epoch(5));
        assert!(epochs.all(|(_, kept)| kept.keys.len() <= CAPACITY * KEY_BYTES_MAX));
    }
}
