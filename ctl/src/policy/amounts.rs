//! Sizes and counts on the command line. Both are positive, because 0 means "no bound" on the wire.

use crate::Result;
use rusd_proto::units;

const MAX: u64 = i64::MAX as u64;

/// A whole number.
pub fn count(text: &str) -> Result<u64> {
    units::count(text)
        .filter(is_in_range)
        .ok_or_else(|| format!("give a whole number from 1 to {MAX}, or omit the flag"))
}

/// Bytes.
pub fn size(text: &str) -> Result<u64> {
    Some(units::size(text)?)
        .filter(is_in_range)
        .ok_or_else(|| format!("give a size from 1 to {MAX} bytes, or omit the flag"))
}

/// A whole number per second.
pub fn count_rate(text: &str) -> Result<u64> {
    count(units::per_second(text))
}

/// Bytes per second.
pub fn size_rate(text: &str) -> Result<u64> {
    size(units::per_second(text))
}

fn is_in_range(value: &u64) -> bool {
    (1..=MAX).contains(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rate_may_end_with_per_second() {
        assert_eq!(
            (size_rate("1.5 kB/s"), size_rate("2Ki")),
            (Ok(1_500), Ok(2_048))
        );
        assert_eq!(count_rate("200/s"), Ok(200));
        assert!(size("1kB/s").is_err() && count_rate("200/m").is_err());
    }

    #[test]
    fn other_texts_are_refused() {
        let texts = "|0|0MB|-1|+1|1.5|1e3|MB|1.MB|.5MB|1XB|1iB|1MBB|0.0001kB|9223372036854775808|99999999TB";
        for text in texts.split('|') {
            assert!(size(text).is_err() && count(text).is_err(), "{text}");
        }
        assert!(count("1k").is_err());
        assert_eq!(count("250"), Ok(250));
    }
}
