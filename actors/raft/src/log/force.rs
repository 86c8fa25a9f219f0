//! The log's part of `--force-new-cluster`, and the record of a removal.
//!
//! Forcing takes three durable steps, and a start after a crash repeats them:
//!
//! 1. [`Log::begin_force`] commits the whole log and marks it. From here on the member cannot rejoin its old cluster.
//! 2. The caller applies the log to the storage, and makes this member the only one in the members table.
//! 3. [`Log::finish_force`] truncates the whole log and clears the mark. New members therefore start from a snapshot,
//!    and never replay a membership change of the old cluster.

use super::state::{self, FORCING_NOTE};
use super::{Append, CHECK_BYTES, Conf, Log, LogError, StableEntries, Truncated, Vote};
use crate::conf_change::is_conf_change;
use raft::eraftpb::Entry;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::participation::FormerPeer;
use rusd_messages::{Index, MemberId, Term};

/// Former peers that are remembered over repeated forcing. The oldest are dropped.
const FORMER_PEERS_MAX: usize = 64;

/// The write of step 1, for a log that ends at `last_index`.
pub fn begin(last_index: u64, vote: Vote) -> Append {
    // The forced membership belongs to an index of its own, so that no older checkpoint passes for it.
    let entry = Entry {
        term: vote.term.max(1),
        index: last_index + 1,
        ..Entry::default()
    };
    let vote = Vote {
        term: entry.term,
        commit: entry.index,
        ..vote
    };
    Append {
        entries: vec![entry],
        vote: Some(vote),
        lost: Some(FORCING_NOTE.to_owned()),
        must_sync: true,
        ..Append::default()
    }
}

/// An entry of the log as step 2 applies it.
pub fn committed(entry: Entry) -> CommittedEntry {
    CommittedEntry {
        index: Index(entry.index),
        term: Term(entry.term),
        kind: match is_conf_change(&entry) {
            true => EntryKind::ConfChange,
            false => EntryKind::Request,
        },
        data: entry.data,
        reply: None,
    }
}

/// The write of step 3, for the log that step 1 has left.
pub fn finish(last_index: u64, vote: Vote, member: MemberId) -> Append {
    let end = Truncated {
        index: last_index,
        term: vote.term,
    };
    let mut conf = Conf::default();
    conf.state.voters = vec![member.0];
    Append {
        lost: Some(String::new()),
        lineage: Some(Box::default()),
        ..Append::reset(end, vote, conf)
    }
}

impl Log {
    /// The peer that reported this member's removal, if one did.
    pub fn removed_by(&self) -> Option<MemberId> {
        state::remover(&self.lost)
    }

    /// The term, the vote and the commit index that were last written.
    pub fn vote(&self) -> Vote {
        self.vote
    }

    /// The member's newest start.
    pub fn incarnation(&self) -> rusd_proto::Incarnation {
        self.incarnation
    }

    /// Whether forcing has begun and not finished.
    pub fn is_forcing(&self) -> bool {
        self.lost == FORCING_NOTE
    }

    /// Whether the log has nothing to undo for a forced member whose storage has applied it through `applied`: no
    /// later membership change, and no mark that keeps the member from starting.
    pub fn is_settled(&self, applied: Index) -> bool {
        self.lost.is_empty() && self.vote.last_conf_change <= applied.0
    }

    /// The voters and learners of the configuration that was last written.
    pub fn configured_members(&self) -> impl Iterator<Item = MemberId> {
        let state = &self.conf.state;
        let ids = state.voters.iter().chain(&state.learners);
        ids.copied().map(MemberId)
    }

    /// Whether that configuration has no other voter than this member.
    pub fn is_sole_voter(&self, member: MemberId) -> bool {
        self.conf.state.voters == [member.0]
    }

    /// The members that this one has forced out, oldest first.
    pub fn former_peers(&self) -> Vec<FormerPeer> {
        let get = |key| self.engine.get(super::REGION, key).unwrap_or_default();
        state::decode_former_peers(&get(state::FORMER_PEERS_KEY), &get(state::FORMER_KEYS_KEY))
    }

    /// Step 1. Every entry is kept: an acknowledged write may be among those not known to be committed here.
    pub fn begin_force(&mut self) -> Result<(), LogError> {
        self.writer().write(&begin(self.last_index, self.vote))?;
        self.load().map(|_version| ())
    }

    /// The next few megabytes of entries after `index`; none at the end of the log.
    pub fn entries_after(&self, index: Index) -> Result<Vec<CommittedEntry>, LogError> {
        if index.0 >= self.last_index {
            return Ok(Vec::new());
        }
        let entries = self.entries();
        let entries = entries.entries(index.0 + 1, self.last_index + 1, Some(CHECK_BYTES))?;
        Ok(entries.into_iter().map(committed).collect())
    }

    /// Adds to the former peers. Call it before the members table loses them.
    pub fn note_former_peers(&mut self, peers: &[FormerPeer]) -> Result<(), LogError> {
        let mut all = self.former_peers();
        all.retain(|known| peers.iter().all(|peer| peer.id != known.id));
        all.extend_from_slice(peers);
        let newest = &all[all.len().saturating_sub(FORMER_PEERS_MAX)..];
        let notes = [
            (state::FORMER_PEERS_KEY, state::encode_former_peers(newest)),
            (state::FORMER_KEYS_KEY, state::encode_former_keys(newest)),
        ];
        let append = Append {
            must_sync: true,
            ..Append::default()
        };
        self.writer().write_notes(&append, &notes)
    }

    /// Step 3. The storage has durably applied the whole log, and has `member` as its only member.
    pub fn finish_force(&mut self, member: MemberId) -> Result<(), LogError> {
        let append = finish(self.last_index, self.vote, member);
        self.writer().write(&append)?;
        self.load().map(|_version| ())
    }
}
