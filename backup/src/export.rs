//! An image of a pinned state, as a stream.
//!
//! The state is read twice, so that it takes neither memory nor a file: the first pass throws its pages away and learns
//! what the beginning of the image has to say of them.

use bytes::Bytes;
use rusd_bbolt::{Head, Writer};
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
    /// Known after the first pass.
    head: Option<Head>,
    hash_kv: Option<u32>,
    /// None after the last piece, and after an error.
    pass: Option<Pass>,
}

struct Pass {
    writer: Writer,
    cursor: Cursor,
}

impl Pass {
    fn new() -> Self {
        let (key, _) = Tree::KvRev.range();
        Self {
            writer: Writer::default(),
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
            pass: Some(Pass::new()),
        })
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

    /// The HashKV of the state. It is known when [`total_bytes`](Self::total_bytes) is.
    pub fn hash_kv(&self) -> Option<u32> {
        self.hash_kv
    }

    fn step(&mut self, Pass { mut writer, cursor }: Pass) -> Result<Bytes, BackupError> {
        let page = self.snapshot.page(&cursor, STEP_BYTES)?;
        for (key, value) in &page.records {
            let read = RecordRevision::from_engine_key(key);
            let (revision, tombstone) =
                read.ok_or_else(|| BackupError::record(schema::KEY, key))?;
            let (key, length) = revision.wire_key(tombstone);
            writer.put(&key[..length], value)?;
        }
        if page.is_last {
            self.hash_kv = page.next.hash;
            return self.end_pass(writer);
        }
        let (pages, cursor) = (writer.take(), page.next);
        self.pass = Some(Pass { writer, cursor });
        Ok(self.head.map_or_else(Bytes::new, |_| pages.into()))
    }

    fn end_pass(&mut self, mut writer: Writer) -> Result<Bytes, BackupError> {
        writer.end_bucket(schema::KEY.as_bytes())?;
        let mut buckets = schema::small_buckets(&self.snapshot, &self.roster);
        buckets.retain(|name, _| self.has_policies || *name != schema::RUSD);
        for (name, records) in buckets {
            for (key, value) in records {
                writer.put(&key, &value)?;
            }
            writer.end_bucket(name.as_bytes())?;
        }
        let (head, pages) = writer.finish()?;
        match self.head.replace(head) {
            None => {
                self.pass = Some(Pass::new());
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
        let pass = self.pass.take()?;
        Some(self.step(pass))
    }
}
