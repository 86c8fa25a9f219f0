//! Copies the keys into an engine, in parts that a later process can continue.
//!
//! Each record gets the checks that opening the store would make. The copy therefore need not be read back to know that
//! the backend is sound.

use std::ops::ControlFlow;

use rusd_bbolt::Source;
use rusd_proto::ids::Revision;
use rusd_state::StateMachine;
use rusd_storage::engine::{Direction, Engine, EngineError, Tree, WriteBatch};
use rusd_storage::{RecordRevision, StorageError, check_entry};

use super::{Adoptee, Refusal};
use crate::image::Loaded;
use crate::{BackupError, Image, STEP_BYTES, schema};

/// The size of the batches of all parts but the first.
const BATCH_BYTES: usize = 2 << 20;

impl<S: Source> Adoptee<S> {
    /// The size of all keys and values, history included. This reads the whole backend.
    pub fn measure_keys(&self) -> Result<u64, Refusal> {
        let mut bytes = 0;
        let scanned = Image::open(&self.backend.file).and_then(|image| {
            image.reader.scan(image.bucket(schema::KEY)?, |key, value| {
                bytes += (key.len() + value.len()) as u64;
                Ok(())
            })
        });
        scanned.map_err(|error| self.backend.refuse(error))?;
        Ok(bytes)
    }

    /// Copies the records that the engine does not have yet. `goes_on` is called now and then, and ends
    /// the part by returning false. After the last record it copies `state`, which came from
    /// [`state`](Self::state), and returns true.
    ///
    /// Nothing is persisted. An engine whose first part was not persisted must be discarded after a crash. Later parts
    /// are atomic batches, and any prefix of them can be continued.
    pub fn copy_part(
        &self,
        engine: &dyn Engine,
        state: &StateMachine,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Refusal> {
        let copied = last_record(engine)?;
        let after = copied.map_or_else(Vec::new, |(revision, tombstone)| {
            let (key, length) = revision.wire_key(tombstone);
            key[..length].to_vec()
        });
        let compacted = self.backend.trees.standing.compacted;
        let mut history = History::new(compacted, copied.map(|(revision, _)| revision));
        let (mut bytes, mut written) = (0, Ok(()));
        let load = |records: &mut Loaded<'_>| {
            written = match copied {
                None => engine.bulk_load(records),
                Some(_) => write_batches(engine, records),
            };
            Ok(())
        };
        let read = Image::open(&self.backend.file).and_then(|image| {
            image.load_keys(&after, load, &|_| {}, &mut |revision, key, value| {
                if bytes >= STEP_BYTES {
                    bytes = 0;
                    if !goes_on() {
                        return Ok(false);
                    }
                }
                bytes += key.len() + value.len();
                check_entry(key, value)?;
                history.follow(revision, value)?;
                Ok(true)
            })
        });
        // A failed engine also makes the reading fail.
        written?;
        let is_complete = read.map_err(|error| self.backend.refuse(error))?;
        if is_complete {
            // An earlier process may have come this far with another apply mode.
            let mut stale = WriteBatch::new();
            for op in small_trees(engine)?.ops() {
                stale.delete(op.key().clone());
            }
            engine.write(&stale)?;
            let mut batch = small_trees(&*state.engine())?;
            self.standing(history.last.main).write(&mut batch);
            engine.write(&batch)?;
        }
        Ok(is_complete)
    }
}

fn small_trees(engine: &dyn Engine) -> Result<WriteBatch, EngineError> {
    let mut batch = WriteBatch::new();
    for tree in [Tree::Auth, Tree::Member, Tree::Lease, Tree::Alarm] {
        let (start, end) = tree.range();
        engine.scan(&start, &end, Direction::Forward, &mut |key, value| {
            batch.put(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    Ok(batch)
}

fn last_record(engine: &dyn Engine) -> Result<Option<(RecordRevision, bool)>, EngineError> {
    let ((start, end), mut last) = (Tree::KvRev.range(), None);
    engine.scan(&start, &end, Direction::Backward, &mut |key, _| {
        last = RecordRevision::from_engine_key(key);
        ControlFlow::Break(())
    })?;
    Ok(last)
}

fn write_batches(engine: &dyn Engine, records: &mut Loaded<'_>) -> Result<(), EngineError> {
    let mut batch = WriteBatch::new();
    for (key, value) in records {
        batch.put(key, value);
        if batch.bytes() >= BATCH_BYTES {
            engine.write(&batch)?;
            batch.clear();
        }
    }
    engine.write(&batch)
}

/// Checks that no record is missing above the compacted revision.
struct History {
    compacted: Revision,
    /// The last record above that, or what stands for the one before the first.
    last: RecordRevision,
}

impl History {
    fn new(compacted: Option<Revision>, copied: Option<RecordRevision>) -> Self {
        let compacted = compacted.unwrap_or(Revision(-1));
        let before = RecordRevision {
            main: compacted.max(Revision(1)),
            sub: 0,
        };
        let last = copied.filter(|copied| copied.main > compacted);
        Self {
            compacted,
            last: last.unwrap_or(before),
        }
    }

    fn follow(&mut self, next: RecordRevision, value: &[u8]) -> Result<(), BackupError> {
        if next.main <= self.compacted {
            return Ok(());
        }
        let last = std::mem::replace(&mut self.last, next);
        let of_same = next.main == last.main && next.sub == last.sub.saturating_add(1);
        let of_next = next.main.0 == last.main.0.saturating_add(1) && next.sub == 0;
        let damage = if value.is_empty() && next.sub == 0 {
            // rusd has raised the revision, before a revert or beside this member.
            return Ok(());
        } else if !of_same && !of_next {
            format!("the records between revision {last} and {next} are missing")
        } else if value.is_empty() {
            format!("the record of revision {next} is empty")
        } else {
            return Ok(());
        };
        Err(StorageError::Damaged(damage).into())
    }
}
