//! The output of `rusdctl clients close`.

use super::members::{Responses, Selection};
use crate::{Result, text};
use rusd_proto::rusdpb::{DisconnectResponse, Limit};
use rusd_proto::shell;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The commands that limit the clients whose connections were closed. `limit set` replaces a limit, and could so raise
/// it. A client that has one of the `limits` therefore gets no command.
fn limit_commands(
    responses: &Responses<DisconnectResponse>,
    selection: &Selection,
    limits: &[Limit],
) -> BTreeSet<String> {
    let mut commands = BTreeSet::new();
    let mut add = |user: &str, address: &str| {
        let is_its_limit = |it: &Limit| it.user == user && it.address == address;
        if !limits.iter().any(is_its_limit) {
            let flags = [("user", user), ("address", address)].into_iter();
            let flags = flags.filter(|it| !it.1.is_empty());
            let flags = flags.map(|(flag, name)| format!(" --for-{flag}={}", shell::word(name)));
            commands.insert(format!(
                "rusdctl limit set{} --requests-per-second=100",
                String::from_iter(flags)
            ));
        }
    };
    // The other clients of a user were not closed, so they are not limited either.
    let with_port = selection.address.parse::<SocketAddr>().map(|it| it.ip());
    let address = with_port.or_else(|_| selection.address.parse());
    let at_address = address.map_or(String::new(), |it| it.to_canonical().to_string());
    for response in responses.iter().flat_map(|it| &it.1) {
        // A connection can carry other users too.
        let is_meant = |it: &&String| selection.user.is_empty() || **it == selection.user;
        for user in response.users.iter().filter(is_meant) {
            add(user, &at_address);
        }
        for address in &response.addresses {
            add("", address);
        }
    }
    commands
}

/// Also returns whether every member has responded. `limits` is None if the cluster's rate limits are unknown.
pub fn output(
    responses: Responses<DisconnectResponse>,
    selection: &Selection,
    limits: Option<&[Limit]>,
    is_json: bool,
) -> Result<(String, bool)> {
    let is_complete = responses.iter().all(|it| it.1.is_ok());
    let commands = limits.map(|limits| limit_commands(&responses, selection, limits));
    let commands = commands.unwrap_or_default();
    if is_json {
        let members = responses.iter().map(|(name, it)| {
            json!({"name": name, "closed": it.as_ref().ok().map(|it| it.closed), "error": it.as_ref().err()})
        });
        let json = json!({"members": Vec::from_iter(members), "limit_commands": commands});
        return Ok((text::json(&json)?, is_complete));
    }
    let mut rows = vec![["MEMBER", "CLOSED"].map(String::from)];
    rows.extend(responses.iter().map(|(name, response)| match response {
        Ok(response) => [name.clone(), response.closed.to_string()],
        Err(error) => [name.clone(), format!("unknown: {error}")],
    }));
    let mut output = text::table(&rows);
    if responses
        .iter()
        .flat_map(|it| &it.1)
        .any(|it| it.closed > 0)
    {
        output += "\nClients reconnect by themselves. ";
        output += match commands.is_empty() {
            true => "`rusdctl limit list` shows the rate limits that slow them down.\n",
            false => "To slow this one down, set a limit with `rusdctl limit set`.\n",
        };
        output.extend(
            commands
                .iter()
                .map(|it| format!("  {}\n", text::printable(it))),
        );
    } else if is_complete {
        output += "\nNo connection matches. `rusdctl clients` lists them.\n";
    }
    Ok((output, is_complete))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_output_names_the_limits_in_shell_words_and_what_is_unknown() {
        let closed = DisconnectResponse {
            header: None,
            closed: 3,
            users: vec!["a b".into(), "eve\x1b[2J".into()],
            addresses: vec!["192.0.2.1".into()],
        };
        let responses = vec![
            ("m1".into(), Ok(closed)),
            ("m2".into(), Err("refused".into())),
        ];
        for address in ["192.0.2.7", "192.0.2.7:4711"] {
            let (user, address) = ("a b".into(), address.into());
            let commands = limit_commands(&responses, &Selection { user, address }, &[]);
            let narrow = "rusdctl limit set --for-user='a b' --for-address=192.0.2.7 --requests-per-second=100";
            assert!(commands.contains(narrow), "{commands:?}");
        }
        let all = Selection::default();
        let limits = [("a b", ""), ("", "192.0.2.1"), ("eve\x1b[2J", "192.0.2.7")];
        let limits = limits.map(|(user, address)| Limit {
            user: user.into(),
            address: address.into(),
            ..Limit::default()
        });
        let unlimited = Vec::from_iter(limit_commands(&responses, &all, &limits));
        assert!(
            matches!(&unlimited[..], [only] if only.contains("eve")),
            "{unlimited:?}"
        );
        let (unknown, _) = output(responses.clone(), &all, None, false).unwrap();
        assert!(!unknown.contains("limit set"), "{unknown}");

        let (text, is_complete) = output(responses, &all, Some(&[]), false).unwrap();
        for part in [
            "m1      3\n",
            "m2      unknown: refused\n",
            "--for-user='a b' ",
            "--for-address=192.0.2.1 ",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert!(!is_complete && !text.contains('\x1b'));
    }
}
