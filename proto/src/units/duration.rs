//! Durations: all that Go reads, such as `.5s` and `30m1h`, and all that jiff reads, such as `7d` and `1h 30m`.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::Duration;

/// What a unit is worth in nanoseconds. The micro sign and the Greek letter mu are both in use.
const UNITS: &[(&str, u64)] = &[
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Reads a duration that is not negative. A day has 24 hours. Months and years have no fixed length, and are refused.
pub fn duration(text: &str) -> Result<Duration, String> {
    let signed = as_go(text).or_else(|| as_jiff(text)).ok_or_else(|| {
        format!("{text:?} is not a duration such as \"300ms\", \"5s\" or \"1h30m\"")
    })?;
    Duration::try_from(signed).map_err(|_| format!("{text:?} is negative"))
}

/// A span has days and weeks, but a smaller range.
fn as_jiff(text: &str) -> Option<SignedDuration> {
    text.parse().ok().or_else(|| {
        let span: Span = text.parse().ok()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
    })
}

/// A sequence of decimal numbers, each with an optional fraction and a unit; or a bare `0`.
fn as_go(text: &str) -> Option<SignedDuration> {
    let mut rest = text.trim_start_matches(['+', '-']);
    let sign = text.strip_suffix(rest)?;
    if rest == "0" {
        return Some(SignedDuration::ZERO);
    }
    let mut total_nanos = 0_i64;
    loop {
        let (nanos, after) = term(rest)?;
        total_nanos = total_nanos.checked_add_unsigned(nanos)?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    match (sign, total_nanos) {
        ("" | "+", _) | (_, 0) => Some(SignedDuration::from_nanos(total_nanos)),
        ("-", _) => Some(SignedDuration::from_nanos(-total_nanos)),
        _ => None,
    }
}

/// One `number unit` pair at the start of `text`: its nanoseconds, and what follows it.
fn term(text: &str) -> Option<(u64, &str)> {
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
    let scale = UNITS.iter().find(|(name, _)| *name == unit)?.1;
    let whole_value: u64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let mut nanos = whole_value.checked_mul(scale)?;
    // Digits beyond what a nanosecond can show are dropped, as in Go.
    let mut weight = scale;
    for digit in fraction.bytes() {
        weight /= 10;
        nanos = nanos.checked_add(u64::from(digit - b'0') * weight)?;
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
            (
                "90m|1.5h|+1h30m|30m1h|.5h1.h|1h 30m|90 minutes|PT90M|01:30:00",
                5_400,
            ),
            ("168h|7d|1w|P7D", 604_800),
            ("9999999999h", 9_999_999_999 * 3_600),
        ] {
            for text in texts.split('|') {
                assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
            }
        }
        for text in "|-|5|5S|1M|1mo|1y|-1s|-1d|--1s|++1s|1h ago".split('|') {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
