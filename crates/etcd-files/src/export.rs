//! An image of a pinned state, as a stream.
//!
//! It takes neither memory nor a file, but the beginning of the image has to say where the last page is. By default the
//! state is read twice, and the first pass only learns that. [In one pass](Export::in_one_pass), pages are reserved by
//! the state's size instead.

use bytes::Bytes;
use rusd_bbolt::{AppendedSize, Head, Writer};
use rusd_proto::raftpb;
use rusd_state::members::Roster;
use rusd_storage::RecordRevision;
use rusd_storage::engine::Tree;
use rusd_storage::mvcc::{Cursor, Snapshot};

use crate::{BackupError, STEP_BYTES, schema, v2_store};

/// The pieces of an image. Each is a short step of work; those of the first pass are empty.
pub struct Export {
    snapshot: Snapshot,
    roster: Roster,
    has_policies: bool,
    /// Known before the first byte.
    head: Option<Head>,
    hash_kv: Option<u32>,
    /// None after the last piece, and after an error.
    stage: Option<Stage>,
    is_one_pass: bool,
    rewritten: AppendedSize,
}

enum Stage {
    /// Only in one pass: the small buckets come first.
    Reserving,
    Records(Pass),
    /// Only in one pass: the reserved pages that are left over.
    Padding(Writer),
}

/// The key of a record in an image is this much longer than in an engine, and at most this long.
const KEY_GROWTH_BYTES: u64 = 4;
const KEY_BYTES_MAX: u8 = 18;

struct Pass {
    writer: Writer,
    cursor: Cursor,
}

impl Pass {
    fn new(writer: Writer) -> Self {
        let (key, _) = Tree::KvRev.range();
        Self {
            writer,
            cursor: Cursor { key, hash: None },
        }
    }
}

impl Export {
    /// For etcd of the cluster's version, or later.
    pub fn new(snapshot: Snapshot) -> Result<Self, BackupError> {
        Ok(Self {
            roster: Roster::of(&snapshot)?,
            snapshot,
            has_policies: true,
            head: None,
            hash_kv: None,
            stage: Some(Stage::Records(Pass::new(Writer::default()))),
            is_one_pass: false,
            rewritten: AppendedSize::default(),
        })
    }

    /// Reads the state once. The image then has free pages: up to 3%, and the space of the records that a compaction
    /// under way has yet to remove. Call it before the first piece.
    #[must_use]
    pub fn in_one_pass(mut self) -> Self {
        (self.stage, self.is_one_pass) = (Some(Stage::Reserving), true);
        self
    }

    /// For etcd of this version instead, as `3.5.0`. Quotas and limits are left out.
    pub fn for_version(mut self, version: String) -> Self {
        self.roster.cluster_version = Some(version);
        self.roster.downgrade_target = None;
        self.has_policies = false;
        self
    }

    /// The storage version that the image has; empty before 3.6.
    pub fn storage_version(&self) -> &str {
        schema::storage_version(&self.roster).unwrap_or_default()
    }

    /// What a leader says of the image in the message in front of it (PP-24).
    pub fn description(&self) -> raftpb::Snapshot {
        let applied = self.snapshot.applied();
        raftpb::Snapshot {
            data: v2_store::encode(&self.roster).into(),
            metadata: Some(raftpb::SnapshotMetadata {
                conf_state: Some(schema::conf_state(
                    &self.roster.configuration(&self.snapshot),
                )),
                index: applied.index,
                term: applied.term,
            }),
        }
    }

    /// The size of the image, from its first byte on.
    pub fn total_bytes(&self) -> Option<u64> {
        self.head.map(Head::file_bytes)
    }

    /// The HashKV of the state. It is known after the first pass.
    pub fn hash_kv(&self) -> Option<u32> {
        self.hash_kv
    }

    /// The size that the keys take once etcd has rewritten them, as by a defragmentation. It is known after the first
    /// pass.
    pub fn rewritten_bytes(&self) -> u64 {
        self.rewritten.bytes()
    }

    fn step(&mut self, Pass { mut writer, cursor }: Pass) -> Result<Bytes, BackupError> {
        let (cursor, is_last) = self.snapshot.visit(&cursor, STEP_BYTES, |key, value| {
            let read = RecordRevision::from_engine_key(key);
            let (revision, tombstone) =
                read.ok_or_else(|| BackupError::record(schema::KEY, key))?;
            let (key, length) = revision.wire_key(tombstone);
            writer.put(&key[..length], value)?;
            if self.hash_kv.is_none() {
                self.rewritten.add(length + value.len());
            }
            Ok::<_, BackupError>(())
        })?;
        if is_last {
            self.hash_kv = cursor.hash;
            return self.end_pass(writer);
        }
        let pages = writer.take();
        self.stage = Some(Stage::Records(Pass { writer, cursor }));
        Ok(self.head.map_or_else(Bytes::new, |_| pages.into()))
    }

    fn reserve(&mut self) -> Result<Bytes, BackupError> {
        let (mut writer, sizes) = (Writer::default(), self.snapshot.sizes());
        self.write_small_buckets(&mut writer)?;
        let bytes = sizes.logical_bytes + sizes.records * KEY_GROWTH_BYTES;
        let head = writer.reserve(sizes.records, bytes, KEY_BYTES_MAX);
        (self.head, self.stage) = (Some(head), Some(Stage::Records(Pass::new(writer))));
        Ok(head.encode().into())
    }

    fn write_small_buckets(&self, writer: &mut Writer) -> Result<(), BackupError> {
        let mut buckets = schema::small_buckets(&self.snapshot, &self.roster);
        buckets.retain(|name, _| self.has_policies || *name != schema::RUSD);
        for (name, records) in buckets {
            for (key, value) in records {
                writer.put(&key, &value)?;
            }
            writer.end_bucket(name.as_bytes())?;
        }
        Ok(())
    }

    fn end_pass(&mut self, mut writer: Writer) -> Result<Bytes, BackupError> {
        writer.end_bucket(schema::KEY.as_bytes())?;
        if !self.is_one_pass {
            self.write_small_buckets(&mut writer)?;
        }
        self.finish(writer)
    }

    fn finish(&mut self, mut writer: Writer) -> Result<Bytes, BackupError> {
        if writer.pad(STEP_BYTES) {
            let pages = writer.take();
            self.stage = Some(Stage::Padding(writer));
            return Ok(pages.into());
        }
        let (head, pages) = writer.finish()?;
        match self.head.replace(head) {
            None => {
                self.stage = Some(Stage::Records(Pass::new(Writer::default())));
                Ok(head.encode().into())
            }
            Some(sent) if sent == head => Ok(pages.into()),
            Some(_) => Err(BackupError::Changed),
        }
    }
}

impl Iterator for Export {
    type Item = Result<Bytes, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.stage.take()? {
            Stage::Reserving => self.reserve(),
            Stage::Records(pass) => self.step(pass),
            Stage::Padding(writer) => self.finish(writer),
        })
    }
}
