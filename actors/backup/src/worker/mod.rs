//! Performs jobs on the member and the store. It decides nothing about timing.

mod append;
mod evidence;
mod proof;
mod survey;
mod upkeep;

use crate::core::{Sample, Surroundings};
use crate::job::{Job, Outcome, Task, Uploaded, Verdict};
use crate::lineage::Lineage;
use rusd_backup_archive::segment::{self, Entry, Segment, last_anchor};
use rusd_backup_archive::{
    Anchor, ArchiveError, Claim, Guard, Kind, Lister, LogObject, Note, Objects, Provenance,
    Recipients, Remark, Result, Tip, base,
};
use rusd_messages::MemoryBudget;
use std::path::PathBuf;
use std::sync::Arc;

/// The entries of one segment.
const SEGMENT_ENTRIES_MAX: u64 = 1 << 16;

/// The member that is backed up. Only `sample`, `surroundings` and `hold` are called on the actor's thread, and must
/// not block.
pub trait Member {
    /// Its present state.
    fn sample(&self) -> Sample;

    /// Has its log retain the entries after an index.
    fn hold(&self, index: u64);

    /// The applied entries after `after` and through `through`: at least one, and about `bytes_max` at most. None if
    /// the log no longer has the first.
    fn entries(&self, after: u64, through: u64, bytes_max: u64) -> Result<Option<Vec<Entry>>>;

    /// The cluster's commit index, confirmed by a quorum.
    fn commit_index(&self) -> Option<u64>;

    /// Adds the member's settings and hashes to a segment.
    fn describe(&self, segment: &mut Segment);

    /// Pins its state.
    fn pin(&self) -> Result<base::Source>;

    /// A monotonic clock.
    fn now_ms(&self) -> u64;

    /// Blocks until the member may use its archive. A member whose cluster has a successor may never use it.
    fn await_clearance(&self) {}

    /// What it knows besides its sample.
    fn surroundings(&self) -> Surroundings {
        Surroundings::default()
    }

    /// Stores its lineage with its data, if that has changed.
    fn remember(&self, _lineage: Lineage) {}

    /// What it has stored about its timelines.
    fn provenance(&self) -> Provenance {
        Provenance::default()
    }

    /// Changes that, and stores it with its data.
    fn amend(&self, _change: &dyn Fn(&mut Provenance)) {}

    /// Whether it has stored a [`FormerLog`](crate::FormerLog) with this anchor, and no lineage since then.
    fn had_anchor(&self, _anchor: Anchor) -> bool {
        false
    }

    /// Whether another member says that it has had the archive with this [`Provenance::archive_id`].
    /// None if too few have responded.
    fn peer_had_archive(&self, _archive: u32) -> Option<bool> {
        Some(false)
    }

    /// A directory for temporary files, and a guard that fails when the member needs that disk's space.
    fn scratch(&self) -> Option<(PathBuf, Guard)> {
        None
    }

    /// A guard that fails once a state that is pinned now delays a compaction.
    fn pin_guard(&self) -> Guard {
        Arc::new(|| Ok(()))
    }

    /// A guard that fails when the member needs the memory that a replay takes.
    fn memory_guard(&self) -> Guard {
        Arc::new(|| Ok(()))
    }

    /// Fails if the member needs the disk space that so many more bytes of the archive would take.
    fn check_archive_space(&self, _bytes: u64) -> Result<()> {
        Ok(())
    }

    /// The IDs of the cluster's members.
    fn member_ids(&self) -> Vec<u64> {
        Vec::new()
    }

    /// The files with private keys, besides the one that the actor was started with.
    fn more_identities(&self) -> &[PathBuf] {
        &[]
    }

    /// Blocks the calling thread for a time.
    fn pause(&self, _ms: u64) {}
}

/// Everything that a job needs.
pub struct Worker<'a> {
    /// The member's ID.
    pub id: u64,
    /// The member.
    pub member: &'a dyn Member,
    /// The store.
    pub objects: &'a dyn Objects,
    /// The keys to encrypt to.
    pub recipients: &'a Recipients,
    /// Whether the member is stopping, which aborts maintenance.
    pub is_canceled: &'a dyn Fn() -> bool,
}

impl Worker<'_> {
    /// Performs a job.
    pub fn perform(&self, job: &Job) -> Outcome {
        let mut lister = Lister::new(self.objects);
        match job.task {
            Task::Survey { since, is_full } => {
                let asked_ms = job.asks_commit.then(|| self.member.now_ms());
                Outcome::Surveyed {
                    commit: asked_ms.and_then(|it| Some((it, self.member.commit_index()?))),
                    survey: self
                        .survey(&mut lister, (since, is_full), job)
                        .map(Box::new),
                    pages: lister.pages(),
                }
            }
            Task::Claim(claim) => Outcome::Claimed(self.claim(claim, job)),
            Task::Upload {
                claim,
                from,
                ref marks,
            } => Outcome::Uploaded(self.if_in_place(job, || self.upload(&claim, from, marks, job))),
            Task::Idle {
                timeline,
                tip,
                is_heartbeat,
            } => {
                let time_ms = is_heartbeat.then(|| self.time_ms(job));
                Outcome::Uploaded(self.if_in_place(job, || self.idle(timeline, tip, time_ms, job)))
            }
            Task::List => {
                let mut sweep = job.sweep.clone();
                Outcome::Listed {
                    listing: self.list(&mut lister, &mut sweep, job).map(Box::new),
                    sweep,
                    pages: lister.pages(),
                }
            }
            Task::Maintain {
                claim,
                base_from_ms,
                ref plan,
            } => Outcome::Maintained(self.maintain((&claim, base_from_ms, plan), job)),
        }
    }

    /// Writes the note for a new object, if one is due. After a failure it stays due for the next object.
    fn note_reach(&self, object: LogObject, job: &Job) -> Uploaded {
        let (timeline, index) = (object.timeline, object.last());
        let note = Note {
            timeline,
            time_ms: object.tip.point.time_ms,
            remark: Remark::Reach { index },
        };
        let is_due = job
            .notes_after
            .is_some_and(|after| (timeline, index) > after);
        let is_noted = is_due && note.write(self.objects).is_ok();
        Uploaded::Object { object, is_noted }
    }

    /// The present time. It does not follow a step of the wall clock.
    fn time_ms(&self, job: &Job) -> u64 {
        job.belief.time_ms(self.member.now_ms())
    }

    /// Whether the archive still has this claim. Otherwise it may be another archive, which must not be changed.
    fn has_claim(&self, claim: &Claim) -> Result<bool> {
        match Claim::read(self.objects, claim.timeline) {
            Err(error) if error.kind == Kind::Missing => Ok(false),
            found => Ok(found? == *claim),
        }
    }

    /// Uploads, unless a mount has replaced the archive since the last survey.
    fn if_in_place(
        &self,
        job: &Job,
        upload: impl FnOnce() -> Result<Uploaded>,
    ) -> Result<Uploaded> {
        match job.claim.filter(|_| self.objects.is_directory()) {
            Some(claim) if !self.has_claim(&claim)? => Ok(Uploaded::Gone),
            _ => upload(),
        }
    }

    /// The size of a segment before compression. A larger entry is a segment by itself.
    fn segment_bytes_max(&self) -> u64 {
        let memory = self.member.surroundings().memory;
        MemoryBudget::of(memory).background.segment as u64
    }

    fn check_running(&self) -> Result<()> {
        match (self.is_canceled)() {
            true => Err(ArchiveError::local("the member is stopping")),
            false => Ok(()),
        }
    }

    /// The last anchor among the entries after `after` and through `through`. The outer None: they are truncated.
    fn anchor_in(&self, mut after: u64, through: u64) -> Result<Option<Option<Anchor>>> {
        let mut anchor = None;
        while after < through {
            let end = through.min(after + SEGMENT_ENTRIES_MAX);
            let Some(entries) = self.member.entries(after, end, self.segment_bytes_max())? else {
                return Ok(None);
            };
            anchor = last_anchor(after, &entries).or(anchor);
            after += entries.len().max(1) as u64;
        }
        Ok(Some(anchor))
    }

    fn compare(&self, tip: Tip, applied: u64, asks_leader: bool) -> Verdict {
        if tip.point.index > applied {
            // The tip was listed before the leader is asked. If it is of this log, the leader has committed it.
            let committed = asks_leader.then(|| self.member.commit_index()).flatten();
            return match committed.is_some_and(|it| it < tip.point.index) {
                true => Verdict::Differs,
                false => Verdict::Behind,
            };
        }
        let Some(after) = tip.anchor.index.checked_sub(1) else {
            return Verdict::Gone;
        };
        match self.anchor_in(after, tip.point.index) {
            Ok(Some(anchor)) if anchor == Some(tip.anchor) => Verdict::Same,
            Ok(Some(_)) => Verdict::Differs,
            Ok(None) | Err(_) => Verdict::Gone,
        }
    }

    /// With a time, it records that nothing has changed until then.
    fn idle(
        &self,
        timeline: u32,
        mut tip: Tip,
        time_ms: Option<u64>,
        job: &Job,
    ) -> Result<Uploaded> {
        if let Some(time_ms) = time_ms {
            if self.member.commit_index() != Some(tip.point.index) {
                return Ok(Uploaded::Unconfirmed);
            }
            tip.point.time_ms = time_ms.max(tip.point.time_ms + 1);
        }
        segment::write_idle(self.objects, timeline, tip, self.id).map(|it| self.note_reach(it, job))
    }
}
