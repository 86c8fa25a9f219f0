//! What is registered of a cluster in a discovery service.
//!
//! ```text
//!   /_etcd/registry/<token>/_config/size     how many members the cluster is to have; an operator writes it
//!   /_etcd/registry/<token>/members/<id>     name=url,name=url,...: each member writes its own
//! ```
//!
//! If more register than there is room for, the first ones are in: those with the lowest create revisions.

use super::MEMBERS_MAX;
use rusd_messages::MemberId;
use rusd_proto::mvccpb::KeyValue;
use rusd_settings::InitialCluster;
use std::collections::HashSet;
use thiserror::Error;

/// The longest description of a member that is read: that of one with a hundred URLs.
const MEMBER_BYTES_MAX: usize = 16 << 10;
/// Stands for the start of a key in an error. The token is a secret.
const SHOWN_ROOT: &str = "/_etcd/registry/<--discovery-token>";

/// Why this member is not in the cluster, or nobody is.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum RegistryError {
    /// Nobody has said how large the cluster is to be.
    #[error(
        "discovery: size key not found: write the number of members to {SHOWN_ROOT}/_config/size"
    )]
    NoSize,
    /// What is said is no such number.
    #[error(
        "discovery: size key is bad: {SHOWN_ROOT}/_config/size must hold the number of members, from 1 to \
         {MEMBERS_MAX}"
    )]
    BadSize,
    /// Others were first.
    #[error(
        "discovery: cluster is full: {0} others have registered; use a new --discovery-token for a new cluster, or \
         --initial-cluster-state=existing to join the one that they have founded"
    )]
    Full(usize),
    /// A member is described by something else than its name and URLs.
    #[error("discovery: invalid peer URL: {SHOWN_ROOT}/members{suffix}: {reason}")]
    BadMember {
        /// The end of its key, after the prefix of all members.
        suffix: String,
        /// What is wrong.
        reason: String,
    },
    /// Two members have one name.
    #[error(
        "discovery: two members are named {0:?}: give each its own --name, and start them again"
    )]
    SameName(String),
    /// It is not for this user.
    #[error("the discovery service refuses --discovery-user: {0}")]
    User(String),
}

/// The keys of one cluster, and this member's place among them.
#[derive(Debug)]
pub struct Registry {
    /// Holds how many members there are to be.
    pub size_key: String,
    /// What the keys of all members begin with.
    pub members_prefix: String,
    /// Holds this member.
    pub own_key: String,
}

impl Registry {
    /// The registry of the cluster `token`, for the member `own`.
    pub fn new(token: &str, own: MemberId) -> Self {
        let root = format!("/_etcd/registry/{token}");
        Self {
            size_key: format!("{root}/_config/size"),
            members_prefix: format!("{root}/members"),
            own_key: format!("{root}/members/{own}"),
        }
    }

    /// How many members the cluster is to have.
    pub fn size(&self, found: Option<&KeyValue>) -> Result<usize, RegistryError> {
        let found = found.ok_or(RegistryError::NoSize)?;
        let size = std::str::from_utf8(&found.value)
            .ok()
            .and_then(|text| text.parse().ok())
            .filter(|size| (1..=MEMBERS_MAX).contains(size));
        size.ok_or(RegistryError::BadSize)
    }

    /// The cluster, if as many members are there as it is to have. Fails as soon as this one cannot be among them.
    pub fn cluster(
        &self,
        size: usize,
        mut members: Vec<KeyValue>,
    ) -> Result<Option<InitialCluster>, RegistryError> {
        // As in etcd, nothing else counts as a member.
        members.retain(|member| member.value.contains(&b'='));
        members.sort_by_key(|member| member.create_revision);
        let Some(members) = members.get(..size) else {
            return Ok(None);
        };
        if !members.iter().any(|member| member.key == self.own_key) {
            return Err(RegistryError::Full(size));
        }
        let (mut names, mut all) = (HashSet::new(), Vec::new());
        for member in members {
            let (name, text) = read(member, &self.members_prefix)?;
            if !names.insert(name.clone()) {
                return Err(RegistryError::SameName(name));
            }
            all.push(text);
        }
        let all = InitialCluster::parse(&all.join(","));
        all.map(Some).map_err(|reason| RegistryError::BadMember {
            suffix: String::new(),
            reason,
        })
    }
}

/// The name of a member, and how it describes itself.
fn read(member: &KeyValue, prefix: &str) -> Result<(String, String), RegistryError> {
    let text = match member.value.len() {
        ..=MEMBER_BYTES_MAX => std::str::from_utf8(&member.value).map_err(|e| e.to_string()),
        bytes => Err(format!("{bytes} bytes are too many")),
    };
    let read = text.and_then(|text| {
        let one = InitialCluster::parse(text.trim())?;
        let mut names = one.members().map(|(name, _)| name);
        match (names.next(), names.next()) {
            (Some(name), None) => Ok((name.to_owned(), one.to_string())),
            _ => Err("it must name one member".to_owned()),
        }
    });
    let suffix = member.key.strip_prefix(prefix.as_bytes());
    read.map_err(|reason| RegistryError::BadMember {
        suffix: String::from_utf8_lossy(suffix.unwrap_or_default()).into_owned(),
        reason,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId(0xa1);

    /// What comes of a size and of `ID=VALUE`s, in the order of their creation.
    fn cluster(size: usize, members: &[&str]) -> String {
        let registry = Registry::new("t", OWN);
        let members = members.iter().zip(5..).map(|(member, create_revision)| {
            let (id, value) = member.split_once('=').unwrap();
            KeyValue {
                key: format!("{}/{id}", registry.members_prefix).into(),
                value: value.to_owned().into(),
                create_revision,
                ..KeyValue::default()
            }
        });
        // They come by their keys.
        let mut members: Vec<KeyValue> = members.collect();
        members.sort_by_key(|member| member.key.clone());
        match registry.cluster(size, members) {
            Ok(Some(cluster)) => cluster.to_string(),
            Ok(None) => "incomplete".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn o_04_the_first_to_register_are_in() {
        let (own, two, three) = ("a1=m1=http://a:1", "b2=m2=http://b:1", "03=m3=http://c:1");
        assert_eq!(cluster(2, &[]), "incomplete");
        assert_eq!(cluster(2, &[own]), "incomplete");
        assert_eq!(cluster(2, &[two]), "incomplete");
        let both = "m1=http://a:1,m2=http://b:1";
        assert_eq!(cluster(2, &[own, two]), both);
        assert_eq!(cluster(2, &[two, own, three]), both);
        // What is no member does not take the place of one.
        assert_eq!(cluster(2, &["00=nothing", two, own, three]), both);
        for late in [&[two, three][..], &[two, three, own]] {
            assert!(cluster(2, late).starts_with("discovery: cluster is full: 2 others"));
        }
    }

    #[test]
    fn o_04_members_are_told_apart() {
        let own = "a1=m1=http://a:1,m1=http://a:2";
        assert_eq!(cluster(1, &[own]), "m1=http://a:1,m1=http://a:2");
        let same = cluster(2, &[own, "b2=m1=http://b:1"]);
        assert!(same.contains("two members are named \"m1\""), "{same}");
        let long = format!("b2=m2=http://{}:1", "b".repeat(MEMBER_BYTES_MAX));
        for bad in [
            "b2=m2=b:1",
            "b2=m2=http://b:1,m3=http://c:1",
            "b2=m2=http://b:1/path",
            "b2==",
            &long,
        ] {
            let error = cluster(2, &[own, bad]);
            let start =
                "discovery: invalid peer URL: /_etcd/registry/<--discovery-token>/members/b2: ";
            assert!(error.starts_with(start), "{error}");
        }
    }

    #[test]
    fn o_04_the_size_is_a_number_of_members() {
        let registry = Registry::new("t", OWN);
        let size = |text: &str| {
            registry.size(Some(&KeyValue {
                value: text.to_owned().into(),
                ..KeyValue::default()
            }))
        };
        assert_eq!(size("3"), Ok(3));
        for bad in ["", "0", "-1", "three", "3 ", "101", "99999999999999999999"] {
            assert_eq!(
                size(bad).unwrap_err().to_string(),
                "discovery: size key is bad: /_etcd/registry/<--discovery-token>/_config/size must hold the number \
                 of members, from 1 to 100",
                "{bad:?}"
            );
        }
        assert_eq!(
            registry.size(None).unwrap_err().to_string(),
            "discovery: size key not found: write the number of members to \
             /_etcd/registry/<--discovery-token>/_config/size"
        );
    }
}
