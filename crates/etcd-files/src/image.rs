//! An image that is read, into an engine.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::{io, mem, panic, thread};

use bytes::{Bytes, BytesMut};
use rusd_bbolt::{Bucket, Reader, Source};
use rusd_proto::ids::Revision;
use rusd_state::{StateMachine, policy};
use rusd_storage::engine::{Engine, EngineError, Tree};
use rusd_storage::mvcc::IndexRoom;
use rusd_storage::{MvccOptions, MvccStore, RecordRevision};

use crate::schema::{self, SmallTrees};
use crate::{BackupError, Progress, STEP_BYTES};

/// How far reading may be ahead of the engine.
const STEPS_AHEAD: usize = 8;

/// A backend of etcd 3.4 to 3.7, with or without a checksum behind it.
pub struct Image<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) buckets: Vec<Bucket>,
}

impl<'a> Image<'a> {
    /// Reads which buckets it has.
    pub fn open(source: &'a dyn Source) -> Result<Self, BackupError> {
        let reader = Reader::open(source)?;
        let buckets = reader.buckets()?;
        Ok(Self { reader, buckets })
    }

    /// Ignores the quotas and limits. An image from an etcd member has them only if its cluster was restored from a
    /// snapshot of rusd, and they are not in force there.
    #[must_use]
    pub fn without_policies(mut self) -> Self {
        self.buckets.retain(|it| it.name != schema::RUSD.as_bytes());
        self
    }

    pub(crate) fn bucket(&self, name: &'static str) -> Result<&Bucket, BackupError> {
        let found = self
            .buckets
            .iter()
            .find(|bucket| bucket.name == name.as_bytes());
        found.ok_or(BackupError::MissingBucket(name))
    }

    /// Empty before 3.6.
    pub(crate) fn storage_version(&self) -> Result<String, BackupError> {
        let mut version = String::new();
        self.reader.scan(self.bucket(schema::META)?, |key, value| {
            if key == schema::STORAGE_VERSION {
                version = String::from_utf8_lossy(value).into_owned();
            }
            Ok::<_, BackupError>(())
        })?;
        Ok(version)
    }

    /// Fills an empty engine with the state, members and place in the log included, and reads it back as a start would.
    /// It is not durable yet.
    pub fn load(
        &self,
        engine: Arc<dyn Engine>,
        options: MvccOptions,
        progress: Progress<'_>,
    ) -> Result<StateMachine, BackupError> {
        self.load_within(engine, options, progress, &|_| true)
    }

    /// As [`load`](Self::load), with [`MvccStore::open_within`].
    pub fn load_within(
        &self,
        engine: Arc<dyn Engine>,
        options: MvccOptions,
        progress: Progress<'_>,
        has_room: IndexRoom<'_>,
    ) -> Result<StateMachine, BackupError> {
        let SmallTrees {
            mut standing,
            roster,
            mut rest,
            policies,
            conf: _,
        } = self.small_trees()?;
        let mut newest = Revision(1);
        let load = |records: &mut Loaded<'_>| engine.bulk_load(records);
        let _all = self.load_keys(&[], load, progress, &mut |revision, _, _| {
            newest = newest.max(revision.main);
            Ok(true)
        })?;
        // A compaction may have removed the newest record, if that was a tombstone.
        standing.revision = newest.max(standing.compacted.unwrap_or_default());
        standing.write(&mut rest);
        roster.write(&mut rest);
        if let Some(record) = policies {
            rest.put(Tree::Auth.key(policy::RECORD), record);
        }
        engine.write(&rest)?;
        Ok(StateMachine::open(MvccStore::open_within(
            engine, options, has_room,
        )?)?)
    }

    /// The voters and learners of the Raft configuration that the backend records, if it records one.
    pub fn configuration(&self) -> Result<Option<rusd_proto::raftpb::ConfState>, BackupError> {
        Ok(self.small_trees()?.conf)
    }

    pub(crate) fn small_trees(&self) -> Result<SmallTrees, BackupError> {
        let version = self.storage_version()?;
        if !matches!(&*version, "" | "3.5.0") && !schema::STORAGE_VERSIONS.contains(&&*version) {
            return Err(BackupError::Version(version));
        }
        let mut trees = SmallTrees::default();
        for bucket in &self.buckets {
            let name = String::from_utf8_lossy(&bucket.name);
            if name != schema::KEY {
                self.reader.scan(bucket, |key, value| {
                    let taken = trees.take(&name, key, value);
                    taken.ok_or_else(|| BackupError::record(&name, key))
                })?;
            }
        }
        Ok(trees)
    }

    /// Gives `load` the records after a key of the backend, as long as `admit` says yes. Returns whether that was all.
    /// An engine is fastest when it gets all records in one call, so `load` has a thread.
    pub(crate) fn load_keys(
        &self,
        after: &[u8],
        load: impl FnOnce(&mut Loaded<'_>) -> Result<(), EngineError> + Send,
        progress: Progress<'_>,
        admit: &mut Admit<'_>,
    ) -> Result<bool, BackupError> {
        let (steps, queue) = sync_channel::<Vec<_>>(STEPS_AHEAD);
        thread::scope(|scope| {
            let load = || load(&mut queue.into_iter().flatten());
            let loader = thread::Builder::new().name("image-load".to_owned());
            let loader = loader.spawn_scoped(scope, load)?;
            let is_all = self.read_keys(after, steps, progress, admit);
            loader
                .join()
                .unwrap_or_else(|bug| panic::resume_unwind(bug))?;
            is_all
        })
    }

    fn read_keys(
        &self,
        after: &[u8],
        steps: SyncSender<Vec<(Bytes, Bytes)>>,
        progress: Progress<'_>,
        admit: &mut Admit<'_>,
    ) -> Result<bool, BackupError> {
        let send = |step| {
            steps
                .send(step)
                .map_err(|_| io::Error::other("the storage engine stopped accepting writes"))
        };
        let (mut step, mut buffer) = (Vec::new(), BytesMut::new());
        let bucket = self.bucket(schema::KEY)?;
        let scanned = self.reader.scan_after(bucket, after, |key, value| {
            let read = RecordRevision::from_wire_key(key);
            let (revision, tombstone) =
                read.ok_or_else(|| BackupError::record(schema::KEY, key))?;
            let (key, length) = revision.engine_key(tombstone);
            if !admit(revision, &key[..length], value)? {
                return Err(Halt(None));
            }
            if buffer.capacity() < length + value.len() {
                send(mem::take(&mut step))?;
                buffer = BytesMut::with_capacity(STEP_BYTES.max(length + value.len()));
                progress(buffer.capacity() as u64);
            }
            buffer.extend_from_slice(&key[..length]);
            buffer.extend_from_slice(value);
            step.push((buffer.split_to(length).freeze(), buffer.split().freeze()));
            Ok(())
        });
        if let Err(Halt(Some(error))) = scanned {
            return Err(error);
        }
        send(step)?;
        Ok(scanned.is_ok())
    }
}

/// Records as an engine has them, ascending.
pub(crate) type Loaded<'a> = dyn Iterator<Item = (Bytes, Bytes)> + 'a;
/// Sees the revision, the engine's key and the value of a record, and says whether it is to be loaded.
type Admit<'a> = dyn FnMut(RecordRevision, &[u8], &[u8]) -> Result<bool, BackupError> + 'a;

/// Ends a scan, with or without an error.
struct Halt(Option<BackupError>);

impl<E: Into<BackupError>> From<E> for Halt {
    fn from(error: E) -> Self {
        Self(Some(error.into()))
    }
}
