//! `--memory-limit`.

use super::error::ConfigError;
use super::settings::Settings;
use rusd_messages::MemoryLimit;

const FLAG: &str = "memory-limit";

/// The limit in bytes, if one is set.
pub(super) fn limit_bytes(settings: &Settings) -> Result<Option<u64>, ConfigError> {
    let text: String = settings.get(FLAG)?;
    let reason = match size_bytes(&text) {
        _ if text.is_empty() => return Ok(None),
        Some(bytes) if bytes >= MemoryLimit::BYTES_MIN => return Ok(Some(bytes)),
        Some(_) => format!("it must be at least {}MiB", MemoryLimit::BYTES_MIN >> 20),
        None => {
            "write a whole number of bytes, or one with a unit, such as 512MiB or 2GB".to_owned()
        }
    };
    Err(settings.bad(FLAG, reason))
}

/// Reads a whole number with a unit. The `B` may be left out, as in Kubernetes.
fn size_bytes(text: &str) -> Option<u64> {
    let text = text.strip_suffix('B').unwrap_or(text);
    let unit = text.trim_start_matches(|it: char| it.is_ascii_digit());
    let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
    let (prefix, base) = match unit.strip_suffix('i') {
        Some(prefix) => (prefix, 1024_u64),
        None => (unit, 1000),
    };
    let exponent = match prefix {
        "" if unit.is_empty() => 0,
        "k" | "K" => 1,
        "M" => 2,
        "G" => 3,
        "T" => 4,
        _ => return None,
    };
    number.checked_mul(base.pow(exponent))
}
