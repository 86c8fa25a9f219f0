//! The Usage service: which prefixes and clients use this member.

mod sizes;

use super::own::invalid;
use rusd_proto::EtcdError;

/// A limit of a request, with its default for 0.
fn limit(field: &str, asked: u32, default: usize, max: usize) -> Result<usize, EtcdError> {
    match asked as usize {
        0 => Ok(default),
        asked if asked <= max => Ok(asked),
        _ => Err(invalid(format!(
            "rusd: {field} {asked} is too large: the maximum is {max}"
        ))),
    }
}
