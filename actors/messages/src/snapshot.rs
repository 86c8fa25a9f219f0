//! Messages between the snapshot actor and the tasks that carry its transfers. They hold no snapshot data.
//!
//! A task reports the outcome of one step, and the reply names the next. The actor pauses a task by delaying the reply.

use crate::peers::SendSnapshot;
use crate::{Index, MemberId, Reply};

/// Why a step failed, as far as that affects the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The receiver's disk is too full.
    NoSpace,
    /// The peer does not serve pages: it runs etcd.
    NoPages,
    /// The peer says that this member was removed.
    Removed,
    /// The peer rejected the request, and would reject it again.
    Rejected,
    /// Any other error. The request may succeed later.
    Other,
}

/// A failed step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What the actor decides by.
    pub kind: FailureKind,
    /// The text for the log and for the leader.
    pub reason: String,
}

/// To the transport: start sending a snapshot, and report each attempt with [`Attempted`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartSend {
    /// Identifies the transfer.
    pub id: u64,
    /// Raft's request.
    pub wanted: SendSnapshot,
}

/// The result of one catch-up request to a member, or of pushing an image to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The member has caught up.
    Arrived,
    /// The member is still receiving.
    InProgress,
    /// No response came.
    Unanswered,
    /// The transfer failed.
    Failed(FailureKind),
}

/// An attempt of an outgoing transfer has ended.
#[derive(Debug)]
pub struct Attempted {
    /// From [`StartSend`].
    pub id: u64,
    /// Its result.
    pub attempt: Attempt,
    /// True when the next attempt is due; false if the transfer is over.
    pub reply: Reply<bool>,
}

/// A member requests a page: which pin is it read from?
#[derive(Debug)]
pub struct FindPin<Pin> {
    /// The requesting member.
    pub member: MemberId,
    /// The applied index of the pin: the minimum for the first page, the exact value for later pages.
    pub index: Index,
    /// Whether the request is for the first page.
    pub is_first: bool,
    /// The pin taken after [`FoundPin::PinNow`].
    pub fresh: Option<Pin>,
    /// The decision.
    pub reply: Reply<FoundPin<Pin>>,
}

/// The reply to [`FindPin`].
#[derive(Debug, PartialEq, Eq)]
pub enum FoundPin<Pin> {
    /// Read from this pin.
    Use(Pin),
    /// Pin the current state and ask again.
    PinNow,
    /// This member does not have the requested state.
    Missing,
}

/// A page was read for a member, so its pin is kept for the next request.
#[derive(Debug)]
pub struct PageRead<Pin> {
    /// The requesting member.
    pub member: MemberId,
    /// The pin that the page came from.
    pub pin: Pin,
    /// Whether it was the last page.
    pub is_last: bool,
}

/// A leader asks this member to catch up, and repeats the request until the transfer is over.
#[derive(Debug)]
pub struct CatchUp {
    /// The leader.
    pub from: MemberId,
    /// Its log begins after this index.
    pub least: Index,
    /// Sent within a second.
    pub reply: Reply<CatchUpStatus>,
}

/// The reply to [`CatchUp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatchUpStatus {
    /// This member does not follow the sender.
    NotLeader,
    /// A transfer is running.
    InProgress,
    /// The transfer is over, or none was needed.
    Ended(Result<(), Failure>),
}

/// To the transport: fetch the first page from the leader, and report with [`Progress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartFetch {
    /// The leader.
    pub from: MemberId,
    /// The minimum applied index of the snapshot.
    pub least: Index,
}

/// An etcd member pushes an image. If it is accepted, the task spools it and reports with [`Progress`].
#[derive(Debug)]
pub struct AcceptImage {
    /// The sender.
    pub from: MemberId,
    /// The decision.
    pub reply: Reply<Result<(), ImageRefused>>,
}

/// Why a pushed image is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageRefused {
    /// This member does not follow the sender.
    NotLeader,
    /// Another transfer is running.
    Busy,
}

/// The store is damaged and the member cannot start. Sent at first, and again after each transfer.
#[derive(Debug)]
pub struct Rescue {
    /// The number of peer URLs that can be tried.
    pub sources: usize,
    /// Whether an image from an etcd member is acceptable.
    pub takes_etcd: bool,
    /// The decision.
    pub reply: Reply<RescueStep>,
}

/// The reply to [`Rescue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescueStep {
    /// Fetch the first page from the source at this position, and report with [`Progress`].
    Fetch(usize),
    /// The store is replaced.
    Done,
    /// This member was removed and must not start.
    Removed,
}

/// A step of the incoming transfer has ended. There is one such transfer at most.
#[derive(Debug)]
pub struct Progress {
    /// Its result.
    pub outcome: Outcome,
    /// The next step.
    pub reply: Reply<Step>,
}

/// What the task of the incoming transfer does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the fetched page to the staging engine, and fetch the next page meanwhile.
    StageAndFetch,
    /// Repeat the page request that failed.
    Refetch,
    /// Write the last page and verify the staged state.
    StageLast,
    /// Load an image into the staging engine and verify it. A rescue downloads the image first.
    StageImage,
    /// Offer the staged state to Raft.
    Offer,
    /// Switch the engine and the state machine to the staged state.
    Install,
    /// Have Raft reset its log.
    ResetLog,
    /// Put the staging engine in the place of the damaged store.
    Replace,
    /// Delete whatever is staged.
    Discard,
    /// The transfer is over.
    End(Result<(), Failure>),
}

/// The result of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A page has arrived.
    Fetched {
        /// Whether it is the last page.
        is_last: bool,
    },
    /// A page request failed. The staging engine is intact.
    FetchFailed(Failure),
    /// A pushed image with this applied index is on disk.
    Spooled(Index),
    /// Raft does not need the staged state.
    Declined,
    /// The step succeeded.
    Done,
    /// The step failed and cannot be repeated.
    Failed(Failure),
}
