//! Loads a base snapshot and applies segments to it. Every step is compared with what the live member recorded.

use crate::base::{Fingerprint, Info};
use crate::dating::{ChangeTime, Doubt, changes_data};
use crate::segment::{Compaction, Mark, Segment};
use crate::write_behind::WriteBehind;
use crate::{Anchor, ArchiveError, Base, Claim, Guard, Kind, Point, Result, Target};
use bytes::Bytes;
use rusd_etcd_files::Image;
use rusd_proto::ids::{Index, Term};
use rusd_state::{Applied, Effect, Entry, EntryKind, StateMachine};
use rusd_storage::engine::{Engine, Tree, WriteBatch};
use rusd_storage::{At, Change, MvccOptions, MvccStore, ReadAt};
use std::cell::OnceCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::fs::File;
use std::sync::Arc;

/// The bytes of entries after which their results are written to the engine.
const WRITE_BYTES: usize = 4 << 20;
/// The bytes after which the engine is flushed. A longer flush would outlast the apply of the next batch.
const PERSIST_BYTES: usize = WRITE_BYTES / 2;
/// The records that one step of a compaction removes.
const COMPACT_RECORDS: usize = 10_000;
/// The records that a compaction sorts at once, in about 12 MiB.
const SORTED_RECORDS: usize = 1 << 18;
/// The live member records the hash of a compaction within a few segments.
const COMPACTIONS_KEPT: usize = 64;

/// Receives the result of each entry, the store after it, and the entry's data and time.
pub(crate) type Observer<'a> = &'a mut dyn FnMut(&Applied, &MvccStore, (&Bytes, ChangeTime));

/// Which records of the live member a replay compares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    None,
    /// Those that cost nothing: revisions, numbers of keys and digests.
    Cheap,
    /// Also HashKV, which reads all keys each time.
    Hashes,
}

pub(crate) struct Replay {
    pub machine: StateMachine,
    pub claim: Claim,
    /// The last state that was marked.
    pub point: Point,
    /// The last one whose revision is known and has passed its checks.
    pub good: Point,
    /// How many values of HashKV have been compared.
    pub hashes: u64,
    /// The latest time that a mark of release 2ff4538 can have in the present object.
    pub plausible_ms: Option<u64>,
    doubt: Option<Doubt>,
    checks: Checks,
    /// Unknown until the first segment.
    anchor: Option<Anchor>,
    compactions: VecDeque<Compaction>,
    unwritten_bytes: usize,
    unpersisted_bytes: usize,
    /// Whether the published view has the keys. It is withdrawn before the next entry.
    is_published: bool,
    writer: WriteBehind,
}

impl Replay {
    /// Fills an empty engine from a base. `guard` is asked while the key index grows.
    pub fn start(
        claim: Claim,
        base: &Base,
        (info, file): &(Info, File),
        engine: Arc<dyn Engine>,
        checks: Checks,
        guard: &Guard,
    ) -> Result<Self> {
        let mut members = WriteBatch::new();
        for record in &info.members {
            members.put(Tree::Member.key(&record.key), record.value.clone());
        }
        engine.write(&members).map_err(ArchiveError::local)?;
        let refusal = OnceCell::new();
        let has_room = |_| guard().map_err(|error| refusal.set(error)).is_ok();
        let options = MvccOptions::default();
        let loaded =
            Image::open(file).and_then(|it| it.load_within(engine, options, &|_| {}, &has_room));
        if let Some(refusal) = refusal.into_inner() {
            return Err(refusal);
        }
        let mut machine = loaded.map_err(|error| match error.is_local() {
            true => ArchiveError::local(error),
            false => ArchiveError::damaged(&base.name(), error),
        })?;
        machine.store_mut().limit_compaction(SORTED_RECORDS);
        let mut replay = Self {
            machine,
            claim,
            point: base.point,
            good: base.point,
            hashes: 0,
            plausible_ms: None,
            doubt: info.is_undated.then_some(Doubt {
                since_ms: base.point.time_ms,
                revision: base.point.revision,
                has_changes: true,
            }),
            checks,
            anchor: None,
            compactions: VecDeque::new(),
            unwritten_bytes: 0,
            unpersisted_bytes: 0,
            is_published: true,
            writer: WriteBehind::default(),
        };
        replay.compare_base(base, info)?;
        Ok(replay)
    }

    pub fn index(&self) -> u64 {
        self.machine.applied().0.0
    }

    pub fn revision(&self) -> i64 {
        self.machine.keys().revision().0
    }

    /// Whether the replay has reached a revision target, or the entry `through`.
    pub fn has_reached(&self, target: Target, through: u64) -> bool {
        self.index() >= through || matches!(target, Target::Revision(it) if self.revision() >= it)
    }

    /// Compares the state with a base at the same index.
    pub(crate) fn compare_base(&mut self, base: &Base, info: &Info) -> Result<()> {
        let name = base.name();
        let found = (self.index(), self.revision());
        if found != (base.point.index, base.point.revision) {
            return Err(differs(&name, "revision", base.point.revision, found.1));
        }
        self.compare_digest(&name, &info.digest)?;
        if let Some(recorded) = info.hash.filter(|_| self.checks == Checks::Hashes) {
            self.write()?;
            let hash = self.machine.views().hash_kv(At::Newest);
            self.compare_hash(&name, recorded, hash.map_err(ArchiveError::local)?.hash)?;
        }
        Ok(())
    }

    /// Compares the state with that of the live member at the same index.
    pub(crate) fn compare_live(&mut self, live: &Fingerprint) -> Result<()> {
        let name = format!("with log entry {}", live.index);
        if (self.index(), self.revision()) != (live.index, live.revision) {
            return Err(differs(&name, "revision", live.revision, self.revision()));
        }
        self.compare_digest(&name, &live.digest)?;
        self.write()?;
        let hash = self.machine.views().hash_kv(At::Newest);
        self.compare_hash(&name, live.hash, hash.map_err(ArchiveError::local)?.hash)
    }

    /// Fails if the replay has ended after undated writes, which may be later than `time_ms`.
    pub(crate) fn check_dated(&self, time_ms: u64) -> Result<()> {
        self.doubt
            .map_or(Ok(()), |doubt| doubt.check(time_ms, None))
    }

    fn compare_hash(&mut self, name: &str, recorded: u32, found: u32) -> Result<()> {
        self.hashes += 1;
        match recorded == found {
            true => Ok(()),
            false => Err(differs(name, "HashKV", recorded, found)),
        }
    }

    /// Compares the parts that both versions know. A restore replaces the membership, so that may differ.
    fn compare_digest(&self, name: &str, recorded: &BTreeMap<String, String>) -> Result<()> {
        let digest = self.machine.digest_at(Index(self.index()));
        let parts = digest
            .filter(|_| self.checks != Checks::None)
            .map(|it| it.by_name());
        for (part, found) in parts
            .into_iter()
            .flatten()
            .filter(|it| it.0 != "membership")
        {
            if let Some(recorded) = recorded.get(&part).filter(|it| **it != found) {
                return Err(differs(name, &format!("sum of {part}"), recorded, found));
            }
        }
        Ok(())
    }

    /// Applies the new entries of a segment of the object `name`. Returns whether the target is reached.
    pub fn apply(
        &mut self,
        name: &str,
        segment: &Segment,
        (target, through): (Target, u64),
        observe: Observer<'_>,
    ) -> Result<bool> {
        if segment.last() <= self.index() {
            return Ok(false);
        }
        let anchor = segment.anchor_at(self.index());
        if segment.after > self.index() || self.anchor.is_some_and(|own| own != anchor) {
            return Err(ArchiveError::damaged(
                name,
                "it does not continue the log before it",
            ));
        }
        self.machine.limit_learners(segment.learners_max);
        self.machine.raise_leases_to(segment.lease_ttl_min_s);
        let is_done = self.apply_marks(name, segment, (target, through), observe)?;
        self.anchor = Some(segment.anchor_at(self.index()));
        if self.index() == segment.last() {
            self.compare_digest(name, &segment.digest)?;
            for recorded in &segment.compactions {
                let is_same = |it: &Compaction| {
                    (it.revision, it.previous) == (recorded.revision, recorded.previous)
                };
                let at = self.compactions.iter().position(is_same);
                if let Some(own) = at.and_then(|at| self.compactions.remove(at)) {
                    self.compare_hash(name, recorded.hash, own.hash)?;
                }
            }
        }
        self.good = self.point;
        Ok(is_done)
    }

    fn apply_marks(
        &mut self,
        name: &str,
        segment: &Segment,
        (target, through): (Target, u64),
        observe: Observer<'_>,
    ) -> Result<bool> {
        for mark in &segment.marks {
            if mark.index <= self.index() {
                continue;
            }
            let mut reached_ms = mark.time_ms;
            if let Target::Time(time_ms) = target {
                if self.stops_before(segment, mark, time_ms)? {
                    return Ok(true);
                }
                reached_ms = reached_ms.min(time_ms);
            }
            let time = ChangeTime::of(segment, mark, self.is_ahead(segment, mark));
            while self.index() < mark.index && !self.has_reached(target, through) {
                self.apply_next(name, segment, time, observe)?;
            }
            if self.index() == mark.index {
                self.compare_mark(name, mark)?;
            }
            self.point = Point {
                index: self.index(),
                time_ms: self.point.time_ms.max(reached_ms),
                revision: self.revision(),
            };
            if self.has_reached(target, through) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_ahead(&self, segment: &Segment, mark: &Mark) -> bool {
        !segment.is_clock_checked && self.plausible_ms.is_some_and(|it| mark.time_ms > it)
    }

    /// Whether a restore to a time ends before a mark. Fails if the state at that time is unknown.
    fn stops_before(&mut self, segment: &Segment, mark: &Mark, time_ms: u64) -> Result<bool> {
        let is_ahead = self.is_ahead(segment, mark);
        let is_undated = ChangeTime::of(segment, mark, is_ahead) == ChangeTime::Unknown;
        if !is_undated && mark.time_ms <= time_ms {
            self.doubt = None;
            return Ok(false);
        }
        let offset =
            |index: u64| usize::try_from(index.saturating_sub(segment.after)).unwrap_or(usize::MAX);
        let entries = segment
            .entries
            .get(offset(self.index())..offset(mark.index));
        let has_changes =
            entries.is_none_or(|it| changes_data(it, mark.revision != self.revision()));
        let since_ms = match mark.since_ms {
            _ if is_ahead => self.point.time_ms,
            0 => mark.time_ms,
            since_ms => since_ms,
        };
        let mut doubt = self.doubt.unwrap_or(Doubt {
            since_ms,
            revision: self.revision(),
            has_changes: false,
        });
        // Undated entries that change no data are passed, because those after them may be older than the time.
        if !is_undated || has_changes && mark.time_ms > time_ms {
            return doubt
                .check(time_ms, has_changes.then_some((mark, is_undated)))
                .map(|()| true);
        }
        doubt.has_changes |= has_changes;
        self.doubt = Some(doubt);
        Ok(false)
    }

    fn compare_mark(&self, name: &str, mark: &Mark) -> Result<()> {
        let keys = self.machine.sizes().keys;
        match mark.revision {
            _ if self.checks == Checks::None => Ok(()),
            0 => Ok(()),
            revision if revision != self.revision() => {
                Err(differs(name, "revision", revision, self.revision()))
            }
            _ if mark.keys != keys => Err(differs(name, "number of keys", mark.keys, keys)),
            _ => Ok(()),
        }
    }

    fn apply_next(
        &mut self,
        name: &str,
        segment: &Segment,
        time: ChangeTime,
        observe: Observer<'_>,
    ) -> Result<()> {
        let at = usize::try_from(self.index() - segment.after).ok();
        let entry = at.and_then(|at| segment.entries.get(at));
        let entry =
            entry.ok_or_else(|| ArchiveError::damaged(name, "a mark lies beyond its entries"))?;
        if std::mem::take(&mut self.is_published) {
            self.machine.store_mut().withdraw_view();
        }
        let applied = self.machine.apply(Entry {
            index: Index(self.index() + 1),
            term: Term(entry.term),
            kind: match entry.is_conf_change {
                true => EntryKind::ConfChange,
                false => EntryKind::Request,
            },
            data: entry.data.clone(),
            wanted: false,
        });
        let failed =
            |error| ArchiveError::local(format!("cannot apply the object {name}: {error}"));
        let Some(applied) = applied.map_err(failed)? else {
            return Ok(());
        };
        observe(&applied, self.machine.store(), (&entry.data, time));
        let bytes = |it: &Change| it.record.len() + size_of::<Change>();
        let changed: usize = applied.changes.iter().map(bytes).sum();
        self.unwritten_bytes += changed.max(entry.data.len());
        if applied
            .effects
            .iter()
            .any(|it| matches!(it, Effect::Compacted { .. }))
        {
            self.compact()?;
        } else if applied.unlisted_deletes() > 0 {
            // A bulk delete holds the earlier index until it is written.
            self.write()?;
        } else if self.unwritten_bytes >= WRITE_BYTES {
            self.start_write()?;
        }
        Ok(())
    }

    /// Removes what a compaction has superseded, so that memory stays at the size of the live member's.
    fn compact(&mut self) -> Result<()> {
        self.write()?;
        let hash = self.machine.take_compaction_hash();
        if let Some(hash) = hash.filter(|_| self.checks == Checks::Hashes) {
            let hash = hash.run().map_err(ArchiveError::local)?;
            if self.compactions.len() == COMPACTIONS_KEPT {
                self.compactions.pop_front();
            }
            self.compactions.push_back(Compaction {
                revision: hash.revision.0,
                previous: hash.compact_revision.0,
                hash: hash.hash,
            });
        }
        loop {
            let step = self.machine.compact_step(COMPACT_RECORDS);
            let step = step.map_err(ArchiveError::local)?;
            self.write()?;
            if step.finished || step.blocked {
                return Ok(());
            }
        }
    }

    /// Gives the engine everything that was applied, and publishes it.
    pub fn write(&mut self) -> Result<()> {
        self.start_write()?;
        self.finish_write()?;
        self.machine.publish();
        self.is_published = true;
        Ok(())
    }

    /// Starts to write what was applied, once the previous write has finished.
    fn start_write(&mut self) -> Result<()> {
        self.finish_write()?;
        self.machine.seal();
        self.unwritten_bytes = 0;
        let Some(sealed) = self.machine.take_sealed() else {
            return Ok(());
        };
        self.unpersisted_bytes += sealed.bytes;
        let persists = self.unpersisted_bytes >= PERSIST_BYTES;
        if persists {
            self.unpersisted_bytes = 0;
        }
        self.writer.start(self.machine.engine(), sealed, persists)
    }

    fn finish_write(&mut self) -> Result<()> {
        if let Some(seq) = self.writer.finish()? {
            self.machine.wrote(seq);
        }
        Ok(())
    }
}

fn differs(name: &str, what: &str, recorded: impl Display, found: impl Display) -> ArchiveError {
    let text = format!(
        "the {what} differs at the object {name}: the cluster recorded {recorded}, and the replay has {found}"
    );
    ArchiveError::new(Kind::Damaged, text)
}
