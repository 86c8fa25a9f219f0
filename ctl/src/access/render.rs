//! Writes a state as an access file, and a change as a line of the plan.

use super::plan::{Change, Permission};
use super::state::{ACCESS_NAMES, Keys, NO_END, Policy, State, Subject, merged};
use crate::text;
use base64::prelude::{BASE64_STANDARD, Engine};
use rusd_backup_archive::KeyRange;
use std::fmt::{self, Display, Formatter};

const HEADER: &str = "\
# Passwords cannot be exported. To create a user, add password-file, password-env or no-password = true.
# Remove the next line if this file stops naming everything: it lets `rusdctl apply --prune` delete the rest.
whole-cluster = true
";

/// A TOML value that is safe for a terminal. TOML has all the escapes that JSON's encoder writes.
fn quoted(bytes: impl AsRef<[u8]>) -> String {
    match str::from_utf8(bytes.as_ref()) {
        Ok(it) => text::printable(&serde_json::Value::from(it).to_string()),
        Err(_) => format!("{{ base64 = \"{}\" }}", BASE64_STANDARD.encode(bytes)),
    }
}

/// A name as a TOML key.
pub fn name(name: &str) -> String {
    match name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    {
        true => name.into(),
        false => quoted(name),
    }
}

/// With the largest unit that keeps the size exact.
fn size(bytes: u64) -> String {
    let units = [
        (1 << 30, "GiB"),
        (1_000_000_000, "GB"),
        (1 << 20, "MiB"),
        (1_000_000, "MB"),
        (1 << 10, "KiB"),
        (1_000, "kB"),
    ];
    let unit = units.iter().find(|it| bytes.is_multiple_of(it.0));
    unit.map_or(bytes.to_string(), |(factor, unit)| {
        format!("\"{}{unit}\"", bytes / factor)
    })
}

impl Display for Keys {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let key = quoted(&self.key);
        match &self.end[..] {
            [] => write!(f, "key = {key}"),
            NO_END if self.key == NO_END => write!(f, "prefix = \"\""),
            NO_END => write!(f, "from-key = {key}"),
            end if end == KeyRange::prefix_end(&self.key) => write!(f, "prefix = {key}"),
            end => write!(f, "key = {key}, range-end = {}", quoted(end)),
        }
    }
}

/// The kind of a policy, and the keys that name it in the file, with their values.
fn parts(subject: &Subject) -> (&'static str, Vec<(&'static str, String)>) {
    match subject {
        Subject::Quota(it) => ("quota", vec![("prefix", quoted(it))]),
        Subject::PrefixLimit(it) => ("limit", vec![("prefix", quoted(it))]),
        Subject::UserLimit(it) => ("limit", vec![("user", quoted(it))]),
        Subject::AddressLimit(it) => ("limit", vec![("address", quoted(it))]),
        Subject::UserAtAddressLimit(user, address) => (
            "limit",
            vec![("user", quoted(user)), ("address", quoted(address))],
        ),
    }
}

impl Display for Subject {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (kind, keys) = parts(self);
        let keys = Vec::from_iter(keys.iter().map(|(key, value)| format!("{key} {value}")));
        write!(f, "{kind} of {}", keys.join(" at "))
    }
}

fn settings(subject: &Subject, policy: &Policy, separator: &str) -> String {
    let bounds = subject
        .bound_names()
        .iter()
        .zip(policy.bounds)
        .filter(|it| it.1 > 0);
    let mut settings = Vec::from_iter(bounds.map(|(key, bound)| match key.contains("bytes") {
        true => format!("{key} = {}", size(bound)),
        false => format!("{key} = {bound}"),
    }));
    settings.extend((!policy.is_enforced).then(|| "enforce = false".into()));
    settings.join(separator)
}

pub fn file(state: &State) -> String {
    let mut file = String::from(HEADER);
    for (role, permissions) in &state.roles {
        file += &format!("\n[roles.{}]\npermissions = [\n", name(role));
        for (keys, access) in merged(permissions) {
            file += &format!(
                "  {{ access = \"{}\", {keys} }},\n",
                ACCESS_NAMES[usize::from(access)]
            );
        }
        file += "]\n";
    }
    for (user, roles) in &state.users {
        let roles = Vec::from_iter(roles.iter().map(quoted)).join(", ");
        file += &format!("\n[users.{}]\nroles = [{roles}]\n", name(user));
    }
    for (subject, policy) in &state.policies {
        let (kind, keys) = parts(subject);
        let keys = String::from_iter(keys.iter().map(|(key, value)| format!("{key} = {value}\n")));
        file += &format!("\n[[{kind}s]]\n{keys}{}\n", settings(subject, policy, "\n"));
    }
    file
}

/// None for a step that only carries out another change.
pub fn line(change: &Change) -> Option<String> {
    let permission = |sign, it: &Permission| {
        let access = ACCESS_NAMES[usize::from(it.before ^ it.after)];
        format!("{sign} role {}: {access} on {}", name(&it.role), it.keys)
    };
    Some(match change {
        Change::DeletePolicy(subject) => format!("- {subject}"),
        Change::SetPolicy(subject, None, new) => {
            format!("+ {subject}: {}", settings(subject, new, ", "))
        }
        Change::SetPolicy(subject, Some(old), new) => {
            let [old, new] = [old, new].map(|it| settings(subject, it, ", "));
            format!("~ {subject}: {new} (was {old})")
        }
        Change::AddRole(role) => format!("+ role {}", name(role)),
        Change::Widen(it) => permission('+', it),
        Change::AddUser(user) => format!("+ user {}", name(user)),
        Change::GrantRole(user, role) => format!("+ user {}: role {}", name(user), name(role)),
        Change::RevokeRole(user, role) => format!("- user {}: role {}", name(user), name(role)),
        Change::DeleteUser(user) => format!("- user {}", name(user)),
        Change::Narrow(it) | Change::Revoke(it) => permission('-', it),
        Change::DeleteRole(role) => format!("- role {}", name(role)),
        Change::Cover(_) | Change::Clear(_) | Change::Uncover(_) => return None,
    })
}
