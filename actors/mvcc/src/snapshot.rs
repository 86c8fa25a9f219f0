//! Messages that carry a whole state. They are not with the others, which know nothing of storage.

use rusd_messages::Reply;
use rusd_state::StateMachine;
use rusd_state::snapshot::Pin;
use rusd_storage::engine::Rewrite;

/// Pin the state as it is. Not answered while it is being replaced.
pub struct PinState {
    /// Gets the pin.
    pub reply: Reply<Pin>,
}

/// Go on with the state of another member. Raft has taken the offer of it, and hands on no entries.
pub struct InstallState {
    /// The engine that it was staged in.
    pub staged: Rewrite,
    /// What that holds.
    pub machine: Box<StateMachine>,
    /// Answered when it is the live engine, durably, and readers see it.
    pub reply: Reply<()>,
}

/// The engine writer has done its part of an [`InstallState`].
pub struct StateSwitched {
    pub(crate) machine: Box<StateMachine>,
    /// The old engine is removed when this is dropped.
    pub(crate) last_read: Box<dyn Send + Sync>,
    pub(crate) reply: Reply<()>,
}
