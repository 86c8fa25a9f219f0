//! The thread that verifies the checkpoint in the background.
//!
//! It reads all files of the checkpoint soon after the start and then daily, at the pace of the engine's scrub. In
//! between it has the writer compare their sizes and dates, which finds a removed or overwritten file within seconds.
//! The writer answers damage with a new checkpoint, which copies only the records of the damaged parts.
#![allow(clippy::disallowed_methods)]

use super::scrub::{PAGE_BYTES, PAGE_PAUSE, PASS_PAUSE, Scrubber, Stopped, pause};
use super::{DiskReports, Job};
use rusd_storage::engine::{EngineDir, EngineError};
use rusd_storage::mvcc::stored_position;
use rusd_storage::{LogPosition, StorageError, StorageResult};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the writer looks at the files.
const LOOK_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn spawn(engines: Arc<EngineDir>, writer: DiskReports) -> io::Result<Scrubber> {
    Scrubber::start("checkpoint-scrub", move |stopped| {
        let (mut verified, mut has_news) = (None::<Instant>, false);
        while pause(stopped, LOOK_PAUSE) {
            if engines.checkpoint().is_none() || rusd_held_files::check(engines.base()).is_err() {
                continue;
            }
            if verified.is_none_or(|at| at.elapsed() >= PASS_PAUSE) {
                has_news = is_damaged(&engines, stopped, &writer);
                verified = Some(Instant::now());
            }
            match has_news {
                true => has_news = !writer.offer(Job::CheckpointDamaged),
                false => _ = writer.offer(Job::LookAtCheckpoint),
            }
        }
    })
}

/// One pass. A checkpoint that is replaced meanwhile does not count: the writer verifies the parts that it reuses.
fn is_damaged(engines: &EngineDir, stopped: &Stopped, writer: &DiskReports) -> bool {
    let Some(checkpoint) = engines.checkpoint() else {
        return false;
    };
    let (mut unpaced_bytes, mut looked) = (0, Instant::now());
    let mut pace = |bytes| {
        if looked.elapsed() >= LOOK_PAUSE && writer.offer(Job::LookAtCheckpoint) {
            looked = Instant::now();
        }
        unpaced_bytes += bytes;
        let pages = u32::try_from(unpaced_bytes / PAGE_BYTES).unwrap_or(u32::MAX);
        unpaced_bytes %= PAGE_BYTES;
        pause(stopped, PAGE_PAUSE * pages)
    };
    let (name, index, term) = (checkpoint.name(), checkpoint.index, checkpoint.term);
    let mut verify = || -> StorageResult<LogPosition> {
        let outline = checkpoint.verify(engines.base(), &mut pace)?;
        Ok(stored_position(&**outline.engine())?.0)
    };
    let is_current = || engines.checkpoint().as_ref() == Some(&checkpoint);
    let damage = match verify() {
        Ok(found) if found.index == index && found.term == term => {
            tracing::info!(checkpoint = name, "verified the checkpoint");
            return false;
        }
        Ok(found) => format!("it ends at entry {} of term {}", found.index, found.term),
        Err(StorageError::Engine(EngineError::Closed { .. })) => return false,
        Err(error) if !error.is_damage() && is_current() => {
            tracing::warn!(checkpoint = name, %error, "cannot read the checkpoint; writing a new one. Check the disk");
            return true;
        }
        Err(error) => error.to_string(),
    };
    let is_current = is_current();
    if is_current {
        tracing::warn!(
            checkpoint = name,
            index,
            damage,
            "the checkpoint is damaged; writing a new one"
        );
    }
    is_current
}
