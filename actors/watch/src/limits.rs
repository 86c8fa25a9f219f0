//! The bounds of the hub, each with the reason for its value.

use rusd_messages::MemoryBudget;
use rusd_messages::watch::SinkLimits;

/// Live revisions that are matched and sent together. A backlog is bounded by [`BATCH_BYTES`] alone.
pub(crate) const BATCH_REVISIONS: usize = 1000;
/// So many revisions that come together are still sent one by one, as etcd does with live events: clients whose writes
/// do not come in floods get a response for each. More than that are merged, which costs all of them less.
pub(crate) const APART_REVISIONS: usize = 8;
/// Bytes of events that are matched and sent together. One response holds at most this and one revision more:
/// small enough for the 4 MiB at which many clients refuse a message, large enough that its own cost vanishes.
pub const BATCH_BYTES: usize = MemoryBudget::AMPLE.store.watch_batch;
/// Bytes of a page of history: what one response can hold.
pub const PAGE_BYTES: usize = BATCH_BYTES;
/// Bytes of recent revisions that are kept while anybody watches, unless `--watch-ring-bytes` says otherwise: a second
/// of heavy writing.
pub const RING_BYTES: usize = MemoryBudget::AMPLE.store.watch_ring;
/// Recent revisions that are kept, so that small ones do not make the ring long.
pub(crate) const RING_REVISIONS: usize = 16 * 1024;
/// Pages taken from the ring before other messages get their turn.
pub(crate) const ROUNDS_PER_TURN: usize = 8;
/// One page of history in so many is chosen round-robin. That adds at most half to the cost of one shared pass.
pub(crate) const ROUND_ROBIN_PAGES: u64 = 3;
/// A stream whose queue does not drain to half in this time keeps no compacted history.
pub const STALLED_MS: u64 = 20_000;

/// A stream's queue. It is short, because queued responses are not merged, and a response costs a client as much as
/// several events. The backlog of a slow client waits in the ring, and comes in one response per watch. The bytes are
/// what a client that has stopped reading can hold back.
pub const SINK: SinkLimits = SinkLimits {
    responses: 128,
    bytes: 2 << 20,
    requests: 64,
};

/// What all watches may take: each its own part, and each distinct range its keys. Room for a million watches; a client
/// that asks for one more is told `too many requests`.
pub const WATCHES_BYTES: usize = MemoryBudget::AMPLE.clients.watches;
/// What a watch takes, about, with its places in maps and queues. One that compaction has ended and its client has not
/// cancelled counts as much.
pub const WATCH_BYTES: usize = 256;

/// Batches of revisions that wait for the hub. Beyond this the state machine says only how far it is, and the
/// hub reads history.
pub(crate) const COMMITTED_QUEUE: usize = 64;
/// Streams that wait to be opened; further ones wait at the port.
pub(crate) const OPEN_QUEUE: usize = 4096;
/// Requests of streams. Never the bound in force: each stream has its credits ([`SINK`]).
pub const REQUEST_QUEUE: usize = 4096;
/// One notice per stream is under way at most, so this is never the bound in force.
pub(crate) const NOTICE_QUEUE: usize = 4096;
/// Rare messages of the state machine, none of which may be lost.
pub(crate) const NEWS_QUEUE: usize = 64;
/// Ticks are coalesced: the next one says all.
pub(crate) const TICK_QUEUE: usize = 1;
