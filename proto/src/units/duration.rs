//! Durations in Go's grammar, such as `.5s` and `30m1h`, plus the units `d` and `w`. Spaces may surround a unit.
//!
//! The grammar is written out, because etcd accepts forms such as `.5s` that `jiff` refuses.

use std::time::Duration;

/// What a unit is worth in nanoseconds. The micro sign and the Greek letter mu are both in use.
const UNITS: &[(&str, u128)] = &[
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 24 * 3_600_000_000_000),
    ("w", 7 * 24 * 3_600_000_000_000),
];

/// Reads a duration that is not negative. A day has 24 hours. Months and years have no fixed length, and are refused.
pub fn duration(text: &str) -> Result<Duration, String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    match terms(unsigned) {
        None => Err(format!(
            "{text:?} is not a duration such as \"300ms\", \"5s\" or \"1h30m\""
        )),
        Some(duration) if text.starts_with('-') && !duration.is_zero() => {
            Err(format!("{text:?} is negative"))
        }
        Some(duration) => Ok(duration),
    }
}

/// A sequence of decimal numbers, each with an optional fraction and a unit; or a bare `0`.
fn terms(text: &str) -> Option<Duration> {
    let (mut total, mut rest) = if text == "0" { (0, "") } else { term(text)? };
    while !rest.is_empty() {
        let (nanos, after) = term(rest)?;
        (total, rest) = (total.checked_add(nanos)?, after);
    }
    let seconds = i64::try_from(total / 1_000_000_000).ok()?;
    Some(Duration::new(
        seconds.unsigned_abs(),
        (total % 1_000_000_000) as u32,
    ))
}

/// One `number unit` pair at the start of `text`: its nanoseconds, and what follows it.
fn term(text: &str) -> Option<(u128, &str)> {
    let (whole, rest) = digits(text);
    let (fraction, rest) = match rest.strip_prefix('.') {
        Some(after_point) => digits(after_point),
        None => ("", rest),
    };
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let unit_end = rest
        .find(|c: char| c == '.' || c.is_ascii_digit())
        .unwrap_or(rest.len());
    let (unit, after) = rest.split_at(unit_end);
    let scale = UNITS.iter().find(|(name, _)| *name == unit.trim())?.1;
    let whole_value: u128 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let mut nanos = whole_value.checked_mul(scale)?;
    // Digits beyond what a nanosecond can show are dropped, as in Go.
    let mut weight = scale;
    for digit in fraction.bytes() {
        weight /= 10;
        nanos = nanos.checked_add(u128::from(digit - b'0') * weight)?;
    }
    Some((nanos, after))
}

/// The ASCII digits at the start of `text`, and what follows them.
fn digits(text: &str) -> (&str, &str) {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_every_program_are_read() {
        for (texts, seconds) in [
            ("0|-0|0s", 0),
            ("90m|1.5h|+1h30m|30m1h|.5h1.h|1h 30m|90 m|90m ", 5_400),
            ("168h|7d|1w|6d24h|6.5d12h", 604_800),
            ("9999999999h", 9_999_999_999 * 3_600),
        ] {
            for text in texts.split('|') {
                assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
            }
        }
        let refused = "|-|5|5S|1M|1mo|1y|-1s|-1d|--1s|++1s|1h ago|90 minutes|PT90M|01:30:00|9999999999999999h";
        for text in refused.split('|') {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
