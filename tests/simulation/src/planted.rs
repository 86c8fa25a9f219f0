//! Bugs planted in the simulated host, to see that the checks find them. None of them touches the product.

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// The log's writer says that a batch is durable without having synced it.
    SkippedSync,
    /// Callers are answered while readers still see the view of before.
    ReplyBeforeView,
    /// The applied index is not in the same batch as what it stands for, so that entries are applied again.
    AppliedTwice,
    /// Raft is told that the engine is durable as soon as it is written.
    TruncatedAboveDurable,
    /// The record of a key keeps its old lease when it is put again without one.
    LostDetachment,
    /// What the hub's queue refused is forgotten.
    SkippedEvent,
    /// Raft is told that a batch is durable before it is written.
    AcknowledgedBeforeWritten,
    /// The compacted revision is lost in a crash.
    ForgottenCompaction,
    /// The lease timer's clock runs fast.
    EarlyExpiry,
    /// When a login is applied, the auth core compares with the password as it was when the login was proposed.
    LoginMissesPasswordChange,
    /// Only the thread of Raft looks whether a request has waited too long.
    DeadlineKeptByRaft,
    /// A defragmentation that is under way misses the batches that come meanwhile.
    CopyWithoutBatches,
    /// A leader takes entries for replicated as soon as it has sent them, and so answers before they are committed.
    AcknowledgedBeforeCommit,
    /// Raft is told that a vote is durable before it is written.
    VoteBeforeWritten,
    /// A leader reads without asking whether it still leads.
    ReadWithoutReadIndex,
    /// The read rounds of a member all have the same name: the answer to one passes for that to the newest.
    RepeatedReadContext,
    /// A forwarded proposal is delivered twice.
    RepeatedProposal,
    /// A message of an earlier term is given the term of its receiver.
    StaleMessageWithNewTerm,
    /// Raft starts with the founders, whoever the members are by now.
    ForgottenConfiguration,
    /// Raft starts with every member whose addition was applied, even if it was turned down.
    RefusedChangeComesBack,
    /// Revocations do not say in which term their timer led, and so reach the next leader.
    RevocationByDeposedLeader,
    /// A read round is taken for proof of leadership, though those of followers are confirmed too.
    RenewalByDeposedLeader,
    /// A follower forwards a renewal to its former leader, in that one's term, and does not check its own.
    RenewalInFormerTerm,
    /// The log is cut as far as this member's engine allows, whatever Raft keeps for followers.
    TruncatedWhatFollowersNeed,
    /// An engine that came from another member does not say so.
    InstallWithoutMarker,
    /// The receiver's core takes its offer for accepted, though Raft was never asked.
    InstallWithoutOffer,
    /// The sender's core does not report a failed transfer to Raft.
    UnreportedSnapshotFailure,
    /// A removed member exits after a second, although the remaining voters have not stored its removal.
    ExitWithoutQuorum,
    /// No pin expires.
    PinNeverReleased,
    /// The recovery decision takes the log's term at the installed index for the snapshot's.
    RecoveryWithoutTermCheck,
    /// Hub, lease timer, members and compactor are not told of an install.
    ForgottenReset,
    /// A member ignores the report of its removal while some other member still lists it.
    ContradictedRemoval,
    /// A watch whose stream broke goes on one revision late.
    ResumedOneOff,
    /// A hash passes for comparable, whatever compacted revision it was computed under.
    HashOfAnotherCompaction,
    /// The initial corruption check takes a member without a hash for one with other keys.
    SilenceFailsInitialCheck,
    /// The consistency core ignores what was collected, so that a check stays in its first run.
    CheckThatNeverEnds,
    /// The quorum check takes every member for connected.
    QuorumCountsDisconnected,
    /// NOSPACE is cleared as soon as the store is below its quota.
    NospaceClearedAtQuota,
    /// The core that clears NOSPACE takes its first request for in flight forever.
    DisarmNeverFinished,
    /// A leader keeps its read lease, and renews it, after it has sent `MsgTimeoutNow`.
    LeaseIgnoresTransfer,
    /// A leader takes up its read lease again when a transfer is aborted.
    LeaseReturnsAfterTransfer,
    /// A process votes at once, though the one before it has promised not to.
    LeaseWithoutRestartWait,
    /// A lease read does not look at the clock.
    LeaseNeverExpires,
    /// A lease read does not wait for the commit index.
    LeaseReadOfAppliedState,
    /// The engine writer does not wait for the log.
    StoredAheadOfLog,
    /// A leader counts a receipt as an acknowledgement.
    ReceiptTakenForAck,
    /// A bound proposal is appended in any term, or relayed.
    BindingIgnored,
    /// A message with entries is attributed to another process than its sender.
    SenderMisnamed,
    /// The transport accepts a process that Raft has judged to have lost its data.
    LostDataAccepted,
    /// No bug, but a broken assumption: some clocks run at less than a third of the rate of others.
    DriftBeyondBound,
}
