//! Times, in milliseconds since 1970.

use jiff::Timestamp;

/// The wall clock.
pub fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// A time in RFC 3339, in UTC.
pub fn show(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok();
    let time = time.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| format!("{time_ms} ms"), |time| format!("{time:.3}"))
}

/// Parses a time in RFC 3339, or a negative duration that counts back from `now_ms`.
pub fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    let time_ms = match text.trim().strip_prefix('-') {
        Some(ago) => duration_ms(ago).and_then(|ago_ms| now_ms.checked_sub(ago_ms)),
        None => {
            let time = text.trim().parse::<Timestamp>().ok();
            time.and_then(|time| u64::try_from(time.as_millisecond()).ok())
        }
    };
    time_ms.ok_or_else(|| {
        format!("{text:?} is not a time: give one like 2026-01-31T12:00:00Z, or one before now like -10m or -2d")
    })
}

fn duration_ms(text: &str) -> Option<u64> {
    let duration = rusd_proto::units::duration(text).ok()?;
    u64::try_from(duration.as_millis()).ok()
}
