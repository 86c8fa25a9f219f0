//! Warns of a limit that applies to nobody. The limit stays, because its client may connect later.

use super::Session;
use crate::Result;
use crate::clients::members::{Members, Responses, Selection};
use rusd_proto::etcdserverpb::{AuthStatusRequest, AuthUserGetRequest, auth_client::AuthClient};
use rusd_proto::rusdpb::{Limit, OpenConnection};
use rusd_proto::shell;
use std::net::{IpAddr, SocketAddr};

pub async fn warning(session: &Session, limit: &Limit) -> Option<String> {
    if !limit.prefix.is_empty() {
        return None;
    }
    let finding = find(session, limit).await;
    let finding =
        finding.unwrap_or_else(|error| Some(format!("it is unknown whom it limits: {error}")));
    Some(format!("the limit is set, but {}", finding?))
}

/// With authentication, each request that a limit counts has a user. Without it, only a certificate gives a name.
async fn find(session: &Session, limit: &Limit) -> Result<Option<String>> {
    let Session {
        client,
        first,
        endpoints,
    } = session;
    let (user, address) = (limit.user.clone(), limit.address.clone());
    let mut auth = AuthClient::new(first.channel.clone());
    let status = auth.auth_status(client.request(AuthStatusRequest {}));
    if client.call(status).await?.enabled {
        if user.is_empty() {
            let finding =
                "it limits nobody while authentication is on. Delete it, and add --for-user";
            return Ok(Some(format!(
                "{finding}: `rusdctl clients --for-address={address}` shows the users"
            )));
        }
        let request = client.request(AuthUserGetRequest { name: user.clone() });
        match client.call(auth.user_get(request)).await {
            Err(error) if error.contains("user name not found") => {
                return Ok(Some(format!(
                    "no user has the name {user:?}. `rusdctl clients` shows the users"
                )));
            }
            found => drop(found?),
        }
        if address.is_empty() {
            return Ok(None);
        }
    }
    let members = Members {
        client,
        first,
        endpoints,
    };
    let responses = members.connections(&Selection { user, address }).await?;
    Ok(judge(limit, &responses))
}

/// For a user at an address, and for any client without authentication. `responses` has the connections with the
/// limit's address and name.
fn judge(limit: &Limit, responses: &Responses<Vec<OpenConnection>>) -> Option<String> {
    let Limit { user, address, .. } = limit;
    let mut connections = responses.iter().flat_map(|it| &it.1).flatten();
    if connections
        .clone()
        .any(|it| it.users.is_empty() == user.is_empty())
    {
        return None;
    }
    let as_address = user
        .parse::<IpAddr>()
        .ok()
        .or(user.parse::<SocketAddr>().ok().map(|it| it.ip()));
    let (finding, remedy) = match (connections.find_map(|it| it.users.first()), as_address) {
        _ if !user.is_empty() && !address.is_empty() => (
            format!("no connection of {user:?} is from {address}"),
            format!(
                "`rusdctl clients --for-user={}` shows its addresses",
                shell::word(user)
            ),
        ),
        (Some(name), _) => (
            format!(
                "each connection from {address} has a name, and this limit applies only to those without"
            ),
            format!("Delete it, and add --for-user={}", shell::word(name)),
        ),
        (None, _) if user.is_empty() => (
            format!("no connection is from {address}"),
            "See `rusdctl clients`".into(),
        ),
        (None, as_address) => (
            format!("authentication is off, and no connection's certificate has the name {user:?}"),
            as_address.map_or("See `rusdctl clients`".into(), |it| {
                format!("For an address, use --for-address={it}")
            }),
        ),
    };
    let unknown = match responses.iter().any(|it| it.1.is_err()) {
        true => " (the connections of some members are unknown)",
        false => "",
    };
    Some(format!("{finding}{unknown}. {remedy}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_says_why_a_limit_applies_to_nobody() {
        let judged = |user: &str, names: &[&[&str]], is_complete: bool| {
            let address = if user.is_empty() { "192.0.2.1" } else { "" }.into();
            let limit = Limit {
                user: user.into(),
                address,
                ..Limit::default()
            };
            let connection = |names: &&[&str]| OpenConnection {
                users: names.iter().map(ToString::to_string).collect(),
                ..OpenConnection::default()
            };
            let mut responses = vec![("a".into(), Ok(names.iter().map(connection).collect()))];
            responses.extend((!is_complete).then(|| ("b".into(), Err("refused".into()))));
            judge(&limit, &responses)
        };
        assert_eq!(judged("app", &[&["app"]], false), None);
        assert_eq!(judged("", &[&["app"], &[]], true), None);
        for (warning, part) in [
            (judged("ap", &[], true), "has the name \"ap\". See"),
            (judged("ap", &[], false), "some members are unknown"),
            (
                judged("192.0.2.1:5", &[], true),
                "use --for-address=192.0.2.1",
            ),
            (judged("", &[], true), "no connection is from 192.0.2.1"),
            (judged("", &[&["a b"]], true), "add --for-user='a b'"),
        ] {
            assert!(warning.as_ref().unwrap().contains(part), "{warning:?}");
        }
    }
}
