//! The durations of settings. They are read by [`rusd_proto::units`], and written as Go writes them.
//!
//! The duration keys of etcd's own YAML file are integer nanoseconds instead.

use std::time::Duration;

/// The longest duration that Go's 64-bit nanoseconds can hold, about 292 years.
pub(crate) const MAX_NANOS: u64 = i64::MAX as u64;

/// Reads a duration of at most `MAX_NANOS`.
pub fn parse(text: &str) -> Result<Duration, String> {
    let duration = rusd_proto::units::duration(text)?;
    match duration <= Duration::from_nanos(MAX_NANOS) {
        true => Ok(duration),
        false => Err(format!("the duration {text:?} is too long")),
    }
}

/// Writes a duration as Go prints it: `1m0s`, `2h0m0s`, `100ms`, `0s`.
pub fn format(duration: Duration) -> String {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    if nanos == 0 {
        return "0s".to_owned();
    }
    if nanos < 1_000_000_000 {
        let (scale, unit) = match nanos {
            0..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "\u{b5}s"),
            _ => (1_000_000, "ms"),
        };
        return format!("{}{unit}", decimal(nanos, scale));
    }
    let minutes_total = nanos / 60_000_000_000;
    let seconds = format!("{}s", decimal(nanos % 60_000_000_000, 1_000_000_000));
    match (minutes_total / 60, minutes_total % 60) {
        (0, 0) => seconds,
        (0, minutes) => format!("{minutes}m{seconds}"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
    }
}

/// `nanos / scale` in decimal, without trailing zeros.
fn decimal(nanos: u64, scale: u64) -> String {
    let width = scale.ilog10() as usize;
    if width == 0 || nanos.is_multiple_of(scale) {
        return (nanos / scale).to_string();
    }
    let fraction = format!("{:0width$}", nanos % scale);
    format!("{}.{}", nanos / scale, fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use super::*;
    use proptest::prelude::*;

    #[test]
    fn f06_command_line_durations_are_go_durations() {
        for (text, nanos) in [
            ("0", 0),
            ("-0", 0),
            ("5s", 5_000_000_000),
            ("+5s", 5_000_000_000),
            ("1.5s", 1_500_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1m1ms1us1ns", 60_001_001_001),
            ("3\u{b5}s", 3_000),
            ("3\u{3bc}s", 3_000),
            ("0.0000000001s", 0),
            // rusdctl has always read these two.
            ("5s ", 5_000_000_000),
            ("10 m", 600_000_000_000),
        ] {
            assert_eq!(parse(text).unwrap(), Duration::from_nanos(nanos), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "5x",
            "-1s",
            ".s",
            " 5s",
            "1e3s",
            "9999999999h",
            "--1s",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn durations_are_written_as_go_writes_them() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5\u{b5}s"),
            (100_000_000, "100ms"),
            (1_000_000_000, "1s"),
            (60_000_000_000, "1m0s"),
            (7_200_000_000_000, "2h0m0s"),
            (5_430_500_000_000, "1h30m30.5s"),
        ] {
            assert_eq!(format(Duration::from_nanos(nanos)), text);
        }
    }

    proptest! {
        #[test]
        fn a_written_duration_reads_back(nanos in 0..=MAX_NANOS) {
            let duration = Duration::from_nanos(nanos);
            prop_assert_eq!(parse(&format(duration)), Ok(duration));
        }

        #[test]
        fn no_text_panics(text in "[-+.0-9a-z\u{b5}]{0,12}") {
            let _ = parse(&text);
        }
    }
}
