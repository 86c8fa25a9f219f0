//! What a start does with the log and the store that it finds.

/// The entries that the log holds.
#[derive(Clone, Copy, Debug)]
pub struct LogRange {
    /// The last truncated entry; 0 if the log was never truncated.
    pub begins_after: u64,
    /// The last entry.
    pub ends_at: u64,
}

/// A store or a checkpoint, by the last entry that it has applied.
#[derive(Clone, Copy, Debug)]
pub struct Applied {
    /// The index of that entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The term that the log has at that index.
    pub term_in_log: Option<u64>,
}

/// A store that opened, or was rebuilt locally.
#[derive(Clone, Copy, Debug)]
pub struct Store {
    /// Its position. The term in the log matters only if it is installed.
    pub applied: Applied,
    /// Whether it is an installed snapshot with nothing applied since.
    pub is_installed: bool,
    /// The applied index of its checkpoint, which may be ahead of it; 0 without one.
    pub checkpoint: u64,
}

/// The decision at a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Hand both to Raft unchanged. Raft refuses a store that is older than the log.
    Resume,
    /// A crash interrupted an install between the engine switch and the log reset. Reset the log, then resume.
    ResetLog {
        /// The new log begins after this index.
        index: u64,
        /// The term at that index.
        term: u64,
    },
    /// Fetch a snapshot from another member.
    Fetch,
    /// Refuse to start: the store is lost and no member can help.
    Lost,
    /// Refuse to start: the log has lost entries that were applied.
    ShortLog {
        /// The highest index in the store or its checkpoint.
        applied: u64,
        /// The last index of the log.
        last: u64,
    },
}

/// Decides how a member starts. `store` is None if it is damaged and cannot be rebuilt locally. `can_fetch` says
/// whether other members may be asked.
pub fn decide(log: LogRange, store: Option<Store>, can_fetch: bool) -> Recovery {
    let store = match store {
        Some(store) if store.applied.index >= log.begins_after || !can_fetch => store,
        _ if can_fetch => return Recovery::Fetch,
        _ => return Recovery::Lost,
    };
    let Applied { index, term, .. } = store.applied;
    let resets =
        store.is_installed && index > log.begins_after && store.applied.term_in_log != Some(term);
    let last = if resets { index } else { log.ends_at };
    let applied = index.max(store.checkpoint);
    if applied > last {
        Recovery::ShortLog { applied, last }
    } else if resets {
        Recovery::ResetLog { index, term }
    } else {
        Recovery::Resume
    }
}

/// How a checkpoint relates to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointFit {
    /// The log continues from it, so a damaged store can be rebuilt.
    Usable,
    /// The log is truncated beyond it.
    TooOld,
    /// The log ends before it, so the log has lost entries.
    BeyondLog,
    /// The log has another term at its index.
    Foreign,
}

/// Decides whether a damaged store can be rebuilt from a checkpoint.
pub fn checkpoint_fit(log: LogRange, checkpoint: Applied) -> CheckpointFit {
    if checkpoint.index > log.ends_at {
        CheckpointFit::BeyondLog
    } else if checkpoint.index < log.begins_after {
        CheckpointFit::TooOld
    } else if checkpoint.term_in_log != Some(checkpoint.term) {
        CheckpointFit::Foreign
    } else {
        CheckpointFit::Usable
    }
}
