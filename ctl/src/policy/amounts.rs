//! Sizes and counts on the command line. Both are positive, because 0 means "no bound" on the wire.

use crate::Result;

const MAX: u128 = i64::MAX as u128;
const FRACTION_DIGITS_MAX: usize = 9;

/// A whole number.
pub fn count(text: &str) -> Result<u64> {
    digits(text)
        .and_then(in_range)
        .ok_or_else(|| format!("give a whole number from 1 to {MAX}, or omit the flag"))
}

/// Bytes, with an optional unit. kB to TB are powers of 1000, and KiB to TiB are powers of 1024. The B may be left out.
pub fn size(text: &str) -> Result<u64> {
    bytes(text).and_then(in_range).ok_or_else(|| {
        "give a size of at least 1 byte, such as 4096, 100MB or 1.5GiB, or omit the flag".into()
    })
}

fn bytes(text: &str) -> Option<u128> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text[number.len()..].to_ascii_lowercase();
    let factor = match unit.strip_suffix('b').unwrap_or(&unit).as_bytes() {
        [] => 1,
        [letter] => 1000u128.pow(power(*letter)?),
        [letter, b'i'] => 1024u128.pow(power(*letter)?),
        _ => return None,
    };
    let number = number.strip_suffix(' ').unwrap_or(number);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let places = Some(fraction.len()).filter(|it| *it <= FRACTION_DIGITS_MAX)?;
    let (whole, fraction) = (digits(whole)?, digits(fraction)?);
    // There is no fraction of a byte.
    (factor > 1 || fraction == 0)
        .then(|| whole * factor + fraction * factor / 10u128.pow(places as u32))
}

fn power(letter: u8) -> Option<u32> {
    b"kmgt"
        .iter()
        .zip(1..)
        .find(|it| *it.0 == letter)
        .map(|it| it.1)
}

fn digits(text: &str) -> Option<u128> {
    let is_plain = text.bytes().all(|it| it.is_ascii_digit());
    text.parse::<u64>()
        .ok()
        .filter(|_| is_plain)
        .map(u128::from)
}

fn in_range(value: u128) -> Option<u64> {
    u64::try_from(value)
        .ok()
        .filter(|_| (1..=MAX).contains(&value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (text, expected) in [
            ("1", 1),
            ("7B", 7),
            ("100MB", 100_000_000),
            ("2k", 2_000),
            ("64 KiB", 65_536),
            ("1.5GiB", 3 << 29),
            ("3Ti", 3 << 40),
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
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
