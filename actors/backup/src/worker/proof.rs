//! Proves that the newest point is restorable: by a restore that is compared with the member, or else by checksums.

use super::Worker;
use crate::job::{Proof, Proved, Verdict};
use rusd_backup_archive::{
    Archive, ArchiveError, Guard, Identities, Kind, Lister, Note, Piece, Remark, Result,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The archive is listed this often, half an interval apart, until it has the member's state.
const WAITS_MAX: u64 = 60;
const WAIT_MS_MIN: u64 = 500;
/// Objects that are merged meanwhile are looked for in so many listings.
const LISTINGS_MAX: usize = 3;

impl Worker<'_> {
    /// Performs a proof, with the result of reading the member's private keys.
    pub fn prove(&self, proof: &Proof, keys: Result<Identities>) -> Result<Proved> {
        let note = |time_ms, remark| Note {
            timeline: proof.timeline,
            time_ms,
            remark,
        };
        let attempt = note(proof.attempt_ms, Remark::Attempt).name();
        match (self.objects).create_once(&attempt, format!("{:x}\n", self.id).into()) {
            Err(error) if error.kind == Kind::Exists => return Ok(Proved::ByAnother),
            begun => begun?,
        }
        let replayed = match proof.replays {
            true => keys.and_then(|keys| self.replay(proof, keys)),
            false => Err(ArchiveError::local(
                "the archive is encrypted, and the member has no --backup-identity",
            )),
        };
        let (remark, proved) = match replayed {
            Ok(took_ms) => (Remark::Proof { took_ms }, Proved::Replayed { took_ms }),
            Err(error) if error.kind == Kind::Local => {
                self.check_sums(proof.timeline)?;
                (Remark::Check, Proved::Checksums { reason: error.text })
            }
            Err(error) => return Err(error),
        };
        note(proof.belief.time_ms(self.member.now_ms()), remark).write(self.objects)?;
        Ok(proved)
    }

    /// Returns how long the restore took.
    fn replay(&self, proof: &Proof, keys: Identities) -> Result<u64> {
        let no_room = || ArchiveError::local("the member has no directory for temporary files");
        let (dir, disk) = self.member.scratch().ok_or_else(no_room)?;
        let memory = self.member.memory_guard();
        let guard: Guard = Arc::new(move || disk().and_then(|()| memory()));
        guard()?;
        let source = self.member.pin()?;
        let index = source.snapshot.standing().applied.index;
        let live = source.fingerprint(&|| self.check_running())?;
        let mut archive = Archive::open_outline(self.objects, keys, &dir)?;
        archive.set_guard(guard);
        let (mut began_ms, mut waits) = (self.member.now_ms(), 0);
        let mut wait = || {
            waits += 1;
            if waits > WAITS_MAX {
                let text = "the archive has not caught up with the member";
                return Err(ArchiveError::new(Kind::Unavailable, text));
            }
            self.member.pause((proof.interval_ms / 2).max(WAIT_MS_MIN));
            began_ms = self.member.now_ms();
            self.check_running()
        };
        let Err(error) = archive.prove(proof.timeline, &live, &mut wait) else {
            return Ok(self.member.now_ms().saturating_sub(began_ms));
        };
        if matches!(error.kind, Kind::Damaged | Kind::Settings) {
            self.check_sums(proof.timeline)?;
        }
        // A copy of this cluster may have continued the timeline since the last survey.
        let tip = archive
            .outline()
            .timeline(proof.timeline)
            .tip()
            .unwrap_or_default();
        if error.kind == Kind::Damaged
            && self.compare_end(tip.point.index, tip.anchor) != Verdict::Differs
        {
            // Each object is as it was uploaded, so the fault lies in what they hold.
            let bases = &archive.outline().timeline(proof.timeline).bases;
            let same = bases.iter().rfind(|it| it.point.index == index);
            let note = Note {
                timeline: proof.timeline,
                time_ms: same.map_or(0, |it| it.point.time_ms),
                remark: Remark::Damage { index },
            };
            note.write(self.objects)?;
        }
        Err(error)
    }

    /// Reads back every object that the newest point needs.
    fn check_sums(&self, number: u32) -> Result<()> {
        let (mut through, mut listings) = (0, 0);
        loop {
            let mut lister = Lister::new(self.objects);
            let mut inventory = lister.outline(&BTreeMap::new())?;
            lister.add_newest(&mut inventory, number)?;
            let pieces = Piece::of_newest(&inventory, number);
            let is_whole = inventory.trusted().timeline(number).is_restorable();
            if !is_whole || !matches!(pieces.first(), Some(Piece::Base(..))) {
                let text = "the newest state lacks an object, or the checksum of its base snapshot";
                return Err(ArchiveError::new(Kind::Missing, text));
            }
            let before = through;
            let mut unread = pieces.iter().filter(|it| it.index() > before);
            let read = unread.try_for_each(|it| self.read_back(it).map(|()| through = it.index()));
            listings += 1;
            match read {
                Err(error) if error.kind == Kind::Missing && listings < LISTINGS_MAX => {}
                read => return read,
            }
        }
    }
}
