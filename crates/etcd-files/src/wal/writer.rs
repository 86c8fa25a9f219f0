//! Writes the WAL and the snap file of an etcd member that has just taken a snapshot.
//!
//! The WAL is one file: the checksum seed, the ids, the snapshot's position, the later entries and the hard state.
//! etcd 3.5 and 3.6 also need the snap file, from which they read the membership.

use std::io::{self, Write};

use bytes::Bytes;
use prost::Message;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_proto::raftpb::{Entry, Snapshot, SnapshotMetadata};

use super::{CRC, ENTRY, HARD_STATE, HardState, IDS, Ids, Record, SNAPSHOT, SnapFile};

/// The size that etcd preallocates for a WAL file.
pub const SEGMENT_BYTES: u64 = 64_000_000;

/// The name and the content of a snapshot's file in `member/snap`.
pub fn snap_file(snapshot: &Snapshot) -> (String, Vec<u8>) {
    let SnapshotMetadata { index, term, .. } = snapshot.metadata.clone().unwrap_or_default();
    let data = Bytes::from(snapshot.encode_to_vec());
    let crc = crc32c::crc32c(&data);
    let name = format!("{term:016x}-{index:016x}.snap");
    (name, SnapFile { crc, data }.encode_to_vec())
}

/// A WAL file that is being written.
pub struct WalWriter<W> {
    file: W,
    crc: u32,
}

impl<W: Write> WalWriter<W> {
    /// The name of the file that begins with a snapshot at `index`.
    pub fn name(index: u64) -> String {
        format!("{:016x}-{index:016x}.wal", 0)
    }

    /// Writes the records that precede the entries.
    pub fn begin(
        file: W,
        ClusterId(cluster): ClusterId,
        MemberId(member): MemberId,
        snapshot: &Snapshot,
    ) -> io::Result<Self> {
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let position = super::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf: metadata.conf_state,
        };
        let mut writer = Self { file, crc: 0 };
        writer.write(CRC, Vec::new())?;
        writer.write(IDS, Ids { member, cluster }.encode_to_vec())?;
        writer.write(SNAPSHOT, position.encode_to_vec())?;
        Ok(writer)
    }

    /// Appends the next entry.
    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        self.write(ENTRY, entry.encode_to_vec())
    }

    /// Writes the hard state. etcd ignores a snapshot beyond `commit`.
    pub fn finish(mut self, term: u64, vote: u64, commit: u64) -> io::Result<()> {
        self.write(HARD_STATE, HardState { term, vote, commit }.encode_to_vec())?;
        self.file.flush()
    }

    fn write(&mut self, kind: i64, data: Vec<u8>) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let (crc, data) = (self.crc, Bytes::from(data));
        let record = Record { kind, crc, data }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let mut word = (record.len() as u64).to_le_bytes();
        if padding > 0 {
            word[7] = 0x80 | padding as u8;
        }
        self.file.write_all(&word)?;
        self.file.write_all(&record)?;
        self.file.write_all(&[0; 8][..padding])
    }
}
