//! Which work runs at each level of memory pressure.
//!
//! Work whose size is known asks [`MemoryUse`](crate::MemoryUse) for spare bytes instead.

/// How close the process is to its memory limit. Each level stops more [`Work`] than the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// The use is at least twice the reserve below the limit.
    Ample,
    /// No request is held back, but memory is no longer spent to gain speed.
    None,
    /// Queued writes go one at a time, and so do large messages.
    Slowed,
    /// Writes that add data are rationed. Kubernetes must still put a key before it compacts.
    Rationed,
    /// All writes that add data are rejected.
    Full,
    /// Large messages are rejected, and so are the calls of busy connections.
    Critical,
}

/// A class of work that memory pressure can stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// The allocator keeps freed blocks for reuse.
    KeepFreedMemory,
    /// A client connection beyond those that are always accepted.
    ExtraConnection,
    /// A list or a range stream is read while its earlier parts are sent.
    ReadAhead,
    /// Events that several watches share are sent without memory from the pool.
    UnpooledSharedEvents,
    /// Compacted history is kept for slow watchers.
    HistoryForWatchers,
    /// Writes are proposed concurrently, within the scheduler's window.
    ConcurrentWrites,
    /// A write that adds data, of any size.
    GrowingWrite,
    /// A large request waits for memory, and holds its stream's window meanwhile.
    WaitingRequest,
    /// A small message of a stream is sent without memory from the pool.
    UnpooledSmallMessage,
    /// A pool admits a few MiB of messages for which the process has no spare memory.
    MessagesBeyondSpare,
    /// A pool admits a quarter of that.
    FewMessagesBeyondSpare,
    /// A few small writes that add data, for each connection.
    RationedWrite,
    /// A small write that adds data, while large messages cause the pressure.
    SmallWriteBesideLargeMessages,
    /// A request that needs memory from a pool.
    LargeRequest,
    /// A response of a few MiB for which the process has no spare memory.
    ModestResponse,
    /// A further call of a connection that has several open.
    CallOfBusyConnection,
    /// A write that adds no data. Deletes and compactions end the pressure.
    ShrinkingWrite,
}

impl Work {
    /// The highest level at which this work runs.
    pub const fn last_level(self) -> Pressure {
        match self {
            Self::KeepFreedMemory
            | Self::ExtraConnection
            | Self::ReadAhead
            | Self::UnpooledSharedEvents => Pressure::Ample,
            Self::HistoryForWatchers | Self::ConcurrentWrites => Pressure::None,
            Self::GrowingWrite
            | Self::WaitingRequest
            | Self::UnpooledSmallMessage
            | Self::MessagesBeyondSpare => Pressure::Slowed,
            Self::FewMessagesBeyondSpare | Self::RationedWrite => Pressure::Rationed,
            Self::SmallWriteBesideLargeMessages
            | Self::LargeRequest
            | Self::ModestResponse
            | Self::CallOfBusyConnection => Pressure::Full,
            Self::ShrinkingWrite => Pressure::Critical,
        }
    }
}

impl Pressure {
    /// Whether this class of work runs at this level.
    pub const fn allows(self, work: Work) -> bool {
        self as u8 <= work.last_level() as u8
    }
}
