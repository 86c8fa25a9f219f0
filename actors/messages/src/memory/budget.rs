//! Every bound that follows from the memory limit.
//!
//! ```text
//!   limit = resident + replication + background + index
//! ```
//!
//! | Part | Holds | When it is full |
//! |---|---|---|
//! | resident | The program, caches and rings | They evict |
//! | replication | Entries between the log and the engine. They cannot be rejected | The step before waits |
//! | background | The backup's uploads, and the pages of copies, hashes and scrubs | They work in steps of this size |
//! | index | The key index. It gets the rest | The member warns, and later rejects writes |
//!
//! Clients have no part of their own. Their pools borrow what these four leave unused, so a large message is admitted
//! only if the measured use has room for it too.

use super::MemoryLimit;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The threads, stacks and tables of an idle member.
const PROGRAM_BYTES: usize = 16 * MIB;
/// The log's index takes up to this for each entry.
const LOG_ENTRY_BYTES: usize = 96;
/// The replication part is computed for a cluster of three.
const PEERS: usize = 2;
/// One page each for a defragmentation, a checkpoint, a hash and a scrub.
const PAGES_BYTES: usize = 4 * MIB;
/// An idle connection with one watch, without TLS.
const CONNECTION_BYTES: usize = 32 * KIB;

const fn min(a: usize, b: usize) -> usize {
    if a < b { a } else { b }
}

const fn max(a: usize, b: usize) -> usize {
    if a > b { a } else { b }
}

/// See the module. A field counts bytes, unless its name or its comment says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The limit that it divides.
    pub limit: MemoryLimit,
    /// The log and its transport.
    pub raft: RaftBudget,
    /// The state machine, the engine and the watch hub.
    pub store: StoreBudget,
    /// Connections, calls and their messages.
    pub clients: ClientBudget,
    /// Work that no client waits for.
    pub background: BackgroundBudget,
    /// The key index that leaves room for all other parts at once.
    pub index: usize,
}

/// A part of [`MemoryBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftBudget {
    /// Proposals in Raft's mailbox.
    pub propose_queue: usize,
    /// Proposals that are held back while a write is in flight, or no leader is known.
    pub held: usize,
    /// Entries that are not committed.
    pub uncommitted: usize,
    /// One append to the log.
    pub write_batch: usize,
    /// Entries on disk that stay in memory until they are applied.
    pub tail_unapplied: usize,
    /// Applied entries that stay in memory.
    pub tail_keep: usize,
    /// Committed entries that wait for credit.
    pub committed_queue: usize,
    /// One batch for the state machine.
    pub apply_batch: usize,
    /// All batches that the state machine has not applied.
    pub apply_credit: usize,
    /// Unacknowledged messages to one member, of up to 1 MiB each.
    pub inflight_messages: usize,
    /// Committed entries that a follower takes ahead of its state machine.
    pub unapplied_entries: usize,
    /// Entries that are kept for a member that is behind.
    pub lag_entries: usize,
    /// Entries that are kept while a snapshot is sent.
    pub sending_entries: usize,
    /// Entries that are kept for a backup that is behind.
    pub backup_entries: usize,
    /// Entries that a single member keeps before it writes a checkpoint.
    pub checkpoint_entries: usize,
    /// The queues to one member: control, answers, proposals and entries.
    pub lanes: [usize; 4],
    /// Messages of one peer stream that wait for Raft.
    pub peer_stream: usize,
    /// Messages in requests of their own that wait for Raft.
    pub peer_requests: usize,
}

impl RaftBudget {
    const fn of(limit: MemoryLimit) -> Self {
        // With fewer, a short absence under load would cost a snapshot.
        let lag_entries_min = min(1 << 17, limit.share(2 << 10));
        let lag_entries = max(limit.scale_usize(1 << 19), lag_entries_min);
        Self {
            propose_queue: limit.scale_buffer(64 * MIB),
            held: max(limit.scale_usize(128 * MIB), 8 * MIB),
            uncommitted: max(limit.scale_usize(64 * MIB), 8 * MIB),
            write_batch: limit.scale_buffer(8 * MIB),
            tail_unapplied: limit.scale_usize(64 * MIB),
            tail_keep: limit.scale_buffer(4 * MIB),
            committed_queue: limit.scale_buffer(8 * MIB),
            apply_batch: limit.scale_buffer(4 * MIB),
            apply_credit: limit.scale_buffer(16 * MIB),
            inflight_messages: limit.scale_buffer(32),
            unapplied_entries: limit.scale_buffer(1 << 18),
            lag_entries,
            sending_entries: max(limit.scale_usize(1 << 22), 2 * lag_entries),
            backup_entries: max(limit.scale_usize(1 << 20), 2 * lag_entries),
            checkpoint_entries: limit.scale_buffer(1 << 18),
            lanes: [
                limit.scale_buffer(MIB),
                limit.scale_buffer(4 * MIB),
                limit.scale_buffer(64 * MIB),
                limit.scale_buffer(64 * MIB),
            ],
            peer_stream: limit.scale_usize(32 * MIB),
            peer_requests: limit.scale_usize(128 * MIB),
        }
    }
}

/// A part of [`MemoryBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreBudget {
    /// The default cache of the engines `store` and `redb`.
    pub engine_cache: usize,
    /// Recent records that the engine has too.
    pub record_ring: usize,
    /// Records that the engine does not have yet.
    pub unwritten: usize,
    /// The events of one revision, or of one batch of entries.
    pub events: usize,
    /// A delete of so many keys lists none of them.
    pub bulk_delete_keys: usize,
    /// Records that a compaction sorts at once. They take a twentieth of the limit, which the reserve has.
    pub compaction_records: usize,
    /// Events in the hub's mailbox.
    pub watch_queue: usize,
    /// Recent events, with the default `--watch-ring-bytes`.
    pub watch_ring: usize,
    /// One watch response, or one page of history.
    pub watch_batch: usize,
    /// The largest file that a start reads into the kernel's page cache. The kernel can reclaim those pages.
    pub warm_file: usize,
}

impl StoreBudget {
    const fn of(limit: MemoryLimit) -> Self {
        let cache_min = min(limit.share(32), 32 * MIB);
        Self {
            engine_cache: min(max(limit.share(256), cache_min), 1024 * MIB),
            record_ring: limit.scale_buffer(8 * MIB),
            unwritten: limit.scale_buffer(32 * MIB),
            events: min(limit.share(32), 1024 * MIB),
            bulk_delete_keys: limit.scale_buffer(10_000),
            compaction_records: limit.share(KIB as u64),
            watch_queue: limit.scale_usize(64 * MIB),
            watch_ring: limit.scale_buffer(8 * MIB),
            watch_batch: limit.scale_buffer(MIB),
            warm_file: match limit.0 {
                Some(_) => limit.share(2),
                None => 0,
            },
        }
    }
}

/// A part of [`MemoryBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientBudget {
    /// Connections that are accepted whatever the memory use.
    pub connections: usize,
    /// Connections that are accepted while memory is ample.
    pub connections_max: usize,
    /// What the kernel may hold unsent for one connection. Bytes in flight do not count, so distance costs no speed.
    pub socket_unsent: usize,
    /// Open calls.
    pub calls: usize,
    /// Running lease renewals, of all clients or of one follower.
    pub renewals: usize,
    /// What one call may have queued for its connection.
    pub call_buffer: usize,
    /// Large requests.
    pub requests: usize,
    /// Large requests that wait. Their windows hold as much as the pool.
    pub requests_waiting: usize,
    /// Large responses.
    pub responses: usize,
    /// Large messages of streams.
    pub streams: usize,
    /// Read buffers of WebSockets.
    pub websockets: usize,
    /// Responses that readers have begun.
    pub reads: usize,
    /// The response to one write.
    pub write_response: usize,
    /// One message of a `RangeStream`.
    pub range_chunk: usize,
    /// Compares and operations of one transaction.
    pub txn_parts: usize,
    /// The cost of the writes that a member has in Raft.
    pub write_window: usize,
    /// Places for writes that wait: three quarters of the calls.
    pub write_places: usize,
    /// Registered watches.
    pub watches: usize,
    /// Watch responses that clients have not read.
    pub unread_events: usize,
    /// The events in the queues of all watch streams.
    pub queued_events: usize,
    /// Earlier pages of history that replaying watchers share. 32 MiB hold about 750 updates of pods.
    pub shared_pages: usize,
    /// Records of the audit log that are not written yet.
    pub audit: usize,
}

impl ClientBudget {
    const fn of(limit: MemoryLimit) -> Self {
        let (connections, whole) = (limit.share(128 << 10), limit.share(1));
        let ample = whole - 2 * MemoryBudget::reserve(whole as u64) as usize;
        Self {
            connections,
            connections_max: max(connections, (ample - PROGRAM_BYTES) / CONNECTION_BYTES),
            socket_unsent: limit.scale_usize(512 * KIB),
            calls: limit.scale_usize(100_000),
            renewals: limit.scale_buffer(8192),
            call_buffer: limit.scale_buffer(400 * KIB),
            requests: limit.scale_usize(512 * MIB),
            requests_waiting: limit.scale_usize(8192),
            responses: limit.scale_usize(1024 * MIB),
            streams: limit.scale_usize(512 * MIB),
            websockets: limit.scale_usize(256 * MIB),
            reads: limit.scale_usize(256 * MIB),
            write_response: limit.share(4),
            range_chunk: limit.share(128),
            txn_parts: limit.share(8 << 10),
            write_window: limit.scale_usize(32 * MIB),
            write_places: limit.scale_usize(75_000),
            watches: limit.scale_usize(256 * MIB),
            unread_events: limit.scale_usize(256 * MIB),
            queued_events: limit.share(16),
            shared_pages: min(limit.share(128), 32 * MIB),
            audit: max(limit.scale_usize(64 * MIB), 16 * MIB),
        }
    }
}

/// A part of [`MemoryBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackgroundBudget {
    /// One segment of the backup. An upload holds it up to four times.
    pub segment: usize,
    /// One pack of segments. A merge holds it twice.
    pub pack: usize,
    /// What a test restore may allocate between two checks of the spare memory. It borrows that, and its index.
    pub restore_step: usize,
}

impl BackgroundBudget {
    const fn of(limit: MemoryLimit) -> Self {
        Self {
            segment: min(limit.share(64), 8 * MIB),
            pack: min(limit.share(32), 16 * MIB),
            restore_step: 32 * MIB,
        }
    }
}

impl MemoryBudget {
    /// The budget without a limit: every bound has its full size.
    pub const AMPLE: Self = Self::of(MemoryLimit::NONE);

    /// Divides a limit.
    pub const fn of(limit: MemoryLimit) -> Self {
        let mut budget = Self {
            limit,
            raft: RaftBudget::of(limit),
            store: StoreBudget::of(limit),
            clients: ClientBudget::of(limit),
            background: BackgroundBudget::of(limit),
            index: 0,
        };
        let whole = limit.share(1);
        // Writes are slowed down a quarter of the reserve below it.
        let unused = Self::reserve(whole as u64) as usize / 4 * 5;
        let work = max(budget.replication() + budget.background(), unused);
        budget.index = whole.saturating_sub(budget.resident() + work);
        budget
    }

    /// The top of a limit, which only work that cannot be rejected may use.
    #[inline(always)]
    pub const fn reserve(limit_bytes: u64) -> u64 {
        let (wanted, most) = ((32 << 20) + limit_bytes / 16, limit_bytes / 3);
        if wanted < most { wanted } else { most }
    }

    /// The size of the watch hub's ring, if `--watch-ring-bytes` is `configured`.
    pub const fn watch_ring(&self, configured: usize) -> usize {
        self.limit.scale_buffer(configured)
    }

    const fn resident(&self) -> usize {
        let Self { raft, store, .. } = self;
        let rings = store.record_ring + store.watch_ring + raft.tail_keep;
        PROGRAM_BYTES + store.engine_cache + rings + raft.lag_entries * LOG_ENTRY_BYTES
    }

    /// Proposals are not in it: the write window admits them, and their requests hold their memory.
    const fn replication(&self) -> usize {
        let Self { raft, store, .. } = self;
        let peers = PEERS * (raft.inflight_messages * MIB + raft.peer_stream) + raft.peer_requests;
        let log = raft.uncommitted + raft.write_batch + raft.tail_unapplied + raft.committed_queue;
        peers + log + raft.apply_credit + store.unwritten + store.events + store.watch_queue
    }

    const fn background(&self) -> usize {
        4 * self.background.segment + 2 * self.background.pack + PAGES_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(mebibytes: usize) -> MemoryBudget {
        MemoryBudget::of(MemoryLimit::of_bytes((mebibytes * MIB) as u64))
    }

    fn parts(it: &MemoryBudget) -> [usize; 4] {
        [it.resident(), it.replication(), it.background(), it.index]
    }

    /// docs/dev/memory.md shows these numbers.
    #[test]
    fn the_parts_add_up_to_the_limit() {
        for (limit, expected) in [
            (128, [28, 38, 20, 41]),
            (1024, [80, 256, 68, 620]),
            (4096, [116, 640, 68, 3272]),
        ] {
            let parts = parts(&of(limit));
            assert_eq!(parts.map(|it| it / MIB), expected, "{limit} MiB");
            assert_eq!(parts.iter().sum::<usize>(), limit * MIB);
        }
    }

    #[test]
    fn any_limit_leaves_the_index_a_share_that_holds_each_pool() {
        for limit in (128..8192).step_by(16).chain([1 << 16, 1 << 20]) {
            let budget = of(limit);
            assert!(parts(&budget).iter().sum::<usize>() <= limit * MIB);
            assert!(budget.index >= limit * MIB * 3 / 10, "{limit} MiB");
            let it = budget.clients;
            let pools = [it.requests, it.responses, it.streams, it.websockets];
            let others = [
                it.reads,
                it.watches,
                it.unread_events,
                it.queued_events,
                it.shared_pages,
                it.audit,
            ];
            let largest = pools.into_iter().chain(others).max();
            assert!(largest <= Some(budget.index), "{limit} MiB");
        }
    }
}
