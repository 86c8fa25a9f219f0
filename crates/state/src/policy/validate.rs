//! Which quotas and limits are valid. Each error names the field.

use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::{Code, EtcdError};

/// The maximum length of a prefix or a user name.
pub const NAME_BYTES_MAX: usize = 512;

/// Checks a change without regard to the existing policies.
pub fn validate(change: &Kind) -> Result<(), EtcdError> {
    let checked = match change {
        Kind::SetQuota(it) => name("prefix", &it.prefix).and(bounds(
            ("max_bytes", it.max_bytes),
            ("max_keys", it.max_keys),
        )),
        Kind::DeleteQuota(it) => name("prefix", &it.prefix),
        Kind::SetLimit(it) => subject(&it.user, &it.prefix).and(bounds(
            ("requests_per_second", it.requests_per_second),
            ("bytes_per_second", it.bytes_per_second),
        )),
        Kind::DeleteLimit(it) => subject(&it.user, &it.prefix),
    };
    checked.map_err(|text| super::error(Code::InvalidArgument, &text))
}

fn name(field: &str, value: &[u8]) -> Result<(), String> {
    match value.len() {
        0 => Err(format!("{field} is empty: give at least one byte")),
        1..=NAME_BYTES_MAX => Ok(()),
        length => Err(format!(
            "{field} has {length} bytes: give at most {NAME_BYTES_MAX}"
        )),
    }
}

fn subject(user: &str, prefix: &[u8]) -> Result<(), String> {
    match (user.is_empty(), prefix.is_empty()) {
        (true, false) => name("prefix", prefix),
        (false, true) => name("user", user.as_bytes()),
        (true, true) => Err("user and prefix are both empty: give one of them".into()),
        (false, false) => Err("user and prefix are both set: give only one of them".into()),
    }
}

fn bounds(first: (&str, u64), second: (&str, u64)) -> Result<(), String> {
    if first.1 == 0 && second.1 == 0 {
        return Err(format!(
            "{} and {} are both 0: give at least one of them",
            first.0, second.0
        ));
    }
    // A larger value is most likely a negative number that a client has converted.
    let too_large = [first, second]
        .into_iter()
        .find(|it| i64::try_from(it.1).is_err());
    too_large.map_or(Ok(()), |(field, value)| {
        Err(format!("{field} is {value}: give at most {}", i64::MAX))
    })
}
