//! Rate limits by address, and of a user at an address. The log and the storage have each as the limit of a user with a
//! reserved name: `rusd:address=IP` or `rusd:address=IP,user=NAME`. So a release that does not know the form stores the
//! same bytes, and only fails to enforce the limit.

use core::net::IpAddr;

use rusd_proto::rusdpb::Limit;
use rusd_proto::{Code, EtcdError};

const ADDRESS_TAG: &str = "rusd:address=";
const USER_TAG: &str = ",user=";
/// The maximum length of a user name beside an address. With the longest address, the reserved name still fits the
/// bound on any name.
pub const USER_BYTES_MAX: usize = 450;

fn stored_name(address: IpAddr, user: &str) -> String {
    let tag = if user.is_empty() { "" } else { USER_TAG };
    format!("{ADDRESS_TAG}{}{tag}{user}", address.to_canonical())
}

/// The address and the user that the name of a stored limit stands for. The user is empty for an address alone.
/// Each pair has one spelling.
pub fn of(name: &str) -> Option<(IpAddr, &str)> {
    let rest = name.strip_prefix(ADDRESS_TAG)?;
    let (address, user) = rest.split_once(USER_TAG).unwrap_or((rest, ""));
    let address = address.parse().ok()?;
    (stored_name(address, user) == name && user.len() <= USER_BYTES_MAX).then_some((address, user))
}

/// Moves the `address` of a request into its `user`.
pub fn store(address: &mut String, user: &mut String, prefix: &[u8]) -> Result<(), EtcdError> {
    let text = match address.parse() {
        _ if address.is_empty() => return Ok(()),
        _ if !prefix.is_empty() => {
            "address and prefix are both set: give only one of them".to_owned()
        }
        _ if user.len() > USER_BYTES_MAX => {
            format!(
                "user has {} bytes: beside an address, give at most {USER_BYTES_MAX}",
                user.len()
            )
        }
        Err(_) => {
            let shown: String = address.chars().take(64).collect();
            format!("address is {shown:?}: give an IP address without a port")
        }
        Ok(parsed) => {
            (*user, *address) = (stored_name(parsed, user), String::new());
            return Ok(());
        }
    };
    Err(super::error(Code::InvalidArgument, &text))
}

/// A stored limit as the API shows it.
pub fn shown(mut limit: Limit) -> Limit {
    if let Some((address, user)) = of(&limit.user) {
        (limit.user, limit.address) = (user.to_owned(), address.to_string());
    }
    limit
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use prost::Message;
    use rusd_proto::rusdpb::policy_change::Kind;

    fn stored(address: &str, user: &str) -> Result<Limit, EtcdError> {
        let mut limit = Limit {
            address: address.into(),
            user: user.into(),
            ..Limit::default()
        };
        store(&mut limit.address, &mut limit.user, b"").map(|()| limit)
    }

    #[test]
    fn an_address_is_stored_in_one_spelling_and_only_in_the_field_of_the_user() {
        for spelling in ["192.0.2.1", "::ffff:192.0.2.1"] {
            let limit = stored(spelling, "").unwrap();
            assert_eq!(limit.encode_to_vec(), b"\x0a\x16rusd:address=192.0.2.1");
            let Limit { user, address, .. } = shown(limit);
            assert_eq!((&*user, &*address), ("", "192.0.2.1"));
        }
        let long = stored("2001:DB8:0::1", "").unwrap();
        assert_eq!(shown(long).address, "2001:db8::1");
        for user in ["192.0.2.1", "rusd:address=x", "rusd:address=2001:DB8::1"] {
            assert_eq!(shown(stored("", user).unwrap()).user, user);
        }
        let long = "a".repeat(USER_BYTES_MAX + 1);
        for (address, user) in [("192.0.2.1:1", ""), ("host", "a"), ("192.0.2.1", &long)] {
            let refused = stored(address, user).unwrap_err();
            assert_eq!(refused.code(), Code::InvalidArgument);
        }
        assert!(store(&mut "192.0.2.1".into(), &mut "a".into(), b"/").is_err());
    }

    #[test]
    fn a_user_at_an_address_is_stored_as_a_valid_name_and_shown_as_given() {
        let limit = stored("::ffff:192.0.2.1", "app").unwrap();
        assert_eq!(
            limit.encode_to_vec(),
            b"\x0a\x1frusd:address=192.0.2.1,user=app"
        );
        let longest = (["2001"; 8].join(":"), "a".repeat(USER_BYTES_MAX));
        for (address, user) in [
            ("::1", "a,user=b"),
            ("::1", "rusd:address=::2"),
            (&longest.0, &longest.1),
        ] {
            let mut limit = stored(address, user).unwrap();
            limit.requests_per_second = 1;
            super::super::validate(&Kind::SetLimit(limit.clone())).unwrap();
            let limit = shown(limit);
            assert_eq!((&*limit.address, &*limit.user), (address, user));
        }
        assert_eq!(of("rusd:address=::1,user="), None);
    }
}
