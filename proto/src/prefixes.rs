//! Decides from the wire form whether a proposal names only keys under some prefixes.

use crate::request::{Field, Fields, HEADER};
use crate::txn_parts::DEPTH_MAX;

/// The fields `key` and `range_end` of a `RangeRequest` or a `DeleteRangeRequest`.
const RANGE: (u32, Option<u32>) = (1, Some(2));
const PUT: (u32, Option<u32>) = (1, None);
const COMPARE: (u32, Option<u32>) = (3, Some(64));

/// Whether an encoded proposal is a put or a transaction, and each of its keys and ranges is under one of `prefixes`.
/// Anything that is unknown or damaged is not.
pub fn cover(prefixes: &[String], proposal: &[u8]) -> bool {
    let mut has_request = false;
    let is_covered = all(proposal, |field| {
        has_request |= field.number != HEADER;
        match field.number {
            HEADER => true,
            4 => cover_range(prefixes, field.value, PUT),
            6 => cover_txn(prefixes, field.value, 0),
            _ => false,
        }
    });
    is_covered && has_request
}

fn cover_txn(prefixes: &[String], txn: &[u8], depth: usize) -> bool {
    let cover_operation = |request: Field<'_>| match request.number {
        1 | 3 => cover_range(prefixes, request.value, RANGE),
        2 => cover_range(prefixes, request.value, PUT),
        4 => depth < DEPTH_MAX && cover_txn(prefixes, request.value, depth + 2),
        _ => false,
    };
    all(txn, |part| match part.number {
        1 => cover_range(prefixes, part.value, COMPARE),
        2 | 3 => all(part.value, cover_operation),
        _ => false,
    })
}

fn cover_range(prefixes: &[String], request: &[u8], numbers: (u32, Option<u32>)) -> bool {
    let (mut key, mut end) = (None, None);
    let is_readable = all(request, |field| match field.number {
        number if number == numbers.0 => key.replace(field.value).is_none(),
        number if Some(number) == numbers.1 => end.replace(field.value).is_none(),
        _ => true,
    });
    let (key, end) = (key.unwrap_or_default(), end.unwrap_or_default());
    let holds = |prefix: &String| {
        let prefix = prefix.as_bytes();
        key.starts_with(prefix) && (end.is_empty() || ends_within(prefix, end))
    };
    is_readable && prefixes.iter().any(holds)
}

fn ends_within(prefix: &[u8], end: &[u8]) -> bool {
    let Some((last, head)) = prefix.split_last() else {
        return true;
    };
    // UTF-8 has no byte 0xff, so the last one has a successor.
    let is_prefix_end = end.split_last() == Some((&last.wrapping_add(1), head));
    is_prefix_end || (end.starts_with(prefix) && end != [0])
}

/// Whether all fields can be read, and pass `check`.
fn all<'a>(message: &'a [u8], mut check: impl FnMut(Field<'a>) -> bool) -> bool {
    let mut fields = Fields(message);
    while !fields.0.is_empty() {
        if !fields.next().is_some_and(&mut check) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::cover;
    use crate::etcdserverpb::request_op::Request;
    use crate::etcdserverpb::{
        Compare, DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp,
        TxnRequest,
    };
    use crate::ids::RequestId;
    use crate::request::encode;
    use bytes::Bytes;

    fn is_covered(proposal: &[u8]) -> bool {
        cover(&["/pods/".into(), "/nodes/".into()], proposal)
    }

    fn put(key: &'static str) -> PutRequest {
        PutRequest {
            key: key.into(),
            value: "/secrets/".into(),
            ..PutRequest::default()
        }
    }

    fn proposal(set: impl FnOnce(&mut InternalRaftRequest)) -> Bytes {
        let mut request = InternalRaftRequest::default();
        set(&mut request);
        encode(RequestId(7), request)
    }

    fn operations(request: Request) -> Vec<RequestOp> {
        let request = Some(request);
        vec![RequestOp { request }]
    }

    /// Transactions that put a pod, and name the range in each possible place.
    fn transactions(key: &'static str, end: &'static str) -> Vec<Bytes> {
        let compare = Compare {
            key: key.into(),
            range_end: end.into(),
            ..Compare::default()
        };
        let range = RangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..RangeRequest::default()
        };
        let delete = DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: true,
        };
        let txn = |compare, failure| TxnRequest {
            compare,
            success: operations(Request::RequestPut(put("/pods/a"))),
            failure,
        };
        let nested = txn(vec![], operations(Request::RequestDeleteRange(delete)));
        let transactions = [
            txn(vec![compare], vec![]),
            txn(vec![], operations(Request::RequestRange(range))),
            txn(vec![], operations(Request::RequestTxn(nested))),
        ];
        Vec::from(transactions.map(|txn| proposal(|it| it.txn = Some(txn))))
    }

    #[test]
    fn one_key_or_range_outside_the_prefixes_excludes_a_transaction() {
        for (key, end, expected) in [
            ("/nodes/a", "", true),
            ("/pods/", "/pods0", true),
            ("/pods/a", "/pods/b", true),
            ("/pods", "", false),
            ("/secrets/a", "", false),
            ("", "", false),
            ("/pods/", "\0", false),
            ("/pods/", "/pods00", false),
            ("/nodes/", "/pods0", false),
        ] {
            for txn in transactions(key, end) {
                assert_eq!(is_covered(&txn), expected, "{txn:?}");
                assert!(cover(&[String::new()], &txn), "{txn:?}");
                assert!(!cover(&[], &txn), "{txn:?}");
            }
        }
    }

    #[test]
    fn only_whole_puts_and_transactions_are_covered() {
        let pod = proposal(|it| it.put = Some(put("/pods/a")));
        assert!(is_covered(&pod));
        assert!(!is_covered(&pod[..pod.len() - 1]));
        assert!(!is_covered(&proposal(|it| it.put = Some(put("/a")))));
        let user = proposal(|it| it.auth_user_add = Some(Default::default()));
        let both = [&pod[..], &user[..]].concat().into();
        for other in [user, both, proposal(|_| {}), Bytes::new()] {
            assert!(!cover(&[String::new()], &other), "{other:?}");
        }
    }
}
