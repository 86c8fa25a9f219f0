//! `--memory-limit`.

use super::error::ConfigError;
use super::settings::Settings;
use rusd_messages::MemoryLimit;

const FLAG: &str = "memory-limit";

/// The limit in bytes, if one is set.
pub(super) fn limit_bytes(settings: &Settings) -> Result<Option<u64>, ConfigError> {
    let text: String = settings.get(FLAG)?;
    let reason = match rusd_proto::units::size(&text) {
        _ if text.is_empty() => return Ok(None),
        Ok(bytes) if bytes >= MemoryLimit::BYTES_MIN => return Ok(Some(bytes)),
        Ok(_) => format!("it must be at least {}MiB", MemoryLimit::BYTES_MIN >> 20),
        Err(reason) => reason,
    };
    Err(settings.bad(FLAG, reason))
}
