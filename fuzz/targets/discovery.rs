//! What the DNS and a discovery service say about the members of a new cluster (O-03, O-04).
//!
//! The first part is an answer to a question for SRV records, the others are keys of the service. Both lead to a
//! cluster of distinct members, this one among them, or to an error.

use super::{Case, Outcome, Target};
use prost::Message as _;
use rusd_messages::MemberId;
use rusd_net::discovery::{Located, MEMBERS_MAX, Registry, members_at, read_targets};
use rusd_proto::mvccpb::KeyValue;
use rusd_settings::{InitialCluster, Scheme};

/// See the module.
pub const TARGET: Target = Target {
    name: "discovery",
    corpus,
    run,
    cases: 20_000,
};

const OWN_NAME: &str = "m1";
const OWN_URL: &str = "http://a.x:1";

/// An answer with one record for each host, all at port 1 in the domain `x`.
fn answer(hosts: &[u8]) -> Vec<u8> {
    let question = b"\x02_s\x04_tcp\x01x\0\0\x21\0\x01";
    let head = [0, 7, 0x81, 0x80, 0, 1, 0, hosts.len() as u8, 0, 0, 0, 0];
    let record = |host: &u8| {
        // The owner and the domain of the target point into the question.
        let fixed = b"\xc0\x0c\0\x21\0\x01\0\0\0\x01\0\x0a\0\0\0\0\0\x01\x01";
        [&fixed[..], &[*host], b"\xc0\x14"].concat()
    };
    [
        &head[..],
        question,
        &hosts.iter().flat_map(record).collect::<Vec<u8>>(),
    ]
    .concat()
}

fn registered(id: u64, value: &str) -> Vec<u8> {
    KeyValue {
        key: Registry::new("t", MemberId(id)).own_key.into(),
        value: value.to_owned().into(),
        create_revision: id as i64,
        ..KeyValue::default()
    }
    .encode_to_vec()
}

fn corpus() -> Vec<Case> {
    vec![
        vec![answer(b"a"), registered(1, "m1=http://a.x:1")],
        vec![
            answer(b"abc"),
            registered(1, "m1=http://a.x:1,m1=http://a.x:2"),
            registered(2, "m2=http://b.x:1"),
        ],
    ]
}

/// The cluster that SRV records describe.
fn by_records(answer: &[u8]) -> Option<InitialCluster> {
    let located = |url| Located {
        url,
        addresses: Vec::new(),
    };
    let targets = read_targets(answer).ok()?;
    assert!(targets.len() <= MEMBERS_MAX);
    let urls: Result<Vec<_>, _> = targets
        .iter()
        .map(|target| target.url(Scheme::Http))
        .collect();
    let found: Vec<Located> = urls.ok()?.into_iter().map(located).collect();
    members_at(OWN_NAME, &[located(OWN_URL.parse().unwrap())], &found).ok()
}

/// The cluster that is registered.
fn by_service(keys: &[Vec<u8>]) -> Option<InitialCluster> {
    let keys: Result<Vec<_>, _> = keys.iter().map(|key| KeyValue::decode(&**key)).collect();
    let keys = keys.ok()?;
    let size = keys.len();
    let cluster = Registry::new("t", MemberId(1)).cluster(size, keys).ok()??;
    assert_eq!(cluster.members().count(), size);
    Some(cluster)
}

fn run(case: &[Vec<u8>]) -> Outcome {
    let Some((answer, keys)) = case.split_first() else {
        return Outcome::Refused;
    };
    let by_records = by_records(answer);
    assert!(
        by_records
            .as_ref()
            .is_none_or(|all| all.member(OWN_NAME).is_some())
    );
    match (by_records, by_service(keys)) {
        (Some(_), Some(_)) => Outcome::Accepted,
        _ => Outcome::Refused,
    }
}
