//! Input that rusd accepts and etcd cannot apply (PP-55). It must not reach the log of an etcd member.

use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_storage::KeyRange;

/// Whether Go certainly parses a peer URL.
pub fn is_plain(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else {
        return false;
    };
    let is_word = |text: &str| {
        text.bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-._/".contains(&b))
    };
    let host = match rest.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => rest,
    };
    is_word(host) || rest.parse::<core::net::SocketAddrV6>().is_ok() && !rest.contains('%')
}

/// Rejects a write transaction that crashes etcd, or that etcd may apply differently.
pub fn check_txn(txn: &pb::TxnRequest, with_auth: bool) -> Result<(), &'static str> {
    check_level(txn, &mut Vec::new(), with_auth)
}

/// `deleted` is what the operations before may have deleted; those of this transaction are added.
fn check_level(
    txn: &pb::TxnRequest,
    deleted: &mut Vec<KeyRange>,
    with_auth: bool,
) -> Result<(), &'static str> {
    // Whether etcd permits one depends on the shape of a tree in its memory.
    let check_range =
        |key: &[u8], end: &[u8]| match with_auth && !matches!(end, b"" | b"\0") && end <= key {
            true => Err("a write transaction has range_end <= key while auth is enabled"),
            false => Ok(()),
        };
    for compare in &txn.compare {
        check_range(&compare.key, &compare.range_end)?;
    }
    let (before, mut by_either) = (deleted.len(), Vec::new());
    for branch in [&txn.success, &txn.failure] {
        for operation in branch
            .iter()
            .filter_map(|operation| operation.request.as_ref())
        {
            match operation {
                Request::RequestRange(range) => check_range(&range.key, &range.range_end)?,
                Request::RequestDeleteRange(delete) => {
                    check_range(&delete.key, &delete.range_end)?;
                    deleted.push(KeyRange::from_wire(
                        delete.key.clone(),
                        delete.range_end.clone(),
                    ));
                }
                Request::RequestPut(put) => {
                    if (put.ignore_value || put.ignore_lease)
                        && deleted.iter().any(|range| range.contains(&put.key))
                    {
                        return Err(
                            "a transaction deletes a key, then puts it with ignore_value or ignore_lease",
                        );
                    }
                }
                Request::RequestTxn(nested) => check_level(nested, deleted, with_auth)?,
            }
        }
        by_either.extend(deleted.drain(before..));
    }
    deleted.extend(by_either);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pp_49_only_urls_that_go_reads_are_plain() {
        for url in [
            "http://m-1.example:2380",
            "https://[::1]:2380",
            "unix://m1:21001",
            "unixs:///run/peer.sock",
        ] {
            assert!(is_plain(url), "{url}");
        }
        for url in [
            "unix://a:b",
            "unix:///%zz",
            "unix:a",
            "http://a b:1",
            "http://[fe80::1%1]:1",
        ] {
            assert!(!is_plain(url), "{url}");
        }
    }
}
