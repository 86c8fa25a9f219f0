//! Decides what a member does about its free disk space. [`Volume`] defines the margins.
//!
//! Housekeeping gives way first: the checkpoint, and the log that is retained for it, for other members and for the
//! backup. Writes are refused only if the data would not fit without those. Meanwhile they wait. `plan` decides what
//! that means in a cluster.

#[cfg(test)]
mod model;
mod plan;
#[cfg(test)]
mod tests;

pub use plan::{PAUSE, Peers, Plan, Spending};
use rusd_storage::engine::Volume;

/// A burst of large writes can use up the reserve of a smaller file system.
pub const SUPPORTED_BYTES_MIN: u64 = 256 << 20;
/// The log pauses with less free space, even if the quorum needs it. This holds the largest append, twice.
const EXHAUSTED_BYTES: u64 = 4 << 20;
/// Housekeeping that has not given way after this long cannot, and counts as data.
const GIVE_WAY_MS: u64 = 30_000;
/// A removed file takes its space until it is closed. That is expected within this time.
const RELEASE_MS: u64 = 10_000;
/// Until its log pauses, a follower takes this much at a time. Deletes and compaction must reach it.
const UNPERSISTED_BYTES_MIN: u64 = 256 << 10;

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The file system of the storage.
    pub storage: Volume,
    /// That of the log, if it is another one.
    pub log: Option<Volume>,
    /// What the live engine takes on the disk.
    pub engine_bytes: u64,
    /// The part of that which holds nothing, if the engine can tell.
    pub unused_bytes: Option<u64>,
    /// Whether the engine writes to the space that compaction has freed. sled grows its file first.
    pub reuses_space: bool,
    /// The size of the data, before compression.
    pub logical_bytes: u64,
    /// The part of the data that the engine has yet to be given.
    pub unwritten_bytes: u64,
    /// The entries of the log that the engine has not persisted. It may have them in memory.
    pub unpersisted_bytes: u64,
    /// The size of the checkpoint.
    pub checkpoint_bytes: u64,
    /// Engines that are being written or removed.
    pub copies_bytes: u64,
    /// The size of the Raft log.
    pub log_bytes: u64,
}

/// What follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Housekeeping must give way.
    pub is_short: bool,
    /// The data does not fit, even without housekeeping.
    pub(crate) is_full: bool,
    /// It fits with room to spare, so that NOSPACE may be cleared.
    pub has_room: bool,
    /// The bytes of requests that may be admitted before the next measurement.
    pub(crate) budget_bytes: u64,
    /// What may be written to the storage, once housekeeping has given way.
    pub(crate) room_bytes: u64,
    /// The log that may be retained for a checkpoint.
    pub kept_bytes_max: u64,
    /// The log that may be retained for others while space is short.
    pub(crate) retained_bytes_max: u64,
    /// How far a follower's log may be ahead of what its engine has persisted.
    pub(crate) unpersisted_bytes_max: u64,
    /// That limit is near. The engine may not persist by itself, because entries can be large and write little.
    pub wants_persist: bool,
    /// What a purge of the log may copy.
    pub(crate) purge_bytes_max: u64,
    /// The log may keep a spare segment.
    pub(crate) has_room_for_spare: bool,
}

/// See the module.
#[derive(Debug)]
pub struct Space {
    segment_bytes: u64,
    is_short: bool,
    was_tight: bool,
    has_room_for_spare: bool,
    /// Since when writes have been waiting for housekeeping to give way.
    blocked_since_ms: Option<u64>,
    /// The engine's size on disk, and the largest logical size since it last shrank.
    peak: (u64, u64),
    removals: Removals,
    previous: Option<plan::Previous>,
    has_failed: bool,
}

/// Engines and checkpoints that were removed, and whose space is not free yet.
#[derive(Debug, Default)]
struct Removals {
    /// The size of the storage's files and the free space, at the last measurement.
    last: (u64, u64),
    bytes: u64,
    until_ms: u64,
}

impl Removals {
    fn pending_bytes(&mut self, now_ms: u64, usage: &Usage) -> u64 {
        let files = usage.engine_bytes + usage.copies_bytes + usage.checkpoint_bytes;
        let free = usage.storage.free_bytes;
        let (files_before, free_before) = std::mem::replace(&mut self.last, (files, free));
        if now_ms >= self.until_ms {
            self.bytes = 0;
        }
        let removed = files_before.saturating_sub(files);
        if removed > usage.storage.floor_bytes() {
            (self.bytes, self.until_ms) = (self.bytes + removed, now_ms + RELEASE_MS);
        }
        self.bytes = self.bytes.saturating_sub(free.saturating_sub(free_before));
        self.bytes
    }
}

/// The size of the log's segments. On a small file system, the log must stay within half of the reserve.
pub fn segment_bytes(configured: u64, volume: Volume) -> u64 {
    configured.min((volume.total_bytes / 64).max(1 << 20))
}

/// The bytes after which the engine is persisted. Until then they may be in its memory, where no measurement sees them.
pub(crate) fn persist_bytes(configured: u64, volume: Volume) -> u64 {
    match volume.total_bytes / 8 > volume.reserve_bytes() {
        true => configured,
        false => configured.min(volume.reserve_bytes() / 4),
    }
}

/// Whether a start gives up the checkpoint and the applied log. The replay could fail before housekeeping gives way.
pub(crate) fn is_too_full_to_replay(volume: Volume) -> bool {
    volume.free_bytes < volume.reserve_bytes()
}

/// What a purge of the log on this volume may copy.
pub(crate) fn purge_bytes_max(volume: Volume) -> u64 {
    volume.free_bytes / 4
}

/// The log's volume, unless it is that of the storage. Directories on one device can have different project quotas.
pub fn log_volume(storage: Volume, log: Volume, is_same_device: bool) -> Option<Volume> {
    let is_shared = is_same_device
        && storage.total_bytes == log.total_bytes
        && storage.free_bytes.abs_diff(log.free_bytes) < log.floor_bytes();
    (!is_shared).then_some(log)
}

impl Usage {
    /// The free space below which the storage and the log are short. A shortage ends only with one more reserve, so
    /// that the state does not flap.
    pub fn wanted_bytes(&self, is_short: bool) -> (u64, u64) {
        let wanted = |it: Volume| it.margin_bytes() + u64::from(is_short) * it.reserve_bytes();
        let log = self.log.unwrap_or(self.storage);
        (wanted(self.storage) + self.rewrite_bytes(), wanted(log))
    }

    /// The largest snapshot that causes no shortage of space or memory. The new engine may take twice the size of its
    /// data. The key index of small records is larger than they are.
    fn snapshot_room_bytes(&self, spare_memory_bytes: u64) -> u64 {
        let (wanted, _) = self.wanted_bytes(true);
        (self.storage.free_bytes.saturating_sub(wanted) / 2).min(spare_memory_bytes / 4)
    }

    /// What an engine that reuses no space needs for a defragmentation.
    fn rewrite_bytes(&self) -> u64 {
        u64::from(!self.reuses_space) * self.logical_bytes
    }

    /// Whether one more append could fill a file system.
    fn is_exhausted(&self) -> bool {
        let pending = self.unpersisted_bytes.max(self.unwritten_bytes);
        let lacks =
            |it: Volume, bytes| it.free_bytes < bytes + it.floor_bytes().min(EXHAUSTED_BYTES);
        lacks(self.storage, pending) || self.log.is_some_and(|it| lacks(it, 0))
    }

    /// The size of the data that the engine has, before compression.
    fn written_bytes(&self) -> u64 {
        self.logical_bytes.saturating_sub(self.unwritten_bytes)
    }

    /// What stays free even if the engine can reuse no page yet. Pages that a compaction has freed stay taken until
    /// later commits are persisted and no reader needs them. A purge of the log may copy the pending entries too.
    fn certain_bytes(&self) -> u64 {
        let pending = self.unpersisted_bytes.max(self.unwritten_bytes);
        (self.storage.free_bytes).saturating_sub(self.storage.floor_bytes() + 2 * pending)
    }

    /// A follower cannot refuse writes. It takes them in parts that fit the log and the engine together.
    fn unpersisted_bytes_max(&self) -> u64 {
        let room = |it: Volume| it.free_bytes.saturating_sub(it.floor_bytes());
        let room = room(self.storage).min(room(self.log.unwrap_or(self.storage)));
        (room / 4).max(UNPERSISTED_BYTES_MIN)
    }
}

/// What the unwritten data will take on the disk, if it is stored as densely as the rest.
fn incoming_bytes(usage: &Usage, reusable: u64) -> u64 {
    let (written, in_use) = (
        usage.written_bytes(),
        usage.engine_bytes.saturating_sub(reusable),
    );
    let stored = u128::from(in_use.min(2 * written));
    (u128::from(usage.unwritten_bytes) * stored / u128::from(written.max(1))) as u64
}

/// What may be written to a file system.
#[derive(Clone, Copy)]
struct Capacity {
    now: u64,
    /// Once housekeeping has given way.
    eventually: u64,
    /// There is enough to spare that a full member does not flap if it resumes.
    has_room: bool,
}

/// What a file system holds besides live data.
#[derive(Clone, Copy, Default)]
struct Spare {
    /// Unused pages of the engine.
    reusable: u64,
    /// Free space that must stay free, because only a rewrite of the engine gives space back.
    for_rewrite: u64,
    /// Copies that were asked for. They do not give way before the floor.
    copies: u64,
    /// It gives way at once.
    housekeeping: u64,
    /// The part of the log that is removed and written again all the time.
    cycling: u64,
    /// All of this member's files, live data included.
    own: u64,
}

fn capacity(volume: Volume, spare: Spare, in_cluster: bool) -> Capacity {
    let floor = volume.floor_bytes();
    // Deletes must be able to end the refusals. They free only a part of the member's own data, and none for the log.
    let (reserve, spare_for_data, spare_for_log) = match in_cluster {
        true => (
            volume.cluster_reserve_bytes(spare.own),
            floor.min(spare.own / 8),
            1,
        ),
        false => (volume.write_reserve_bytes(spare.own), floor, floor),
    };
    // The log cannot use the engine's unused pages.
    let for_log = |free: u64| free.saturating_sub(floor);
    let for_data = |free: u64| {
        (free + spare.copies + spare.reusable).saturating_sub(reserve + spare.for_rewrite)
    };
    let (free, freed) = (volume.free_bytes, volume.free_bytes + spare.housekeeping);
    Capacity {
        now: for_data(free).min(for_log(free)),
        eventually: for_data(freed).min(for_log(freed + spare.copies + spare.cycling)),
        has_room: for_data(free) >= spare_for_data && for_log(free) >= spare_for_log,
    }
}

impl Space {
    /// For a log with segments of this size.
    pub fn new(segment_bytes: u64) -> Self {
        Self {
            segment_bytes,
            is_short: false,
            was_tight: false,
            has_room_for_spare: false,
            blocked_since_ms: None,
            peak: (0, 0),
            removals: Removals::default(),
            previous: None,
            has_failed: false,
        }
    }

    /// The part of the engine's files that later writes will use again. Engines free their pages only with later
    /// commits, and only `store` counts them. So the fall of the logical size counts too.
    fn reusable_bytes(&mut self, usage: &Usage) -> u64 {
        if !usage.reuses_space {
            return 0;
        }
        let (disk, logical) = (usage.engine_bytes, usage.written_bytes());
        let was_rewritten = disk < self.peak.0 - self.peak.0 / 8;
        self.peak = match was_rewritten {
            true => (disk, logical),
            false => (self.peak.0.max(disk), self.peak.1.max(logical)),
        };
        let fallen = u128::from(disk) * u128::from(self.peak.1 - logical);
        let fallen = (fallen / u128::from(self.peak.1.max(1))) as u64;
        let unused = usage.unused_bytes;
        fallen.max(unused.unwrap_or(disk.saturating_sub(2 * logical)))
    }

    /// The spare segment gives way before all other housekeeping. It returns only with room for itself and for the
    /// segment that it has become, so that the state does not flap.
    fn judge_spare(&mut self, usage: &Usage) -> bool {
        let (for_storage, for_log) = usage.wanted_bytes(true);
        let (volume, wanted) = usage
            .log
            .map_or((usage.storage, for_storage), |it| (it, for_log));
        let segments = if self.has_room_for_spare { 1 } else { 3 };
        self.has_room_for_spare = volume.free_bytes >= wanted + segments * self.segment_bytes;
        self.has_room_for_spare
    }

    /// Judges this member's own disks. Deletes grow sled's file, so it keeps the reserve of a single member.
    fn measured(&mut self, now_ms: u64, usage: &Usage, in_cluster: bool) -> Verdict {
        self.has_failed = false;
        let reusable = self.reusable_bytes(usage);
        let incoming = incoming_bytes(usage, reusable);
        let growth = incoming.saturating_sub(reusable);
        let storage = Volume {
            free_bytes: usage.storage.free_bytes.saturating_sub(growth),
            ..usage.storage
        };
        let (reusable, log) = (
            reusable.saturating_sub(incoming),
            usage.log.unwrap_or(storage),
        );
        // raft-engine keeps two or three segments, and one for what it has rewritten.
        let log_bytes_max = 4 * self.segment_bytes + log.floor_bytes();
        let in_log = Spare {
            housekeeping: usage.log_bytes.saturating_sub(log_bytes_max),
            cycling: (usage.log_bytes.min(log_bytes_max)).saturating_sub(2 * self.segment_bytes),
            own: usage.log_bytes,
            ..Spare::default()
        };
        let shared = usage.log.map_or(in_log, |_| Spare::default());
        let in_storage = Spare {
            reusable,
            for_rewrite: usage.rewrite_bytes(),
            copies: usage.copies_bytes,
            housekeeping: usage.checkpoint_bytes
                + shared.housekeeping
                + self.removals.pending_bytes(now_ms, usage),
            own: usage.engine_bytes + usage.copies_bytes + usage.checkpoint_bytes + shared.own,
            ..shared
        };
        let of_storage = capacity(storage, in_storage, in_cluster && usage.reuses_space);
        let of_log = usage
            .log
            .map_or(of_storage, |log| capacity(log, in_log, in_cluster));
        let (for_storage, for_log) = usage.wanted_bytes(self.is_short);
        self.is_short = storage.free_bytes < for_storage || log.free_bytes < for_log;
        // Files change while they are measured, so one measurement proves nothing.
        let is_tight = of_storage.eventually.min(of_log.eventually) == 0;
        let was_tight = std::mem::replace(&mut self.was_tight, is_tight);
        let is_blocked = of_storage.now.min(of_log.now) == 0 && usage.unwritten_bytes == 0;
        self.blocked_since_ms = is_blocked.then(|| self.blocked_since_ms.unwrap_or(now_ms));
        let is_stuck = (self.blocked_since_ms).is_some_and(|since| now_ms >= since + GIVE_WAY_MS);
        // Admission does not count on compression.
        let uncounted = usage.unwritten_bytes.saturating_sub(incoming);
        let admitted = of_storage.now.saturating_sub(uncounted).min(of_log.now);
        Verdict {
            is_short: self.is_short,
            is_full: is_tight && was_tight || is_stuck,
            has_room: of_storage.has_room && of_log.has_room,
            // Each byte goes to the log and to the engine, and a purge of the log may copy it.
            budget_bytes: admitted.min(usage.certain_bytes()).div_ceil(3),
            room_bytes: of_storage.eventually,
            kept_bytes_max: log.reserve_bytes(),
            // A purge of the log may copy what is retained.
            retained_bytes_max: log.floor_bytes().min(log.free_bytes / 8),
            unpersisted_bytes_max: usage.unpersisted_bytes_max(),
            wants_persist: usage.unpersisted_bytes > usage.unpersisted_bytes_max() / 2,
            purge_bytes_max: purge_bytes_max(usage.log.unwrap_or(usage.storage)),
            has_room_for_spare: self.judge_spare(usage),
        }
    }
}
