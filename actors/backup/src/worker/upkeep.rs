//! Uploads a base snapshot, reads objects back, merges and deletes.

use super::Worker;
use crate::job::{Job, Listing, Maintained};
use rusd_backup_archive::base::{Prepared, Written};
use rusd_backup_archive::plan::Plan;
use rusd_backup_archive::{ArchiveError, Claim, Kind, Lister, Piece, Result, Sweep, segment};
use tracing::info;

impl Worker<'_> {
    pub(super) fn list(
        &self,
        lister: &mut Lister<'_>,
        sweep: &mut Sweep,
        job: &Job,
    ) -> Result<Listing> {
        let mut inventory = lister.outline(&job.ends)?;
        lister.add_newest(&mut inventory, job.claim.map_or(0, |it| it.timeline))?;
        lister.sweep(&mut inventory, sweep)?;
        Ok(Listing {
            inventory,
            members: self.member.member_ids(),
            policy: job.config.policy,
        })
    }

    fn prepare(&self, claim: &Claim, from_ms: u64, job: &Job) -> Result<Prepared> {
        let mut source = self.member.pin()?;
        let time_ms = self.time_ms(job);
        source.time_ms = time_ms.max(from_ms);
        let is_undated = !job.belief.is_certain || from_ms > time_ms + segment::RAISED_MS_MAX;
        source.prepare((claim, self.recipients), is_undated, &|| {
            self.check_running()
        })
    }

    /// The state is pinned only while it is written to the local disk. Without room there, it stays pinned during the
    /// upload, which then ends as soon as a compaction would wait for it.
    ///
    /// None if the timeline cannot get the entries before the base snapshot.
    fn base(&self, claim: &Claim, from_ms: u64, job: &Job) -> Result<Option<Written>> {
        let check = || self.check_running();
        if let Some((dir, guard)) = self.member.scratch() {
            let prepared = guard().and_then(|()| self.prepare(claim, from_ms, job));
            match prepared.and_then(|it| Ok((it.index(), it.spool(&dir, guard, &check)?))) {
                Ok((index, _)) if !self.reserve_through(claim, index, job)? => return Ok(None),
                Ok((_, spooled)) => return spooled.upload(self.objects, &check).map(Some),
                Err(error) => {
                    check()?;
                    info!(%error, "uploading a base snapshot without a local copy");
                }
            }
        }
        let prepared = self.prepare(claim, from_ms, job)?;
        let guard = self.member.pin_guard();
        let is_reserved = self.reserve_through(claim, prepared.index(), job)?;
        is_reserved
            .then(|| prepared.upload(self.objects, &guard, &check))
            .transpose()
    }

    /// Reads an object back, and tells the other members if it is damaged.
    pub(super) fn read_back(&self, piece: &Piece) -> Result<()> {
        let checked = piece.check(self.objects, &|| self.check_running());
        if checked.as_ref().is_err_and(|it| it.kind == Kind::Damaged) {
            piece.damage().write(self.objects)?;
        }
        checked
    }

    pub(super) fn maintain(
        &self,
        (claim, base_from_ms, plan): (&Claim, Option<u64>, &Plan),
        job: &Job,
    ) -> Maintained {
        let mut done = Maintained::default();
        // The plan comes from a listing, which must have been of this archive.
        let is_in_place = |done: &mut Maintained| {
            let found = self.has_claim(claim);
            done.error = done.error.take().or(found.clone().err());
            found == Ok(true)
        };
        if !is_in_place(&mut done) {
            return done;
        }
        // A member that is cut off would stamp an old state with the present time.
        if let Some(from_ms) = base_from_ms.filter(|_| self.member.commit_index().is_some()) {
            let uploaded = self.base(claim, from_ms, job).and_then(|written| {
                let Some(written) = written else {
                    return Ok(());
                };
                done.has_written_base = true;
                written.note().write(self.objects)?;
                let read = self.read_back(&Piece::Base(written.base, written.sum));
                let is_bad = |it: &ArchiveError| matches!(it.kind, Kind::Damaged | Kind::Missing);
                done.base = (!read.as_ref().is_err_and(is_bad)).then_some(written.base);
                read
            });
            done.is_read_back = uploaded.is_ok();
            done.error = uploaded.err();
        }
        for piece in &job.pieces {
            // It is missing if another member has merged it. Otherwise the next listing shows the hole.
            if let Some(error) = self
                .read_back(piece)
                .err()
                .filter(|it| it.kind != Kind::Missing)
            {
                if error.kind == Kind::Damaged {
                    done.damaged_through = piece.index();
                }
                done.error.get_or_insert(error);
                break;
            }
        }
        // The plan may count on an object that has just turned out to be damaged.
        let is_plan_sound = done.damaged_through == 0;
        if base_from_ms.is_some() && !is_in_place(&mut done) {
            return done;
        }
        self.merge(claim, plan, &mut done);
        if is_plan_sound {
            let mut deletions = [&plan.bases, &plan.logs, &plan.claims].into_iter();
            let deleted = deletions.try_for_each(|names| self.objects.delete(names));
            done.error = done.error.or(deleted.err());
        }
        done
    }

    fn merge(&self, claim: &Claim, plan: &Plan, done: &mut Maintained) {
        for parts in plan.merges.iter().take_while(|_| !(self.is_canceled)()) {
            // A part is missing if another member has merged it.
            let error = segment::merge(self.objects, parts).err();
            let Some(error) = error.filter(|error| error.kind != Kind::Missing) else {
                continue;
            };
            let is_damaged = error.kind == Kind::Damaged;
            done.error.get_or_insert(error);
            if !is_damaged {
                return;
            }
            let own = parts
                .iter()
                .rev()
                .filter(|it| it.timeline == claim.timeline);
            let mut pieces = own.map(|it| Piece::Log(*it));
            let damaged = pieces.find(|it| self.read_back(it).is_err());
            done.damaged_through = done.damaged_through.max(damaged.map_or(0, |it| it.index()));
        }
    }
}
