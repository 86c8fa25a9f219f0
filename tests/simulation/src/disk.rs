//! The disk under the log. A batch is one record: after a power loss it is there as a whole, or not at all, and
//! none is there behind one that is not.
//!
//! It takes the place of raft-engine at the seam that the log offers, [`StableEntries`] and [`Append`]: records, not
//! bytes. What the log makes of a torn record's bytes is tried by its own tests.

use crate::network::{id, row};
use crate::random::Random;
use raft::eraftpb::{Entry, EntryType};
use rusd_messages::lineage::{Lineage, Span};
use rusd_messages::{Index, Term};
use rusd_proto::conf_change;
use rusd_raft::LogError;
use rusd_raft::log::{Append, Conf, LogTail, StableEntries, Truncated, Vote};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What a log holds.
#[derive(Clone, Debug, Default)]
struct Content {
    entries: BTreeMap<u64, Entry>,
    vote: Vote,
    conf: Conf,
    truncated: Truncated,
    lineage: Lineage,
    /// Whether reads fail.
    is_unreadable: bool,
    hidden_before: u64,
}

impl Content {
    /// A log as it is set up for each founder.
    fn founded(founders: usize) -> Self {
        let mut content = Self::default();
        for (member, index) in (0..founders).zip(1..) {
            let mut entry = Entry::default();
            entry.set_entry_type(EntryType::EntryConfChange);
            entry.index = index;
            entry.term = 1;
            entry.data = conf_change::founder(row(member));
            content.entries.insert(index, entry);
            content.conf.state.voters.push(id(member).0);
        }
        let last = content.last();
        content.vote = Vote {
            term: 1,
            vote: 0,
            commit: last,
            last_conf_change: last,
        };
        content
    }

    fn last(&self) -> u64 {
        let last = self.entries.keys().next_back();
        last.copied().unwrap_or(self.truncated.index)
    }

    fn append(&mut self, append: &Append) {
        for entry in &append.entries {
            assert!(
                entry.index <= self.last() + 1,
                "a gap before entry {}",
                entry.index
            );
            if entry.index <= self.last() {
                self.entries.split_off(&entry.index);
            }
            self.entries.insert(entry.index, entry.clone());
        }
        self.vote = append.vote.unwrap_or(self.vote);
        if let Some(conf) = &append.conf {
            self.conf = (**conf).clone();
        }
        if let Some(truncated) = append.truncate {
            self.truncated = truncated;
            self.entries = self.entries.split_off(&(truncated.index + 1));
        }
        if let Some(lineage) = &append.lineage {
            self.lineage = Lineage::clone(lineage);
        }
        if append.resets {
            self.entries.clear();
        }
    }
}

/// What a process reads of the log: everything written, durable or not.
#[derive(Clone)]
struct Visible(Arc<Mutex<Content>>);

impl Visible {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For a read of the process, which may fail.
    fn read(&self) -> Result<MutexGuard<'_, Content>, LogError> {
        let content = self.lock();
        match content.is_unreadable {
            true => Err(LogError::Damaged {
                path: "log".into(),
                reason: "input/output error".to_owned(),
            }),
            false => Ok(content),
        }
    }
}

impl StableEntries for Visible {
    fn entries(&self, low: u64, high: u64, max_bytes: Option<u64>) -> Result<Vec<Entry>, LogError> {
        let content = self.read()?;
        assert!(
            low > content.truncated.index && low >= content.hidden_before,
            "entry {low} is needed, and was cut off"
        );
        let mut left = max_bytes.unwrap_or(u64::MAX);
        let mut found = Vec::new();
        for entry in content.entries.range(low..high).map(|(_, entry)| entry) {
            let bytes = entry.data.len() as u64;
            if bytes > left && !found.is_empty() {
                break;
            }
            left = left.saturating_sub(bytes);
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> Result<Option<u64>, LogError> {
        Ok(self.read()?.entries.get(&index).map(|entry| entry.term))
    }
}

/// See the module.
pub struct LogDisk {
    durable: Content,
    unsynced: VecDeque<Append>,
    visible: Visible,
}

/// A copy has only what is durable.
impl Clone for LogDisk {
    fn clone(&self) -> Self {
        Self::holding(self.durable.clone())
    }
}

impl LogDisk {
    /// The log of a founder that has never started.
    pub fn founded(founders: usize) -> Self {
        Self::holding(Content::founded(founders))
    }

    /// The log of a member that joins: it gets everything from the others.
    pub fn empty() -> Self {
        Self::holding(Content::default())
    }

    fn holding(durable: Content) -> Self {
        Self {
            visible: Visible(Arc::new(Mutex::new(durable.clone()))),
            durable,
            unsynced: VecDeque::new(),
        }
    }

    /// Writes a record, which a power loss may take away.
    pub fn write(&mut self, append: Append) {
        self.visible.lock().append(&append);
        self.unsynced.push_back(append);
    }

    /// Makes durable what was written.
    pub fn sync(&mut self) {
        for append in self.unsynced.drain(..) {
            self.durable.append(&append);
        }
    }

    /// Begins anew after an entry, as a start does.
    pub fn reset(&mut self, after: Truncated) {
        self.write(Append::reset(
            after,
            self.durable.vote,
            self.durable.conf.clone(),
        ));
        self.sync();
    }

    /// As `Log::adopt_lineage`, before a state that ends with this entry replaces a damaged engine.
    pub fn adopt_lineage(&mut self, source: &Lineage, (index, term): (Index, Term)) {
        let (mut own, last) = (self.durable.lineage.clone(), self.durable.vote.commit);
        if let Some(term) = self.term(last) {
            own.extend(Span::new(term, last, last, 0));
        }
        let next = own.after_snapshot(source, index, term);
        assert!(
            next.is_some(),
            "a false fork: the state at entry {index} is refused"
        );
        if self.term(index.0) != Some(term.0) {
            self.write(Append {
                lineage: next.map(Box::new),
                ..Append::default()
            });
            self.sync();
        }
    }

    /// The last entry that no crash can take away.
    pub fn durable_last(&self) -> u64 {
        self.durable.last()
    }

    /// The term and vote that no crash can take away.
    pub fn durable_vote(&self) -> Vote {
        self.durable.vote
    }

    /// The entries that no crash can take away.
    pub fn durable_entries(&self) -> impl Iterator<Item = &Entry> {
        self.durable.entries.values()
    }

    /// The voters and learners of the durable configuration.
    pub fn durable_members(&self) -> impl Iterator<Item = u64> {
        let state = &self.durable.conf.state;
        state.voters.iter().chain(&state.learners).copied()
    }

    /// Lets reads fail, or succeed again.
    pub fn set_unreadable(&self, fails: bool) {
        self.visible.lock().is_unreadable = fails;
    }

    /// Takes the entries before one away from the process, behind its back, as a planted bug does.
    pub fn hide_before(&self, index: u64) {
        self.visible.lock().hidden_before = index;
    }

    /// The last change of the membership that no crash makes Raft forget.
    pub fn durable_conf_index(&self) -> u64 {
        self.durable.conf.index
    }

    /// The last entry that is gone.
    pub fn truncated(&self) -> Truncated {
        self.durable.truncated
    }

    /// The term of an entry, or of the last one that is gone.
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.durable.truncated.index {
            return Some(self.durable.truncated.term);
        }
        self.durable.entries.get(&index).map(|entry| entry.term)
    }

    /// Power is lost while `in_flight` is being written: some of what was not synced is there, torn records are not.
    /// Returns the entries that were lucky.
    pub fn crash(&mut self, in_flight: Option<Append>, random: &mut Random) -> Vec<Entry> {
        let mut survivors = self.unsynced.len() + usize::from(in_flight.is_some());
        survivors = random.size(0..survivors + 1);
        self.unsynced.extend(in_flight);
        self.unsynced.truncate(survivors);
        let lucky = self
            .unsynced
            .iter()
            .flat_map(|append| append.entries.clone())
            .collect();
        self.sync();
        self.visible = Visible(Arc::new(Mutex::new(self.durable.clone())));
        lucky
    }

    /// The log as a starting process opens it.
    pub fn open(&self) -> (LogTail, Lineage) {
        let stable = Box::new(self.visible.clone());
        let Content {
            vote,
            ref conf,
            truncated,
            ..
        } = self.durable;
        let tail = LogTail::new(stable, vote, conf.clone(), truncated, self.durable.last());
        (tail, self.durable.lineage.clone())
    }
}
