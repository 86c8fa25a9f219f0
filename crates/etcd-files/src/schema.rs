//! etcd's buckets, and what they are here.
//!
//! ```text
//!   bucket           key                               value                        tree
//!   key              main u64 | '_' | sub u64 | 't'?   mvccpb.KeyValue              r
//!   lease            id u64                            leasepb.Lease                l
//!   alarm            AlarmMember                       empty                        n
//!   authUsers        name                              authpb.User                  a
//!   authRoles        name                              authpb.Role                  a
//!   auth             authEnabled, authRevision         u8, u64                      a
//!   members          id in hexadecimal                 JSON                         c
//!   members_removed  id in hexadecimal                 "removed"                    c
//!   cluster          clusterVersion, downgrade         "3.7.0", JSON                c
//!   meta             consistent_index, term            u64                          m
//!                    scheduledCompactRev               a key of the bucket `key`    m
//!                    finishedCompactRev                the same                     m
//!                    confState                         JSON: voters and learners    follows from c
//!                    storageVersion                    "3.7.0"; none before 3.6     the cluster version
//!   rusd             policies                          rusdpb.PolicyRecord          a
//! ```

use std::collections::BTreeMap;

use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use rusd_proto::member_json::MemberJson;
use rusd_proto::raftpb::ConfState;
use rusd_state::members::Roster;
use rusd_state::policy;
use rusd_storage::RecordRevision;
use rusd_storage::engine::{Tree, WriteBatch};
use rusd_storage::mvcc::{Snapshot, Standing};
use serde_json::{Value, json};

pub const KEY: &str = "key";
pub const META: &str = "meta";
/// The bucket for what etcd does not know. etcd ignores it. It is absent while it would be empty.
pub const RUSD: &str = "rusd";
const MEMBERS: &str = "members";
const REMOVED: &str = "members_removed";
const CLUSTER: &str = "cluster";

const INDEX: &[u8] = b"consistent_index";
const TERM: &[u8] = b"term";
const SCHEDULED: &[u8] = b"scheduledCompactRev";
const FINISHED: &[u8] = b"finishedCompactRev";
const CONF_STATE: &[u8] = b"confState";
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";
const CLUSTER_VERSION: &[u8] = b"clusterVersion";
const AUTH_REVISION: &[u8] = b"authRevision";
const DOWNGRADE: &[u8] = b"downgrade";

/// The versions that name themselves. Their records are those of the ones before.
pub(crate) const STORAGE_VERSIONS: [&str; 2] = ["3.6.0", "3.7.0"];

/// Records that differ in the beginning of their keys alone: bucket and beginning there, tree and beginning here.
const ALIKE: [(&str, &[u8], Tree, &[u8]); 6] = [
    ("alarm", b"", Tree::Alarm, b""),
    ("auth", b"authEnabled", Tree::Auth, b"e"),
    ("auth", AUTH_REVISION, Tree::Auth, b"v"),
    ("authRoles", b"", Tree::Auth, b"r"),
    ("authUsers", b"", Tree::Auth, b"u"),
    ("lease", b"", Tree::Lease, b""),
];

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// All buckets but `key`; the empty ones too, as etcd ends when it misses one.
pub(crate) fn small_buckets(
    snapshot: &Snapshot,
    roster: &Roster,
) -> BTreeMap<&'static str, Records> {
    let hex = |id: u64| format!("{id:x}").into_bytes();
    let members = roster.members.iter().cloned();
    let members = members.map(|member| (hex(member.id), MemberJson::from(member).encode()));
    let removed = roster
        .removed
        .iter()
        .map(|id| (hex(id.0), "removed".into()));
    let mut buckets = BTreeMap::from([
        (META, meta(snapshot, roster)),
        (CLUSTER, cluster(roster)),
        (MEMBERS, members.collect()),
        (REMOVED, removed.collect()),
    ]);
    for (bucket, there, tree, here) in ALIKE {
        let records = snapshot.small_tree(tree).filter_map(|(key, value)| {
            Some(([there, key.strip_prefix(here)?].concat(), value.to_vec()))
        });
        buckets.entry(bucket).or_default().extend(records);
    }
    // etcd writes it at its start. From an image without, a running member would count on from 0, and stay behind.
    let auth = buckets.entry("auth").or_default();
    auth.entry(AUTH_REVISION.into())
        .or_insert(1u64.to_be_bytes().into());
    let mut records = snapshot.small_tree(Tree::Auth);
    if let Some((key, value)) = records.find(|(key, _)| *key == policy::RECORD) {
        buckets.insert(RUSD, Records::from([(key.to_vec(), value.to_vec())]));
    }
    buckets
}

/// What an image of this cluster says that it is.
pub fn storage_version(roster: &Roster) -> Option<&str> {
    let version = roster.cluster_version.as_deref();
    version.filter(|version| STORAGE_VERSIONS.contains(version))
}

/// Who has a vote and who has none, as Raft says it.
pub fn conf_state(members: &[Member]) -> ConfState {
    let ids = |is_learner| {
        let members = members
            .iter()
            .filter(|member| member.is_learner == is_learner);
        members.map(|member| member.id).collect()
    };
    ConfState {
        voters: ids(false),
        learners: ids(true),
        ..ConfState::default()
    }
}

fn meta(snapshot: &Snapshot, roster: &Roster) -> Records {
    let standing = snapshot.standing();
    let ConfState {
        voters, learners, ..
    } = conf_state(&roster.configuration(snapshot));
    let conf = json!({"voters": voters, "learners": learners, "auto_leave": false});
    let mut meta = Records::from([
        (INDEX.into(), standing.applied.index.to_be_bytes().into()),
        // etcd 3.4 notes no term, and later ones refuse 0.
        (
            TERM.into(),
            standing.applied.term.max(1).to_be_bytes().into(),
        ),
        (CONF_STATE.into(), conf.to_string().into()),
    ]);
    if let Some(main) = standing.compacted {
        // Finished, since a snapshot leaves out what is superseded.
        let (key, length) = RecordRevision { main, sub: 0 }.wire_key(false);
        meta.extend([SCHEDULED, FINISHED].map(|name| (name.into(), key[..length].into())));
    }
    if let Some(version) = storage_version(roster) {
        meta.insert(STORAGE_VERSION.into(), version.into());
    }
    meta
}

fn cluster(roster: &Roster) -> Records {
    let mut cluster = Records::new();
    if let Some(version) = roster.cluster_version.as_deref() {
        cluster.insert(CLUSTER_VERSION.into(), version.into());
    }
    if let Some(target) = &roster.downgrade_target {
        let downgrade = json!({"target-version": target, "enabled": true});
        cluster.insert(DOWNGRADE.into(), downgrade.to_string().into());
    }
    cluster
}

fn read_conf(json: &[u8]) -> Option<ConfState> {
    let conf: Value = serde_json::from_slice(json).ok()?;
    let ids = |name: &str| {
        let ids = conf[name].as_array().into_iter().flatten();
        ids.map(Value::as_u64).collect::<Option<Vec<_>>>()
    };
    Some(ConfState {
        voters: ids("voters")?,
        learners: ids("learners")?,
        ..ConfState::default()
    })
}

/// What all buckets but `key` come to.
#[derive(Default)]
pub(crate) struct SmallTrees {
    /// Without the revision, which only the keys tell.
    pub standing: Standing,
    pub roster: Roster,
    pub rest: WriteBatch,
    /// The record of quotas and limits. etcd keeps the one that it was restored with, and does not update it.
    pub policies: Option<Vec<u8>>,
    /// Raft's configuration after the last membership change that etcd applied, if the backend has it.
    pub conf: Option<ConfState>,
}

impl SmallTrees {
    /// Takes a record; None if etcd writes no such.
    pub fn take(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Option<()> {
        let Self {
            standing,
            roster,
            rest,
            policies,
            conf,
        } = self;
        let number = || value.try_into().ok().map(u64::from_be_bytes);
        let id = || u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok();
        match (bucket, key) {
            (META, INDEX) => standing.applied.index = number().filter(|index| *index < 1 << 63)?,
            (META, TERM) => standing.applied.term = number()?,
            (META, SCHEDULED | FINISHED) => {
                let (revision, _) = RecordRevision::from_wire_key(value)?;
                standing.compacted = standing.compacted.max(Some(revision.main));
            }
            (META, CONF_STATE) => *conf = read_conf(value),
            (META, STORAGE_VERSION) => {}
            (RUSD, policy::RECORD) => *policies = Some(value.to_vec()),
            (MEMBERS, _) => roster.members.push(MemberJson::decode(value).ok()?.into()),
            (REMOVED, _) => roster.removed.push(MemberId(id()?)),
            (CLUSTER, CLUSTER_VERSION) => {
                roster.cluster_version = Some(str::from_utf8(value).ok()?.to_owned())
            }
            (CLUSTER, DOWNGRADE) => {
                let downgrade: Value = serde_json::from_slice(value).ok()?;
                if downgrade["enabled"].as_bool()? {
                    roster.downgrade_target =
                        Some(downgrade["target-version"].as_str()?.to_owned());
                }
            }
            _ => {
                let mut alike = ALIKE.into_iter().filter(|(name, ..)| *name == bucket);
                let key = alike.find_map(|(_, there, tree, here)| {
                    Some(tree.key(&[here, key.strip_prefix(there)?].concat()))
                })?;
                rest.put(key, value.to_vec());
            }
        }
        Some(())
    }
}
