//! Every bound of this crate, with the reason for its value.

use rusd_messages::{MemoryBudget, RaftBudget};

/// The bounds that shrink under a memory limit are shown here at their full size.
const AMPLE: RaftBudget = MemoryBudget::AMPLE.raft;

/// How far the commit index may run ahead of the applied one before proposals are turned down (G-11).
pub(crate) const APPLY_GAP_MAX: u64 = 5_000;

/// The same for lease revocations under the feature gate `PriorityRequest` (G-11): they free what others wait for.
pub(crate) const APPLY_GAP_PRIORITY_MAX: u64 = 10_000;

/// Proposals of this member that may wait for their entry: ten times what a thousand busy clients need.
pub const WAITING_MAX: usize = 16_384;

/// Bytes of proposals that may be held back while a write is in flight or no leader is known.
pub const HELD_BYTES_MAX: usize = AMPLE.held;

/// Bytes that may be in the log without being committed, so that a leader without a quorum does not fill its memory.
pub(crate) const UNCOMMITTED_BYTES_MAX: usize = AMPLE.uncommitted;

/// Entries of one append batch.
pub(crate) const WRITE_BATCH_ENTRIES_MAX: usize = 4_096;

/// Entries of one Apply batch: small enough that the state machine turns to other messages often.
pub(crate) const APPLY_BATCH_ENTRIES_MAX: usize = 512;

/// Entries handed to the state machine and not yet applied. Below `APPLY_GAP_MAX`: the gap is what callers
/// see as an error, the credit is what bounds the queue.
pub const APPLY_CREDIT_ENTRIES: usize = 2_048;

/// Bytes of entries that are on disk, and kept in memory while the state machine has yet to get them. A member whose
/// state machine lags for long reads them again.
pub const TAIL_UNAPPLIED_BYTES: usize = AMPLE.tail_unapplied;

/// Bytes of entries that are kept for a member that is behind. One that is further behind is sent a snapshot.
pub(crate) const LAG_BYTES_MAX: u64 = 1 << 30;

/// A returning member that has missed fewer bytes gets the log. One window of appends has them all.
pub(crate) const SNAPSHOT_LAG_BYTES_MIN: u64 = 32 << 20;

/// Otherwise it gets a snapshot if the log is so many times as large. A snapshot has fixed costs, and can fail.
pub(crate) const SNAPSHOT_GAIN_MIN: u64 = 4;

/// Bytes of entries that are kept for a member while a snapshot is sent to it. Beyond that, it needs another one.
pub(crate) const SENDING_BYTES_MAX: u64 = 4 << 30;

/// Bytes of entries that are retained for a backup that is behind. Beyond that, it starts again from a base snapshot.
pub(crate) const BACKUP_BYTES_MAX: u64 = 1 << 30;

/// A truncation waits this long for entries that are written anyway; then it is written alone.
pub(crate) const TRUNCATION_DELAY_MS_MAX: u64 = 1_000;

/// Readies whose messages may wait for the disk. Only a stalled disk makes so many.
pub(crate) const AFTER_PERSIST_MAX: usize = 1_024;

/// Reads that may wait for a ReadIndex round.
pub(crate) const READS_WAITING_MAX: usize = 65_536;

/// Rounds that a member starts in one round trip for plain reads. Fewer than twice as many are in flight.
pub(crate) const READ_ROUNDS_PER_TRIP_MAX: u64 = 8;

/// The distance that pays for one more round in each round trip. It bounds overlapping rounds to 2,000 a second.
pub(crate) const READ_ROUND_SPACING_US: u64 = 500;

/// Rounds that a leader has in flight for urgent reads. Further reads share the next free one.
pub(crate) const URGENT_ROUNDS_MAX: u64 = 64;

/// Urgent reads that wake Raft before their sender's thread is idle. Each wake-up starts a round.
pub(crate) const URGENT_BATCH_MAX: usize = 1_024;

/// A ReadIndex round is repeated after this long: a leader that has committed nothing in its term drops it.
pub(crate) const READ_INDEX_RETRY_MS: u64 = 500;

/// The longest promise not to vote, for a read lease. A member that restarts after a crash waits this long, whatever
/// its election timeout is or was. A later build must not raise it without a new capability.
pub const PROMISE_MS_MAX: u64 = 800;

/// A promise lasts this share of the election timeout, so that it expires before the member would campaign.
pub(crate) const PROMISE_PERCENT: u64 = 80;

/// A read lease lasts this share of a promise. The leader's clock may run that slowly, relative to a follower's.
pub const READ_LEASE_PERCENT: u64 = 80;

/// A member campaigns only while at most this many committed entries wait to be applied: raft-rs reads all of them into
/// memory to look for membership changes.
pub const CAMPAIGN_GAP_MAX: u64 = 1_000;

/// Entries between two lines in the log while a member that starts applies what it finds there.
pub(crate) const REPLAY_REPORT_ENTRIES: u64 = 100_000;

/// The shell drives the core at the latest after this many inputs of one mailbox run: a flood of messages
/// would otherwise put off the scheduled drive.
pub const DRIVE_INPUTS_MAX: usize = 256;

/// As [`DRIVE_INPUTS_MAX`], in bytes.
pub(crate) const DRIVE_BYTES_MAX: usize = 1 << 20;

/// Proposals or reads that a busy client thread collects before Raft gets them: well under a millisecond of its work.
pub(crate) const DEFERRED_BATCH_MAX: usize = 32;

/// The shell yields its thread to the readers of peer streams at the latest after this many inputs: a few milliseconds.
pub(crate) const YIELD_INPUTS_MAX: usize = 4_096;

/// A batch of at most this many bytes is written by a sole voter's Raft thread, and briefly awaited by a follower's.
pub const INLINE_BYTES_MAX: usize = 1 << 20;

/// Largest message of entries to another member (O-08).
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Messages of entries to another member that may be unacknowledged: 32 MiB in all. One that comes back from far behind
/// would else be sent whatever it lacks, at once. While the window is full, what is proposed shares messages.
pub const INFLIGHT_MESSAGES_MAX: usize = AMPLE.inflight_messages;

/// The most heartbeat intervals between two resends to a follower that drops its entries.
pub(crate) const FULL_WINDOW_HEARTBEATS: usize = 10;

/// No election leads to such a term, and no write to such an index: there is room above them to count on.
pub(crate) const TERM_MAX: u64 = 1 << 62;

/// See [`TERM_MAX`].
pub(crate) const INDEX_MAX: u64 = 1 << 62;

/// Read rounds that a leader has in flight: its own urgent ones, and the plain ones of 64 other members.
pub(crate) const READ_ROUNDS_MAX: usize = 1_024;

/// What another member may call a read round; etcd needs 8 bytes, this program 24.
pub(crate) const ROUND_NAME_BYTES_MAX: usize = 256;

/// Size at which the log goes on in a new segment.
pub const SEGMENT_BYTES: u64 = 32 << 20;

/// Segments beyond this size in all are removed once the log has been truncated below them.
pub(crate) const PURGE_THRESHOLD_BYTES: u64 = 64 << 20;

/// Proposals in the mailbox. The core refuses by its own measures; this one only keeps a stalled thread
/// from collecting messages without end.
pub(crate) const PROPOSE_QUEUE: usize = 16_384;

/// Reads in the mailbox.
pub(crate) const READ_INDEX_QUEUE: usize = 16_384;

/// Credits coming back: at most one message for each batch on its way, which credits bound.
pub(crate) const APPLIED_QUEUE: usize = 4_096;

/// Messages of which only the latest matters, or which come one at a time.
pub(crate) const CONTROL_QUEUE: usize = 64;

/// Membership changes of other members that wait for their turn.
pub(crate) const FORWARDED_CHANGES_MAX: usize = 64;

/// Messages of other members in the mailbox. Their bytes are bounded for each connection.
pub(crate) const STEP_QUEUE: usize = 16_384;
