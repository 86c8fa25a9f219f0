//! Finds what only rusd knows in a member's state and log. While there is any, the member cannot become an etcd member:
//! dropping it on one member would fork the cluster.
//!
//! Records and requests are listed if etcd knows them, so a new kind is refused by default. A feature that adds one
//! gives it an arm in [`check`]: with its online remedy, or as harmless to drop.

use std::ops::{ControlFlow, RangeInclusive};

use prost::Message;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{InternalRaftRequest, Member, RequestOp, TxnRequest};
use rusd_proto::raftpb::{Entry, EntryType};
use rusd_proto::raise::moves_revision;
use rusd_proto::request::first_request_field;
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_state::etcd_limits::{check_txn, is_plain};
use rusd_state::policy;
use rusd_storage::engine::{Direction, Engine, EngineError, Tree};
use thiserror::Error;

/// The requests of `InternalRaftRequest` that etcd has. Field 2 is a v2 request.
const ETCD_FIELDS: [RangeInclusive<u32>; 7] = [
    2..=11,
    1000..=1000,
    1011..=1013,
    1100..=1107,
    1200..=1204,
    1300..=1302,
    9900..=9900,
];

/// Why a member cannot become an etcd member now, and the remedy.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum RusdOnly {
    /// A record that no rule covers.
    #[error(
        "its state has the record \"{0}\", which etcd does not know. Start rusd and turn off the feature that wrote \
         it, or use the rusdutl of the rusd version that ran last"
    )]
    Record(String),
    /// etcd would not enforce them, and the other members would refuse it.
    #[error(
        "the cluster has quotas or rate limits, which etcd does not know. Start rusd, list them with `rusdctl quota \
         list` and `rusdctl limit list`, and remove each with `rusdctl quota delete` or `rusdctl limit delete`"
    )]
    Policies,
    /// etcd would serve revisions that were used before.
    #[error(
        "its revision has yet to be raised after a recovery. Start rusd, and stop it with SIGTERM once it serves"
    )]
    RaiseDue,
    /// etcd exits when it loads the member.
    #[error(
        "member {id:x} has the peer URL {url:?}, which etcd may not parse. Start rusd and change the URL with `etcdctl \
         member update {id:x} --peer-urls URL`"
    )]
    PeerUrl {
        /// The member.
        id: u64,
        /// Its URL.
        url: String,
    },
    /// etcd 3.7 would count it as a voter.
    #[error(
        "member {0:x} is a learner that an old etcd's `member update` has listed as a voter. Start rusd, run `etcdctl \
         member remove {0:x}`, and add that member again"
    )]
    UnflaggedLearner(u64),
    /// An entry that etcd would have to apply.
    #[error(
        "etcd cannot apply entry {index} of its log: {reason}. Start rusd, stop the clients that send such requests, \
         and stop rusd with SIGTERM once it has caught up"
    )]
    Entry {
        /// Its index.
        index: u64,
        /// What it holds.
        reason: String,
    },
}

/// Something that etcd would get.
#[derive(Clone, Copy)]
pub enum Item<'a> {
    /// A record outside the keys: its engine key and its value.
    Record(&'a [u8], &'a [u8]),
    /// An entry that is not applied yet.
    Entry {
        /// The entry.
        entry: &'a Entry,
        /// Whether auth may be enabled when it is applied.
        with_auth: bool,
    },
}

/// Whether etcd can take an item over, or do without it.
pub fn check(item: Item<'_>) -> Result<(), RusdOnly> {
    match item {
        Item::Record(key, value) => check_record(key, value),
        Item::Entry { entry, .. } if sets_policy(entry) => Err(RusdOnly::Policies),
        Item::Entry { entry, .. } if moves_revision(&entry.data) => Err(RusdOnly::RaiseDue),
        Item::Entry { entry, with_auth } => {
            let index = entry.index;
            check_entry(entry, with_auth).map_err(|reason| RusdOnly::Entry { index, reason })
        }
    }
}

/// The first record of an engine that fails [`check`].
pub fn find_in(engine: &dyn Engine) -> Result<Option<RusdOnly>, EngineError> {
    let (mut found, (end, _)) = (None, Tree::KvRev.range());
    engine.scan(b"", &end, Direction::Forward, &mut |key, value| {
        found = check(Item::Record(key, value)).err();
        match found {
            None => ControlFlow::Continue(()),
            Some(_) => ControlFlow::Break(()),
        }
    })?;
    Ok(found)
}

fn check_record(key: &[u8], value: &[u8]) -> Result<(), RusdOnly> {
    let unknown = || RusdOnly::Record(key.escape_ascii().take(80).map(char::from).collect());
    let (prefix, rest) = key.split_first().ok_or_else(unknown)?;
    let tree = Tree::ALL.into_iter().find(|tree| tree.prefix() == *prefix);
    match (tree.ok_or_else(unknown)?, rest) {
        (Tree::Member, [b'm', ..]) => check_urls(&Member::decode(value).map_err(|_| unknown())?),
        (Tree::Member, [b'l', id @ ..]) => {
            let id = id.try_into().map_err(|_| unknown())?;
            Err(RusdOnly::UnflaggedLearner(u64::from_be_bytes(id)))
        }
        (Tree::Auth, policy::RECORD) => Err(RusdOnly::Policies),
        (Tree::Meta, rusd_state::raise::RECORD) => Err(RusdOnly::RaiseDue),
        // These are exported.
        (Tree::Auth, b"e" | b"v" | [b'r' | b'u', ..])
        | (Tree::Member, b"v" | b"d" | [b'r', _, _, _, _, _, _, _, _])
        | (Tree::Lease, [_, _, _, _, _, _, _, _])
        | (Tree::Alarm, _)
        | (Tree::Meta, b"applied" | b"compact_scheduled" | b"compact_finished") => Ok(()),
        // These are dropped: the apply mode, incarnations, the intended members, and notes of the storage.
        (Tree::Member, b"a" | [b'i', _, _, _, _, _, _, _, _])
        | (Tree::Meta, b"format" | b"installed" | rusd_state::intent::RECORD) => Ok(()),
        _ => Err(unknown()),
    }
}

/// etcd skips a deletion, which is right for a state without policies.
fn sets_policy(entry: &Entry) -> bool {
    let kind = policy::change_in(&entry.data).and_then(|change| change.kind);
    entry.r#type == EntryType::EntryNormal as i32
        && matches!(kind, Some(Kind::SetQuota(_) | Kind::SetLimit(_)))
}

fn check_urls(member: &Member) -> Result<(), RusdOnly> {
    let odd = member.peer_ur_ls.iter().find(|url| !is_plain(url));
    odd.map_or(Ok(()), |url| {
        let (id, url) = (member.id, url.clone());
        Err(RusdOnly::PeerUrl { id, url })
    })
}

fn check_entry(entry: &Entry, with_auth: bool) -> Result<(), String> {
    if entry.r#type != EntryType::EntryNormal as i32 {
        let change = ConfChange::decode(&entry.data).map_err(|error| error.to_string())?;
        return match change.change {
            Change::Add { member, .. } | Change::Update(member) => check_urls(&member)
                .map_err(|_| "a membership change has a peer URL that etcd may not parse".into()),
            Change::Promote | Change::Remove => Ok(()),
        };
    }
    let field = first_request_field(&entry.data);
    if let Some(field) = field.filter(|field| !ETCD_FIELDS.iter().any(|it| it.contains(field))) {
        return Err(format!("only rusd knows the request in field {field}"));
    }
    // Only etcd proposes entries that this decoder rejects.
    let request = InternalRaftRequest::decode(entry.data.clone()).unwrap_or_default();
    let Some(txn) = request.txn else {
        return Ok(());
    };
    if has_range_that_may_fail(&txn) {
        return Err("a write transaction has a range at a given revision".into());
    }
    Ok(check_txn(&txn, with_auth)?)
}

/// Such a range can fail its transaction on rusd, while an etcd 3.6 follower skips the range and writes.
fn has_range_that_may_fail(txn: &TxnRequest) -> bool {
    let may_fail = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => range.revision != 0,
        _ => false,
    };
    txn.success.iter().chain(&txn.failure).any(may_fail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
    use rusd_proto::ids::{MemberId, RequestId};

    fn member(url: &str) -> Member {
        Member {
            id: 7,
            peer_ur_ls: vec![url.to_owned()],
            ..Member::default()
        }
    }

    #[test]
    fn a_record_that_is_not_listed_is_refused() {
        for key in [
            &b"auroot"[..],
            b"cv",
            b"ci12345678",
            b"l12345678",
            b"mapplied",
        ] {
            assert_eq!(check(Item::Record(key, b"")), Ok(()), "{key:?}");
        }
        for key in ["qtenant", "aq", "cq", "l1", "mquota", ""] {
            let refusal = RusdOnly::Record(key.to_owned());
            assert_eq!(check(Item::Record(key.as_bytes(), b"")), Err(refusal));
        }
        let learner = check(Item::Record(b"cl\0\0\0\0\0\0\0\x07", b""));
        assert_eq!(learner, Err(RusdOnly::UnflaggedLearner(7)));
        let of = |url| check(Item::Record(b"cm12345678", &member(url).encode_to_vec()));
        assert_eq!(of("http://m1:2380"), Ok(()));
        assert!(matches!(
            of("unix://a:b"),
            Err(RusdOnly::PeerUrl { id: 7, .. })
        ));
    }

    #[test]
    fn policies_are_refused_in_the_state_and_in_the_log() {
        assert_eq!(
            check(Item::Record(b"apolicies", b"")),
            Err(RusdOnly::Policies)
        );
        for (kind, expected) in [
            (Kind::SetQuota(Default::default()), Err(RusdOnly::Policies)),
            (Kind::SetLimit(Default::default()), Err(RusdOnly::Policies)),
            (Kind::DeleteQuota(Default::default()), Ok(())),
        ] {
            let (kind, members) = (Some(kind), Vec::new());
            let (request, extension) =
                policy::entry(rusd_proto::rusdpb::PolicyChange { kind, members });
            let entry = &Entry {
                data: [request.encode_to_vec(), extension].concat().into(),
                ..Entry::default()
            };
            let with_auth = false;
            assert_eq!(check(Item::Entry { entry, with_auth }), expected);
        }
    }

    #[test]
    fn a_raise_is_refused_in_the_state_and_in_the_log() {
        use rusd_proto::raise::Raise;
        assert_eq!(check(Item::Record(b"mraise", b"")), Err(RusdOnly::RaiseDue));
        for (to, expected) in [(9, Err(RusdOnly::RaiseDue)), (0, Ok(()))] {
            let (request, extension) = Raise { to, ..Raise::SKIP }.entry();
            let entry = &Entry {
                data: [request.encode_to_vec(), extension].concat().into(),
                ..Entry::default()
            };
            let with_auth = false;
            assert_eq!(check(Item::Entry { entry, with_auth }), expected);
        }
    }

    #[test]
    fn an_entry_that_etcd_cannot_apply_is_refused() {
        let txn = |requests: Vec<Request>| {
            let operation = |request| RequestOp {
                request: Some(request),
            };
            let txn = Some(TxnRequest {
                success: requests.into_iter().map(operation).collect(),
                ..TxnRequest::default()
            });
            InternalRaftRequest {
                txn,
                ..InternalRaftRequest::default()
            }
            .encode_to_vec()
        };
        let put = Request::RequestPut(PutRequest {
            key: "k".into(),
            ignore_value: true,
            ..PutRequest::default()
        });
        let delete = Request::RequestDeleteRange(DeleteRangeRequest {
            key: "k".into(),
            ..DeleteRangeRequest::default()
        });
        let range = Request::RequestRange(RangeRequest {
            revision: 5,
            ..RangeRequest::default()
        });
        let add = |url| {
            let (id, change) = (MemberId(7), Change::add(member(url)));
            ConfChange { id, change }.encode(RequestId(1)).to_vec()
        };
        let (normal, conf) = (EntryType::EntryNormal, EntryType::EntryConfChange);
        for (kind, data, is_accepted) in [
            (normal, Vec::new(), true),
            (normal, txn(vec![put.clone()]), true),
            (normal, txn(vec![delete, put.clone()]), false),
            (normal, txn(vec![range, put]), false),
            // An empty message in field 2046.
            (normal, vec![0xf2, 0x7f, 0], false),
            (conf, add("http://m1:2380"), true),
            (conf, add("unix://a:b"), false),
        ] {
            let entry = &Entry {
                r#type: kind as i32,
                data: data.into(),
                ..Entry::default()
            };
            let with_auth = false;
            let checked = check(Item::Entry { entry, with_auth });
            assert_eq!(checked.is_ok(), is_accepted, "{entry:?}: {checked:?}");
        }
    }
}
