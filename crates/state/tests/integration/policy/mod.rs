//! Golden scripts of quotas and rate limits, and a model test of the quota check.
//!
//! Changes: `quota PREFIX [bytes=N] [keys=N] [history=N]`, `limit [user=NAME] [prefix=PREFIX] [requests=N] [bytes=N]`,
//! `unquota PREFIX`, `unlimit [user=NAME] [prefix=PREFIX]`, each with `as=USER`. Requests: `put KEY VALUE_BYTES`,
//! `get KEY [END]`, `txn OP... [else OP...]`, where an operation is `put-KEY-BYTES`, `del-KEY[-END]`, `get-KEY[-END]`,
//! or `nest` for the rest of the branch; each with `as=USER` and `at=MS`. With `used=N` and `flying=N`, a write
//! finds so much of a cluster quota of 100,000 bytes used, and so much in flight.
//!
//! Others: `list`, `restart`, `add MEMBER`, `auth WORDS`, `nospace`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::common;
mod model;

use std::error::Error;
use std::fmt::Write;

use bytes::Bytes;
use common::Node;
use goldenscript::{Command, Context};
use prost::Message;
use rusd_kit::Args;
use rusd_model::request;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::ids::{MemberId, RequestId};
use rusd_proto::rusdpb::{self, policy_change::Kind};
use rusd_state::EntryKind;
use rusd_state::policy::{self, Request, history, quota, rate};

fn key(text: &str) -> Bytes {
    rusd_kit::latin::<Vec<u8>>(text).into()
}

fn put(name: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key(name),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    }
}

fn range(name: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key(name),
        range_end: key(end),
        ..Default::default()
    }
}

fn branch(words: &[&str]) -> Vec<pb::RequestOp> {
    let mut parts = words.splitn(2, |word| *word == "nest");
    let operation = |word: &&str| match word.split('-').chain([""]).collect::<Vec<_>>()[..] {
        ["put", name, bytes, ..] => {
            request_op::Request::RequestPut(put(name, bytes.parse().unwrap()))
        }
        ["get", name, end, ..] => request_op::Request::RequestRange(range(name, end)),
        ["del", name, end, ..] => request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: key(name),
            range_end: key(end),
            prev_kv: false,
        }),
        _ => panic!("unknown operation {word}"),
    };
    let own = parts.next().unwrap().iter().map(operation);
    let nested = parts.map(|rest| request_op::Request::RequestTxn(txn(rest)));
    own.chain(nested)
        .map(|it| pb::RequestOp { request: Some(it) })
        .collect()
}

fn txn(words: &[&str]) -> pb::TxnRequest {
    let mut branches = words.splitn(2, |word| *word == "else").map(branch);
    pb::TxnRequest {
        compare: Vec::new(),
        success: branches.next().unwrap(),
        failure: branches.next().unwrap_or_default(),
    }
}

fn entry(kind: Kind, user: &str) -> Bytes {
    let (kind, members) = (Some(kind), vec![1]);
    let (mut request, extension) = policy::entry(rusdpb::PolicyChange { kind, members });
    request.header.get_or_insert_default().username = user.to_owned();
    [
        &rusd_proto::request::encode(RequestId(1), request)[..],
        &extension,
    ]
    .concat()
    .into()
}

struct Runner {
    node: Node,
    buckets: Vec<rate::Buckets>,
}

impl Runner {
    fn new() -> Self {
        Self {
            node: Node::new(),
            buckets: Vec::new(),
        }
    }

    fn change(&mut self, args: &Args, kind: Kind) -> String {
        let data = entry(kind, args.text("as").unwrap_or_default());
        let data = Bytes::from([&data[..], &history::entry(args.option("history"))].concat());
        assert!(rusd_proto::request::is_applicable(&data));
        let applied = self.node.apply_data(EntryKind::Request, data).unwrap();
        self.buckets.clear();
        applied
            .result
            .err()
            .map_or_else(String::new, |error| format!("{:?}: {error}", error.code()))
    }

    /// Checks a request as a member does, and applies it if it passes.
    fn request(&mut self, args: &Args, request: Request<'_>) -> String {
        self.node.machine.seal();
        self.node.machine.publish();
        let (policies, keys) = (
            self.node.machine.policy_view().load(),
            self.node.machine.keys(),
        );
        self.buckets
            .resize(policies.limits().len(), rate::Buckets::default());
        for at in rate::applicable(&policies, args.text("as"), request) {
            let (limit, cost) = (&policies.limits()[at], rate::Cost::of(keys, request));
            let cost = cost.for_limit(keys, limit);
            if let Err(throttled) = self.buckets[at].take(limit, cost, args.option("at")) {
                return throttled.error(limit).to_string();
            }
        }
        if let Some(excess) = quota::exceeded(&policies, keys, request).first() {
            return excess.error(&policies.quotas()[excess.quota]).to_string();
        }
        let space = history::Space {
            quota_bytes: 100_000,
            used_bytes: args.option("used"),
            in_flight_bytes: args.option("flying"),
        };
        let view = self.node.machine.views().load();
        for write in history::writes(&policies, keys, request) {
            if let Err(refusal) = write.check(&policies, &view, Some(space)) {
                return refusal.to_string();
            }
        }
        match request {
            Request::Put(it) => drop(self.node.apply(request::put(it.clone())).unwrap()),
            Request::Txn(it) => drop(self.node.apply(request::txn(it.clone())).unwrap()),
            _ => {}
        }
        "passed".to_owned()
    }

    fn list(&self) -> Result<String, std::fmt::Error> {
        let (policies, mut out) = (self.node.machine.policy_view().load(), String::new());
        assert_eq!(
            self.node.machine.policy_view().is_any(),
            !policies.is_empty()
        );
        for it in policies.quotas() {
            let (prefix, usage) = (
                it.prefix.escape_ascii(),
                quota::usage(self.node.machine.keys(), it),
            );
            writeln!(
                out,
                "{prefix}: {}/{} keys, {}/{} bytes",
                usage.keys, it.max_keys, usage.bytes, it.max_bytes
            )?;
        }
        for it in policies.limits() {
            let (user, prefix) = (&it.user, it.prefix.escape_ascii());
            writeln!(
                out,
                "{user}{prefix}: {} requests/s, {} bytes/s",
                it.requests_per_second, it.bytes_per_second
            )?;
        }
        Ok(out)
    }

    fn other(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let applied = match args.name() {
            "restart" => {
                self.node.flush();
                self.node.restart();
                return Ok(());
            }
            "add" => {
                let member = pb::Member {
                    id: args.number(0),
                    ..Default::default()
                };
                let (id, change) = (MemberId(member.id), Change::add(member));
                self.node.apply_data(
                    EntryKind::ConfChange,
                    ConfChange { id, change }.encode(RequestId(1)),
                )?
            }
            "auth" => self.node.apply(common::auth::entry(args.words()))?,
            "nospace" => self.node.apply(request::alarm(1, 1, 1))?,
            other => return Err(format!("unknown command {other}").into()),
        };
        Ok(applied.result.map(drop)?)
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        let (user, prefix) = (
            args.option("user"),
            key(args.text("prefix").unwrap_or_default()),
        );
        let kind = match args.name() {
            "quota" => Kind::SetQuota(rusdpb::Quota {
                prefix: key(args.word(0)),
                max_bytes: args.option("bytes"),
                max_keys: args.option("keys"),
                dry_run: false,
            }),
            "limit" => Kind::SetLimit(rusdpb::Limit {
                user,
                prefix,
                requests_per_second: args.option("requests"),
                bytes_per_second: args.option("bytes"),
                dry_run: false,
                ..Default::default()
            }),
            "unquota" => Kind::DeleteQuota(rusdpb::QuotaDeleteRequest {
                prefix: key(args.word(0)),
            }),
            "unlimit" => Kind::DeleteLimit(rusdpb::LimitDeleteRequest {
                user,
                prefix,
                ..Default::default()
            }),
            "put" => {
                return Ok(self.request(&args, Request::Put(&put(args.word(0), args.number(1)))));
            }
            "get" => {
                return Ok(self.request(&args, Request::Range(&range(args.word(0), args.word(1)))));
            }
            "txn" => return Ok(self.request(&args, Request::Txn(&txn(args.words())))),
            "list" => return Ok(self.list()?),
            _ => return self.other(&args).map(|()| String::new()),
        };
        Ok(self.change(&args, kind))
    }
}

rusd_kit::run_dir!("tests/policy/scripts", Runner::new(), [changes quotas transactions limits overlaps history]);

fn quota_of(prefix: impl Into<Bytes>, max_keys: u64, max_bytes: u64) -> Kind {
    Kind::SetQuota(rusdpb::Quota {
        prefix: prefix.into(),
        max_bytes,
        max_keys,
        dry_run: false,
    })
}

#[test]
fn the_entry_and_the_record_keep_their_encoding() {
    let data = entry(quota_of("/a", 3, 0), "");
    assert_eq!(
        &data[..],
        b"\xa2\x06\x02\x08\x01\xaa\x3f\x00\x82\xe2\x09\x0b\x0a\x06\x0a\x02/a\x18\x03\x2a\x01\x01"
    );
    // This is all that etcd sees.
    let known = pb::InternalRaftRequest::decode(data.clone()).unwrap();
    assert_eq!(known.encode_to_vec(), data[..8]);

    let mut node = Node::new();
    let record = |node: &mut Node| {
        node.flush();
        node.engine.get(b"apolicies").unwrap().map(|it| it.to_vec())
    };
    node.apply_data(EntryKind::Request, data).unwrap();
    assert_eq!(record(&mut node).unwrap(), b"\x0a\x06\x0a\x02/a\x18\x03");
    let delete = Kind::DeleteQuota(rusdpb::QuotaDeleteRequest { prefix: key("/a") });
    node.apply_data(EntryKind::Request, entry(delete, ""))
        .unwrap();
    assert_eq!(record(&mut node), None);
}

#[test]
fn a_history_bound_only_adds_bytes_that_release_2ff4538_skips() {
    let mut node = Node::new();
    let mut set = |bound: u64| {
        let data = [&entry(quota_of("/a", 3, 0), "")[..], &history::entry(bound)].concat();
        node.apply_data(EntryKind::Request, data.into()).unwrap();
        node.flush();
        node.restart();
        node.engine.get(b"apolicies").unwrap().unwrap().to_vec()
    };
    assert_eq!(history::entry(9), b"\x88\xe2\x09\x09");
    let record = b"\x0a\x06\x0a\x02/a\x18\x03\x1a\x01\x09";
    assert_eq!(set(9), record.to_vec());
    assert_eq!(set(0), record[..8].to_vec());
}

#[test]
fn readers_see_the_policies_of_an_installed_state() {
    let (mut sender, mut receiver) = (Node::new(), Node::new());
    sender
        .apply_data(EntryKind::Request, entry(quota_of("/a", 3, 0), ""))
        .unwrap();
    sender.flush();
    let view = receiver.machine.policy_view();
    receiver.machine.reopen(sender.engine.clone()).unwrap();
    assert!(view.is_any());
    receiver
        .apply_data(EntryKind::Request, entry(quota_of("/b", 3, 0), ""))
        .unwrap();
    assert_eq!(view.load().quotas().len(), 2);
    receiver.machine.reopen(Node::new().engine).unwrap();
    assert!(!view.is_any());
}

#[test]
fn the_number_and_the_length_of_prefixes_are_bounded() {
    let mut policies = policy::Policies::default();
    let too_long = policies
        .change(quota_of(vec![b'p'; 513], 1, 0))
        .unwrap_err();
    assert_eq!(
        too_long.to_string(),
        "rusd: prefix has 513 bytes: give at most 512"
    );
    for n in 0..policy::COUNT_MAX {
        policies.change(quota_of(n.to_string(), 1, 0)).unwrap();
    }
    let too_many = policies.change(quota_of("more", 1, 0)).unwrap_err();
    assert!(
        too_many.to_string().contains("has 1000 quotas"),
        "{too_many}"
    );
    assert_eq!(policies.change(quota_of("7", 2, 0)), Ok(()));
}
