//! Parses and checks an access file. docs/guides/access.md describes the format.

use super::state::{ACCESS_NAMES, Access, Keys, NO_END, Policy, State, Subject};
use crate::scan::first_key;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use rusd_backup_archive::KeyRange;
use rusd_proto::request::ROOT;
use rusd_proto::units;
use rusd_state::policy::NAME_BYTES_MAX;
use rusd_state::policy::address::USER_BYTES_MAX;
use std::collections::BTreeMap;
use std::net::IpAddr;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const PASSWORD_KEYS: [&str; 3] = ["password-file", "password-env", "no-password"];

/// The offset of a mistake in the file, and its description.
pub type Fault = (usize, String);
type Parsed<T> = Result<T, Fault>;

/// Where the password of a user comes from.
#[derive(Debug, PartialEq)]
pub enum Password {
    Unspecified,
    None,
    File(String),
    Variable(String),
}

#[derive(Debug, Default)]
pub struct Declared {
    pub state: State,
    pub is_whole_cluster: bool,
    /// The offset of each user's table, and the source of the user's password.
    pub logins: BTreeMap<String, (usize, Password)>,
}

/// A value, and the key under which it stands.
#[derive(Clone, Copy)]
struct Node<'a>(&'a str, &'a Spanned<DeValue<'a>>);

impl<'a> Node<'a> {
    fn fault(self, text: impl Into<String>) -> Fault {
        (self.1.span().start, text.into())
    }

    /// The error does not quote the value, which may be a secret.
    fn expected<T>(self, found: Option<T>, kind: &str) -> Parsed<T> {
        found.ok_or_else(|| self.fault(format!("{} must be {kind}", self.0)))
    }

    fn entries(self) -> Parsed<impl Iterator<Item = Self>> {
        let table = self.expected(self.1.get_ref().as_table(), "a table")?;
        Ok(table.iter().map(|(key, value)| Node(key.get_ref(), value)))
    }

    /// The entries of a table that may have only the `known` keys.
    fn fields(self, known: &[&str]) -> Parsed<BTreeMap<&'a str, Self>> {
        let Some(unknown) = self.entries()?.find(|it| !known.contains(&it.0)) else {
            return Ok(self.entries()?.map(|it| (it.0, it)).collect());
        };
        let hint = match unknown.1.get_ref().is_table() {
            true => ". Put a name that has a dot in quotes",
            false if unknown.0.contains("password") => ". The file holds no passwords or hashes",
            false => "",
        };
        let (key, known) = (unknown.0, known.join(", "));
        Err(unknown.fault(format!(
            "unknown key {key:?} in {}: use {known}{hint}",
            self.0
        )))
    }

    /// The only one of `keys` that the table has.
    fn one_of(self, keys: &[&str]) -> Parsed<Self> {
        match Vec::from_iter(self.entries()?.filter(|it| keys.contains(&it.0)))[..] {
            [only] => Ok(only),
            _ => Err(self.fault(format!("give exactly one of {}", keys.join(", ")))),
        }
    }

    fn items(self) -> Parsed<impl Iterator<Item = Self>> {
        let kind = "a list, written as [...] or as tables under [[...]]";
        let list = self.expected(self.1.get_ref().as_array(), kind)?;
        Ok(list.iter().map(move |item| Node(self.0, item)))
    }

    fn boolean(self) -> Parsed<bool> {
        self.expected(self.1.get_ref().as_bool(), "true or false, without quotes")
    }

    fn text(self) -> Parsed<&'a str> {
        let text = self.1.get_ref().as_str().filter(|it| !it.is_empty());
        self.expected(text, "text in quotes, and not empty")
    }

    fn bytes(self) -> Parsed<Bytes> {
        let bytes = match self.1.get_ref() {
            DeValue::String(text) => Some(text.as_bytes().to_vec()),
            DeValue::Table(table) if table.len() == 1 => BASE64_STANDARD
                .decode(self.one_of(&["base64"])?.text()?)
                .ok(),
            _ => None,
        };
        self.expected(
            bytes.map(Bytes::from),
            r#"text in quotes, or { base64 = "..." }"#,
        )
    }

    fn amount(self) -> Parsed<u64> {
        let is_size = self.0.contains("bytes");
        let amount = match self.1.get_ref() {
            DeValue::Integer(it) => u64::from_str_radix(it.as_str(), it.radix()).ok(),
            DeValue::String(it) if is_size => units::size(it).ok(),
            DeValue::String(it) => units::count(it),
            _ => None,
        };
        let kind = match is_size {
            true => r#"a size above 0, such as 4096 or "100MB". Omit it for no bound"#,
            false => "a whole number above 0. Omit it for no bound",
        };
        self.expected(amount.filter(|it| (1..=i64::MAX as u64).contains(it)), kind)
    }
}

fn permission(node: Node) -> Parsed<(Keys, Access)> {
    let fields = node.fields(&["access", "prefix", "key", "range-end", "from-key"])?;
    let name = fields.get("access").and_then(|it| it.1.get_ref().as_str());
    let access = (1..=3).find(|it| name == Some(ACCESS_NAMES[usize::from(*it)]));
    let access =
        access.ok_or_else(|| node.fault(r#"give access = "read", "write" or "readwrite""#))?;
    let start = node.one_of(&["prefix", "key", "from-key"])?;
    let key = start.bytes()?;
    let (key, end) = match (start.0, fields.get("range-end")) {
        ("key", None) => (key, Bytes::new()),
        ("key", Some(end)) => (key, end.bytes()?),
        (_, Some(end)) => return Err(end.fault("range-end goes only with key")),
        ("prefix", None) => (first_key(&key), KeyRange::prefix_end(&key).into()),
        (_, None) => (first_key(&key), NO_END.into()),
    };
    match (Keys { key, end }) {
        keys if keys.is_valid() => Ok((keys, access)),
        _ => Err(start.fault("key must not be empty, and must sort before any range-end")),
    }
}

fn password(user: Node) -> Parsed<Password> {
    let mut source = Password::Unspecified;
    for field in user.entries()? {
        let found = match field.0 {
            "password-file" => Password::File(field.text()?.into()),
            "password-env" => Password::Variable(field.text()?.into()),
            "no-password" if field.boolean()? => Password::None,
            _ => continue,
        };
        if std::mem::replace(&mut source, found) != Password::Unspecified {
            return Err(field.fault(format!("give only one of {}", PASSWORD_KEYS.join(", "))));
        }
    }
    Ok(source)
}

fn subject(node: Node) -> Parsed<Subject> {
    let bounded = |name: Node, bytes_max| match name.bytes()? {
        bytes if (1..=bytes_max).contains(&bytes.len()) => Ok(bytes),
        _ => Err(name.fault(format!("{} must have 1 to {bytes_max} bytes", name.0))),
    };
    let user = |name: Node, bytes_max| {
        bounded(name, bytes_max).and_then(|_| name.text().map(String::from))
    };
    let address = |address: Node| -> Parsed<String> {
        let parsed = address.text()?.parse::<IpAddr>().ok();
        let parsed = address.expected(parsed, "one IP address without a port")?;
        Ok(parsed.to_canonical().to_string())
    };
    if node.0 == "quotas" {
        return bounded(node.one_of(&["prefix"])?, NAME_BYTES_MAX).map(Subject::Quota);
    }
    let fields = BTreeMap::from_iter(node.entries()?.map(|it| (it.0, it)));
    Ok(
        match ["prefix", "user", "address"].map(|it| fields.get(it).copied()) {
            [Some(prefix), None, None] => Subject::PrefixLimit(bounded(prefix, NAME_BYTES_MAX)?),
            [None, Some(name), None] => Subject::UserLimit(user(name, NAME_BYTES_MAX)?),
            [None, None, Some(ip)] => Subject::AddressLimit(address(ip)?),
            [None, Some(name), Some(ip)] => {
                Subject::UserAtAddressLimit(user(name, USER_BYTES_MAX)?, address(ip)?)
            }
            _ => return Err(node.fault("give either prefix, or one or both of user and address")),
        },
    )
}

fn policy(node: Node) -> Parsed<(Subject, Policy)> {
    let kinds = &["prefix", "user", "address"][..if node.0 == "quotas" { 1 } else { 3 }];
    let subject = subject(node)?;
    let names = subject.bound_names();
    let fields = node.fields(&[kinds, names, &["enforce"]].concat())?;
    let mut bounds = [0; 3];
    for (bound, name) in bounds.iter_mut().zip(names) {
        *bound = fields.get(name).map_or(Ok(0), |it| it.amount())?;
    }
    if bounds == [0; 3] {
        return Err(node.fault(format!("give at least one of {}", names.join(", "))));
    }
    let is_enforced = fields.get("enforce").map_or(Ok(true), |it| it.boolean())?;
    Ok((
        subject,
        Policy {
            bounds,
            is_enforced,
        },
    ))
}

impl Declared {
    fn add_role(&mut self, role: Node) -> Parsed<()> {
        if ["", ROOT].contains(&role.0) {
            return Err(role.fault("a role needs a name other than root, which is built in"));
        }
        let list = role.fields(&["permissions"])?.remove("permissions");
        let items = list.map(Node::items).transpose()?.into_iter().flatten();
        let permissions = items.map(permission).collect::<Parsed<_>>()?;
        self.state.roles.insert(role.0.into(), permissions);
        Ok(())
    }

    fn add_user(&mut self, user: Node) -> Parsed<()> {
        if user.0.is_empty() {
            return Err(user.fault("a user needs a name"));
        }
        let list = user
            .fields(&[&["roles"][..], &PASSWORD_KEYS].concat())?
            .remove("roles");
        let items = list.map(Node::items).transpose()?.into_iter().flatten();
        let roles = items
            .map(|it| it.text().map(String::from))
            .collect::<Parsed<_>>()?;
        self.state.users.insert(user.0.into(), roles);
        self.logins
            .insert(user.0.into(), (user.1.span().start, password(user)?));
        Ok(())
    }

    fn add_policy(&mut self, node: Node) -> Parsed<()> {
        let (subject, policy) = policy(node)?;
        match self.state.policies.insert(subject.clone(), policy) {
            Some(_) => Err(node.fault(format!("the {subject} is given twice: keep one"))),
            None => Ok(()),
        }
    }

    pub fn parse(text: &str) -> Parsed<Self> {
        let table = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |it| it.start);
            // Editors and web pages put these in place of a space or a quote, and they look the same.
            let is_lookalike =
                |it: &char| !it.is_ascii() && it.is_whitespace() || "“”‘’".contains(*it);
            let start = text
                .get(..offset)
                .and_then(|it| it.rfind('\n'))
                .map_or(0, |it| it + 1);
            let cause = match text[start..]
                .chars()
                .take_while(|it| *it != '\n')
                .find(is_lookalike)
            {
                Some(it) => format!(
                    "replace U+{:04X} with a plain space or quote",
                    u32::from(it)
                ),
                None => error.message().into(),
            };
            (offset, format!("this is not valid TOML: {cause}"))
        })?;
        let root = Spanned::new(0..0, DeValue::Table(table.into_inner()));
        let fields = Node("the file", &root).fields(&[
            "whole-cluster",
            "roles",
            "users",
            "quotas",
            "limits",
        ])?;
        // An empty file is what a failed command leaves behind.
        if fields.is_empty() {
            return Err((
                0,
                "the file declares nothing: start from `rusdctl export --access`".into(),
            ));
        }
        let mut file = Self::default();
        for (key, node) in fields {
            match key {
                "whole-cluster" => file.is_whole_cluster = node.boolean()?,
                "roles" => node.entries()?.try_for_each(|it| file.add_role(it))?,
                "users" => node.entries()?.try_for_each(|it| file.add_user(it))?,
                _ => node.items()?.try_for_each(|it| file.add_policy(it))?,
            }
        }
        Ok(file)
    }
}

/// Checks the content of a password's file or variable. The error shows none of it.
pub fn checked_password(content: &str) -> Result<String, &'static str> {
    const BCRYPT_BYTES_MAX: usize = 72;
    match rusd_proto::text::saved_line(content) {
        line if line.trim().is_empty() => Err("it is empty"),
        line if line.contains(char::is_control) => {
            Err("it must be one line of UTF-8, without tabs")
        }
        line if line.len() > BCRYPT_BYTES_MAX => Err("it is longer than 72 bytes"),
        line if line.len() == 60
            && ["$2a$", "$2b$", "$2y$"]
                .iter()
                .any(|it| line.starts_with(it)) =>
        {
            Err("it is a bcrypt hash: give the password itself")
        }
        line => Ok(line.into()),
    }
}
