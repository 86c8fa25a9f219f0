//! The Raft log that etcd's WAL amounts to.
//!
//! The WAL is append-only. An entry replaces those from its index on. A snapshot record whose entry the log does not
//! have was received from the leader, and replaces all entries that were written before it. It counts only once the
//! commit index has reached it: etcd writes the record before the hard state.
//!
//! Only the places of entries are held in memory.

use std::collections::VecDeque;
use std::fmt::Display;

use bytes::Bytes;
use prost::Message;
use rusd_bbolt::Source;
use rusd_proto::conf_change::ConfChange;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_proto::odd_entry::OddEntry;
use rusd_proto::raftpb::{Entry, EntryType};
use rusd_proto::request::has_plain_password;
use rusd_storage::LogPosition;

use super::{RaftState, Refusal};
use crate::BackupError;
use crate::wal::{
    CRC, ENTRY, HARD_STATE, HardState, IDS, Ids, Record, Records, SNAPSHOT, Snapshot,
};

/// The method and path of a v2 request. Its value is not decoded, because it need not be UTF-8.
#[derive(Message)]
struct V2Target {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

/// Where a record is. Later records are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    file: u32,
    offset: u64,
    length: u32,
}

#[derive(Clone, Copy)]
struct Slot {
    index: u64,
    term: u64,
    place: Place,
}

#[derive(Default)]
pub(super) struct Wal {
    pub ids: Option<Ids>,
    hard_state: HardState,
    /// Entries before this one are not kept.
    oldest: u64,
    /// Consecutive entries.
    slots: VecDeque<Slot>,
    /// Committed snapshots, ascending.
    snapshots: Vec<(Snapshot, Place)>,
    /// The first and the last index of the entries that were written since the last gap.
    unbroken: (u64, u64),
    /// The newest snapshot that is known to have replaced the log; 0 if there is none.
    received: u64,
    /// The membership changes and their indexes. After [`settle`](Self::settle), only the applied ones.
    pub changes: Vec<(u64, Bytes)>,
    /// The last entry that writes a key of the v2 API; 0 if there is none.
    pub v2_write: u64,
}

/// Adds the remedy for a WAL that is damaged, or does not continue from the backend.
pub(super) fn unusable(reason: impl Display) -> Refusal {
    Refusal::Wal(format!(
        "{reason}. Check --wal-dir. If etcd starts on it, stop etcd cleanly and try again; otherwise remove the member \
         from the cluster and add it again"
    ))
}

fn refuse(error: BackupError) -> Refusal {
    match error {
        BackupError::Wal(reason) => unusable(reason),
        error => unusable(format!("cannot be read: {error}")),
    }
}

impl Wal {
    /// Reads and verifies all files, for a backend that has applied the log through `applied`.
    pub fn read<S: Source>(
        files: &[(String, S)],
        applied: u64,
        catch_up_entries: u64,
    ) -> Result<Self, Refusal> {
        Self::read_files(files, applied, catch_up_entries, true).map_err(refuse)
    }

    /// As [`read`](Self::read), but ignores what follows the last record of a file, as etcd does.
    pub(crate) fn skim<S: Source>(
        files: &[(String, S)],
        applied: u64,
    ) -> Result<Self, BackupError> {
        Self::read_files(files, applied, 0, false)
    }

    fn read_files<S: Source>(
        files: &[(String, S)],
        applied: u64,
        catch_up_entries: u64,
        checks_ends: bool,
    ) -> Result<Self, BackupError> {
        let mut wal = Self {
            oldest: applied.saturating_sub(catch_up_entries),
            ..Self::default()
        };
        let mut crc = None;
        for ((name, file), number) in files.iter().zip(0u32..) {
            let is_last = number as usize + 1 == files.len();
            let mut records = Records::new(name, file, is_last, crc)?;
            while let Some(record) = records.read()? {
                let span = &records.span;
                let place = u32::try_from(span.end - span.start).map(|length| Place {
                    file: number,
                    offset: span.start,
                    length,
                });
                let taken = place.ok().and_then(|place| wal.take(record, place));
                taken.ok_or_else(|| records.damaged())?;
            }
            if checks_ends {
                records.check_end()?;
            }
            crc = records.crc;
        }
        let commit = wal.hard_state.commit.max(applied);
        let snapshots = &mut wal.snapshots;
        snapshots.retain(|(snapshot, _)| snapshot.index <= commit);
        snapshots.sort_by_key(|(snapshot, _)| snapshot.index);
        Ok(wal)
    }

    fn take(&mut self, record: Record, place: Place) -> Option<()> {
        match record.kind {
            ENTRY => {
                let entry = Entry::decode(record.data).ok();
                self.append(entry.filter(|entry| entry.index < 1 << 63)?, place);
            }
            HARD_STATE => self.hard_state = HardState::decode(record.data).ok()?,
            IDS => {
                let ids = Ids::decode(record.data).ok()?;
                return (*self.ids.get_or_insert(ids) == ids).then_some(());
            }
            SNAPSHOT => {
                let snapshot = Snapshot::decode(record.data).ok()?;
                self.snapshots.push((snapshot, place));
            }
            CRC => {}
            _ => return None,
        }
        Some(())
    }

    fn append(&mut self, entry: Entry, place: Place) {
        let Entry { index, term, .. } = entry;
        let (first, last) = self.unbroken;
        let continues = first > 0 && index <= last + 1;
        self.unbroken = (if continues { first.min(index) } else { index }, index);
        while self.slots.back().is_some_and(|slot| slot.index >= index) {
            self.slots.pop_back();
        }
        // Only a received snapshot leaves a gap. Without one, `settle` misses entries.
        if self.slots.back().is_some_and(|slot| slot.index + 1 < index) {
            self.slots.clear();
        }
        if index >= self.oldest {
            self.slots.push_back(Slot { index, term, place });
        }
        while self.changes.last().is_some_and(|(at, _)| *at >= index) {
            self.changes.pop();
        }
        if entry.r#type != EntryType::EntryNormal as i32 {
            let data = Bytes::copy_from_slice(&entry.data);
            self.changes.push((index, data));
        } else if writes_v2_key(entry.data) {
            self.v2_write = index;
        }
    }

    /// The newest committed snapshot; that of index 0 if there is none.
    pub fn snapshot(&self) -> Snapshot {
        let newest = self.snapshots.last();
        newest.map_or_else(Snapshot::default, |(snapshot, _)| snapshot.clone())
    }

    /// The committed snapshots, oldest first.
    pub fn snapshots(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.snapshots.iter().map(|(snapshot, _)| snapshot)
    }

    /// The membership changes after an entry. Those that cannot be decoded are left out.
    pub(crate) fn changes_after(&self, index: u64) -> impl Iterator<Item = ConfChange> {
        let later = self.changes.iter().filter(move |(at, _)| *at > index);
        later.filter_map(|(_, data)| ConfChange::decode(data).ok())
    }

    /// Whether the files have all entries after `after` through `last`.
    pub fn covers(&self, after: u64, last: u64) -> bool {
        let (first, end) = self.unbroken;
        first <= after + 1 && last <= end && self.received <= after
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        let at = index.checked_sub(self.slots.front()?.index)?;
        Some(self.slots.get(usize::try_from(at).ok()?)?.term)
    }

    /// Drops the entries that received snapshots replaced, and finds the entry before the first that remains.
    fn truncate(&mut self) -> Option<LogPosition> {
        let mut truncated = None;
        for (Snapshot { index, term, .. }, place) in self.snapshots.clone() {
            let is_before = self
                .slots
                .front()
                .is_some_and(|first| index + 1 < first.index);
            // The log never begins at 0: rusd could not rebuild etcd's state from the entries alone.
            if index == 0 || is_before || self.term_at(index) == Some(term) {
                continue;
            }
            let conflicts = self.term_at(index).is_some();
            self.slots
                .retain(|slot| slot.index > index && (!conflicts || slot.place > place));
            truncated = Some(LogPosition { index, term });
            self.received = index;
        }
        let first = self.slots.front().map(|first| first.index);
        let adjoins = |at: &LogPosition| first.is_none_or(|first| first == at.index + 1);
        truncated.filter(adjoins).or_else(|| {
            let Slot { index, term, .. } = self.slots.pop_front()?;
            Some(LogPosition { index, term })
        })
    }

    /// Checks that the log has the backend's term at the backend's entry, if it has that entry.
    pub fn check_term(&mut self, backend: LogPosition) -> Result<(), String> {
        let truncated = self.truncate().unwrap_or_default();
        let term = self.term_after_truncation(backend.index, truncated);
        term.map_or(Ok(()), |term| compare_terms(term, backend))
    }

    fn term_after_truncation(&self, index: u64, truncated: LogPosition) -> Option<u64> {
        let at_start = (index == truncated.index && index > 0).then_some(truncated.term);
        self.term_at(index).or(at_start)
    }

    /// Checks that the log continues from the backend, which is at `backend`.
    pub fn settle(&mut self, backend: LogPosition) -> Result<RaftState, Refusal> {
        let unfit = |reason: String| Err(unusable(reason));
        let Some(ids) = self.ids.filter(|ids| ids.member != 0) else {
            return unfit("has no member ID".to_owned());
        };
        let (index, truncated) = (backend.index, self.truncate().unwrap_or_default());
        let last = self.slots.back();
        let (last_index, last_term) = last.map_or((truncated.index, truncated.term), |slot| {
            (slot.index, slot.term)
        });
        let Some(term) = self.term_after_truncation(index, truncated) else {
            return unfit(format!(
                "lacks entry {index}, the last one that its backend applied"
            ));
        };
        compare_terms(term, backend).map_err(unusable)?;
        let hard_state = self.hard_state;
        if hard_state.commit > last_index {
            return unfit(format!(
                "ends at entry {last_index}, but entry {} is committed",
                hard_state.commit
            ));
        }
        self.changes.retain(|(at, _)| *at <= index);
        Ok(RaftState {
            cluster: ClusterId(ids.cluster),
            member: MemberId(ids.member),
            // Entries are written before the hard state. If that was torn off, nothing was promised in their term.
            term: hard_state.term.max(last_term),
            vote: if last_term > hard_state.term {
                0
            } else {
                hard_state.vote
            },
            // etcd does not sync a hard state in which only the commit index changed.
            commit: hard_state.commit.max(index),
            truncated,
            applied: LogPosition { index, term },
            last_index,
        })
    }

    pub fn bytes(&self) -> u64 {
        let lengths = self.slots.iter().map(|slot| u64::from(slot.place.length));
        lengths.sum()
    }

    /// Reads the entries again.
    pub fn entries<'a, S: Source>(
        &'a self,
        files: &'a [(String, S)],
        applied: u64,
    ) -> impl Iterator<Item = Result<Entry, Refusal>> {
        self.slots.iter().map(move |&Slot { index, place, .. }| {
            let changed = || unusable(format!("changed at entry {index} while it was read"));
            let (_, file) = files.get(place.file as usize).ok_or_else(changed)?;
            let mut bytes = vec![0; place.length as usize];
            let read = file.fill(&mut bytes, place.offset);
            read.map_err(|error| refuse(error.into()))?;
            let entry =
                Record::decode(Bytes::from(bytes)).and_then(|record| Entry::decode(record.data));
            match entry.ok().filter(|entry| entry.index == index) {
                Some(entry) if index <= applied || can_apply(&entry) => Ok(entry),
                Some(_) => Err(Refusal::Entry(index)),
                None => Err(changed()),
            }
        })
    }
}

fn compare_terms(logged: u64, backend: LogPosition) -> Result<(), String> {
    let LogPosition { index, term } = backend;
    // etcd 3.4 noted no term.
    match [0, logged].contains(&term) {
        true => Ok(()),
        false => Err(format!(
            "has term {logged} at entry {index}, where its backend has term {term}"
        )),
    }
}

/// The v2 API keeps its keys under `/1`.
fn writes_v2_key(data: Bytes) -> bool {
    V2Target::decode(data).is_ok_and(|request| {
        matches!(&*request.method, "PUT" | "POST") && request.path.starts_with("/1/")
    })
}

fn can_apply(entry: &Entry) -> bool {
    if entry.r#type != EntryType::EntryNormal as i32 {
        let is_known = entry.r#type == EntryType::EntryConfChange as i32;
        return is_known && ConfChange::decode(&entry.data).is_ok();
    }
    match InternalRaftRequest::decode(entry.data.clone()) {
        Ok(request) => !has_plain_password(&request),
        Err(_) => OddEntry::read(&entry.data).is_some(),
    }
}
