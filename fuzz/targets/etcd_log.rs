//! A file of etcd's write-ahead log. A part is the kind of a record and its data, which get a frame and a good
//! checksum; of kind 0, it is bytes as they are.

use super::{Case, Outcome, Target};
use prost::Message;
use prost::encoding::{bytes, uint32};
use rusd_etcd_files::BackupError;
use rusd_etcd_files::wal::Tail;
use rusd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use rusd_proto::raftpb::Entry;
use rusd_state::StateMachine;
use rusd_storage::engine::Memory;
use rusd_storage::{MvccOptions, MvccStore};
use std::sync::Arc;

/// See the module.
pub const TARGET: Target = Target {
    name: "etcd_log",
    corpus,
    run,
    cases: 3000,
};

fn corpus() -> Vec<Case> {
    let put = |index, term| {
        let put = Some(PutRequest {
            key: format!("{index} of {term}").into(),
            ..PutRequest::default()
        });
        let data = InternalRaftRequest {
            put,
            ..InternalRaftRequest::default()
        }
        .encode_to_vec()
        .into();
        [
            vec![2],
            Entry {
                index,
                term,
                data,
                ..Entry::default()
            }
            .encode_to_vec(),
        ]
        .concat()
    };
    let (commit_2, torn) = (vec![3, 0x18, 2], vec![0, 16, 0, 0, 0, 0, 0, 0, 0, 8, 2]);
    let log = vec![
        vec![4],
        put(1, 1),
        put(2, 1),
        put(3, 1),
        put(2, 2),
        commit_2.clone(),
        torn,
    ];
    assert_eq!(
        replay(&log).unwrap(),
        2,
        "the second term replaces two entries"
    );
    assert!(
        replay(&[vec![4], put(1, 1), commit_2]).is_err(),
        "a committed entry is missing"
    );
    vec![log]
}

/// Returns how many keys there are then.
fn replay(parts: &[Vec<u8>]) -> Result<u64, BackupError> {
    let (mut file, mut crc) = (Vec::new(), 0);
    for (&kind, data) in parts.iter().filter_map(|part| part.split_first()) {
        if kind == 0 {
            file.extend_from_slice(data);
            continue;
        }
        crc = crc32c::crc32c_append(crc, data);
        let mut record = Vec::new();
        uint32::encode(1, &kind.into(), &mut record);
        uint32::encode(2, &crc, &mut record);
        bytes::encode(3, &data.to_vec(), &mut record);
        let length = record.len() as u64;
        record.resize(record.len().next_multiple_of(8), 0);
        file.extend((length | (0x80 + record.len() as u64 - length) << 56).to_le_bytes());
        file.extend(record);
    }
    let mut machine = StateMachine::open(MvccStore::open(
        Arc::new(Memory::new()),
        MvccOptions::default(),
    )?)?;
    let mut tail = Tail::behind(&machine);
    tail.read("0.wal", &file, true)?;
    tail.replay(&mut machine)?;
    Ok(machine.sizes().keys)
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    replay(parts).map_or(Outcome::Refused, |_| Outcome::Accepted)
}
