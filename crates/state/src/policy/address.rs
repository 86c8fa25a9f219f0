//! Rate limits by address. The log and the storage have each as the limit of a user with a reserved name.

use core::net::IpAddr;

use rusd_proto::rusdpb::Limit;
use rusd_proto::{Code, EtcdError};

const USER_PREFIX: &str = "rusd:address=";

fn user_for(address: IpAddr) -> String {
    format!("{USER_PREFIX}{}", address.to_canonical())
}

/// The address that the user of a stored limit stands for. Each address has one spelling.
pub fn of(user: &str) -> Option<IpAddr> {
    let address = user.strip_prefix(USER_PREFIX)?.parse().ok()?;
    (user_for(address) == user).then_some(address)
}

/// Moves the `address` of a request into its `user`.
pub fn store(address: &mut String, user: &mut String, prefix: &[u8]) -> Result<(), EtcdError> {
    let text = match address.parse() {
        _ if address.is_empty() => return Ok(()),
        _ if !user.is_empty() || !prefix.is_empty() => {
            "address is set beside user or prefix: give only one of them".to_owned()
        }
        Err(_) => {
            let shown: String = address.chars().take(64).collect();
            format!("address is {shown:?}: give an IP address without a port")
        }
        Ok(parsed) => {
            (*user, *address) = (user_for(parsed), String::new());
            return Ok(());
        }
    };
    Err(super::error(Code::InvalidArgument, &text))
}

/// A stored limit as the API shows it.
pub fn shown(mut limit: Limit) -> Limit {
    if let Some(address) = of(&limit.user) {
        (limit.user, limit.address) = (String::new(), address.to_string());
    }
    limit
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use prost::Message;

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
        for (address, user) in [("192.0.2.1:1", ""), ("host", ""), ("192.0.2.1", "a")] {
            let refused = stored(address, user).unwrap_err();
            assert_eq!(refused.code(), Code::InvalidArgument);
        }
    }
}
