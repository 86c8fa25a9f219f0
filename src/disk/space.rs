//! Decides what a member does about its free disk space. [`Volume`] defines the margins.
//!
//! Housekeeping gives way first: the checkpoint, and the log that is retained for it, for other members and for the
//! backup. Writes are refused only if the data would not fit without those. Meanwhile they wait.

use rusd_storage::engine::Volume;

/// Housekeeping that has not given way after this long cannot, and counts as data.
const GIVE_WAY_MS: u64 = 30_000;
/// A removed file takes its space until it is closed. That is expected within this time.
const RELEASE_MS: u64 = 10_000;
/// However full its disk is, a follower takes this much at a time. Deletes and compaction must reach it.
const UNPERSISTED_BYTES_MIN: u64 = 256 << 10;

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// The file system of the storage.
    pub(crate) storage: Volume,
    /// That of the log, if it is another one.
    pub(crate) log: Option<Volume>,
    /// What the live engine takes on the disk.
    pub(crate) engine_bytes: u64,
    /// The part of that which holds nothing, if the engine can tell.
    pub(crate) unused_bytes: Option<u64>,
    /// Whether the engine writes to the space that compaction has freed. sled grows its file first.
    pub(crate) reuses_space: bool,
    /// The size of the data, before compression.
    pub(crate) logical_bytes: u64,
    /// The part of the data that the engine has yet to be given.
    pub(crate) unwritten_bytes: u64,
    /// The entries of the log that the engine has not persisted. It may have them in memory.
    pub(crate) unpersisted_bytes: u64,
    pub(crate) checkpoint_bytes: u64,
    /// Engines that are being written or removed.
    pub(crate) copies_bytes: u64,
    pub(crate) log_bytes: u64,
}

/// What follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Housekeeping must give way.
    pub(crate) is_short: bool,
    /// The data does not fit, even without housekeeping.
    pub(crate) is_full: bool,
    /// It fits with room to spare, so that NOSPACE may be cleared.
    pub(crate) has_room: bool,
    /// The bytes of requests that may be admitted before the next measurement.
    pub(crate) budget_bytes: u64,
    /// The log that may be retained for a checkpoint.
    pub(crate) kept_bytes_max: u64,
    /// The log that may be retained for others while space is short.
    pub(crate) retained_bytes_max: u64,
    /// How far a follower's log may be ahead of what its engine has persisted.
    pub(crate) unpersisted_bytes_max: u64,
    /// That limit is near. The engine may not persist by itself, because entries can be large and write little.
    pub(crate) wants_persist: bool,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Space {
    segment_bytes: u64,
    is_short: bool,
    was_tight: bool,
    /// Since when writes have been waiting for housekeeping to give way.
    blocked_since_ms: Option<u64>,
    /// The engine's size on disk, and the largest logical size since it last shrank.
    peak: (u64, u64),
    removals: Removals,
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
pub(crate) fn segment_bytes(configured: u64, volume: Volume) -> u64 {
    configured.min((volume.total_bytes / 64).max(1 << 20))
}

/// The bytes after which the engine is persisted. Until then they may be in its memory, where no measurement sees them.
pub(crate) fn persist_bytes(configured: u64, volume: Volume) -> u64 {
    match volume.total_bytes / 8 > volume.reserve_bytes() {
        true => configured,
        false => configured.min(volume.reserve_bytes() / 4),
    }
}

impl Usage {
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
}

fn capacity(volume: Volume, spare: Spare) -> Capacity {
    // The log cannot use the engine's unused pages.
    let for_log = |free: u64| free.saturating_sub(volume.floor_bytes());
    let for_data = |free: u64| {
        (free + spare.copies + spare.reusable)
            .saturating_sub(volume.reserve_bytes() + spare.for_rewrite)
    };
    let (free, freed) = (volume.free_bytes, volume.free_bytes + spare.housekeeping);
    Capacity {
        now: for_data(free).min(for_log(free)),
        eventually: for_data(freed).min(for_log(freed + spare.copies + spare.cycling)),
    }
}

impl Space {
    /// For a log with segments of this size.
    pub(crate) fn new(segment_bytes: u64) -> Self {
        Self {
            segment_bytes,
            is_short: false,
            was_tight: false,
            blocked_since_ms: None,
            peak: (0, 0),
            removals: Removals::default(),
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

    /// Takes the next measurement.
    pub(crate) fn measured(&mut self, now_ms: u64, usage: &Usage) -> Verdict {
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
            ..Spare::default()
        };
        let shared = usage.log.map_or(in_log, |_| Spare::default());
        let in_storage = Spare {
            reusable,
            for_rewrite: if usage.reuses_space {
                0
            } else {
                usage.logical_bytes
            },
            copies: usage.copies_bytes,
            housekeeping: usage.checkpoint_bytes
                + shared.housekeeping
                + self.removals.pending_bytes(now_ms, usage),
            ..shared
        };
        let of_storage = capacity(storage, in_storage);
        let of_log = usage.log.map_or(of_storage, |log| capacity(log, in_log));
        // Space must come back by a whole reserve, so that the state does not flap.
        let extra = u64::from(self.is_short);
        let wanted = |it: Volume| it.margin_bytes() + extra * it.reserve_bytes();
        self.is_short = storage.free_bytes < wanted(storage) + in_storage.for_rewrite
            || log.free_bytes < wanted(log);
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
            has_room: of_storage.now >= storage.floor_bytes() && of_log.now >= log.floor_bytes(),
            // Each byte goes to the log and to the engine, and a purge of the log may copy it.
            budget_bytes: admitted.min(usage.certain_bytes()).div_ceil(3),
            kept_bytes_max: log.reserve_bytes(),
            // A purge of the log may copy what is retained, and gets a quarter of the free space.
            retained_bytes_max: log.floor_bytes().min(log.free_bytes / 8),
            unpersisted_bytes_max: usage.unpersisted_bytes_max(),
            wants_persist: usage.unpersisted_bytes > usage.unpersisted_bytes_max() / 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// A disk of 800 MB, whose reserve is 100 MB.
    fn usage(free: u64, engine: u64, checkpoint: u64, log: u64) -> Usage {
        Usage {
            storage: Volume {
                free_bytes: free * MB,
                total_bytes: 800 * MB,
            },
            log: None,
            engine_bytes: engine * MB,
            unused_bytes: Some(0),
            reuses_space: true,
            logical_bytes: engine * MB,
            unwritten_bytes: 0,
            unpersisted_bytes: 0,
            checkpoint_bytes: checkpoint * MB,
            copies_bytes: 0,
            log_bytes: log * MB,
        }
    }

    /// Short, full, and whether writes are admitted, once the measurement has been confirmed.
    fn settle(space: &mut Space, usage: Usage) -> (bool, bool, bool) {
        space.measured(0, &usage);
        let verdict = space.measured(0, &usage);
        (verdict.is_short, verdict.is_full, verdict.budget_bytes > 0)
    }

    #[test]
    fn p11_the_retained_log_can_be_copied() {
        let retained = |free| {
            let verdict = Space::new(10 * MB).measured(0, &usage(free, 600, 0, 100));
            verdict.retained_bytes_max
        };
        assert_eq!([100, 12, 0].map(retained), [100 * MB / 8, 3 * MB / 2, 0]);
    }

    #[test]
    fn p11_housekeeping_gives_way_and_never_raises_the_alarm() {
        let space = &mut Space::new(10 * MB);
        assert_eq!(
            settle(space, usage(300, 200, 200, 100)),
            (false, false, true)
        );
        assert_eq!(
            settle(space, usage(190, 255, 255, 100)),
            (true, false, true)
        );
        // Writes wait until it has given way.
        assert_eq!(settle(space, usage(5, 300, 300, 195)), (true, false, false));
        assert_eq!(settle(space, usage(90, 300, 0, 410)), (true, false, false));
        assert!(space.measured(GIVE_WAY_MS, &usage(90, 300, 0, 410)).is_full);
        assert_eq!(settle(space, usage(250, 520, 0, 30)), (true, false, true));
        assert_eq!(settle(space, usage(470, 300, 0, 30)), (false, false, true));
    }

    #[test]
    fn data_that_does_not_fit_is_refused_until_it_is_compacted() {
        for unused_bytes in [Some(0), None] {
            let space = &mut Space::new(10 * MB);
            let full = Usage {
                unused_bytes,
                ..usage(95, 675, 0, 30)
            };
            assert!(!space.measured(0, &full).is_full);
            assert_eq!(settle(space, full), (true, true, false));
            // The engine's file does not shrink.
            let logical_bytes = 500 * MB;
            let compacted = Usage {
                logical_bytes,
                ..full
            };
            assert_eq!(settle(space, compacted), (true, false, true));
            assert!(space.measured(0, &compacted).has_room);
            // Unused pages do not help the log.
            let storage = usage(2, 0, 0, 0).storage;
            let no_log = Usage {
                storage,
                ..compacted
            };
            assert_eq!(settle(space, no_log), (true, true, false));
        }
    }

    #[test]
    fn what_the_engine_has_yet_to_write_is_not_free() {
        for (written, expected) in [(650, (true, true, false)), (6500, (true, false, false))] {
            let behind = Usage {
                logical_bytes: (written + 30) * MB,
                unwritten_bytes: 30 * MB,
                ..usage(120, 650, 0, 30)
            };
            assert_eq!(settle(&mut Space::new(10 * MB), behind), expected);
        }
    }

    #[test]
    fn unwritten_data_counts_once_against_the_space_that_a_compaction_has_freed() {
        let space = &mut Space::new(10 * MB);
        assert_eq!(settle(space, usage(95, 120, 0, 30)), (true, true, false));
        let refilled = Usage {
            logical_bytes: 41 * MB,
            unwritten_bytes: 40 * MB,
            ..usage(95, 120, 0, 35)
        };
        assert_eq!(settle(space, refilled), (true, false, true));
    }

    #[test]
    fn writes_wait_while_the_unpersisted_ones_fit_only_into_pages_that_may_be_taken() {
        for (unpersisted, is_admitted) in [(5, true), (20, false)] {
            let compacted = Usage {
                unused_bytes: Some(400 * MB),
                unpersisted_bytes: unpersisted * MB,
                ..usage(40, 730, 0, 30)
            };
            let settled = settle(&mut Space::new(10 * MB), compacted);
            assert_eq!(settled, (true, false, is_admitted));
        }
    }

    #[test]
    fn a_follower_takes_less_at_a_time_as_its_disk_fills() {
        let window = |free| usage(free, 600, 0, 30).unpersisted_bytes_max();
        assert_eq!([112, 0].map(window), [199 * MB / 8, UNPERSISTED_BYTES_MIN]);
    }

    #[test]
    fn the_engine_is_asked_to_persist_before_any_write_waits_for_it() {
        for unpersisted_bytes in (0..400).map(|it| it * MB) {
            let usage = Usage {
                unpersisted_bytes,
                ..usage(500, 200, 0, 100)
            };
            let verdict = Space::new(10 * MB).measured(0, &usage);
            let waits =
                verdict.budget_bytes == 0 || unpersisted_bytes > verdict.unpersisted_bytes_max;
            assert!(!verdict.is_short && (verdict.wants_persist || !waits));
            assert_eq!(verdict.wants_persist, unpersisted_bytes > 60 * MB);
        }
    }

    #[test]
    fn an_engine_that_reuses_no_space_keeps_room_for_its_rewrite() {
        let sled = |free, engine| Usage {
            reuses_space: false,
            ..usage(free, engine, 0, 30)
        };
        let space = &mut Space::new(10 * MB);
        assert_eq!(settle(space, sled(470, 300)), (true, false, true));
        assert_eq!(settle(space, sled(430, 340)), (true, true, false));
    }

    #[test]
    fn an_engine_that_is_removed_and_still_open_raises_no_alarm() {
        let space = &mut Space::new(10 * MB);
        let rewritten = Usage {
            copies_bytes: 600 * MB,
            ..usage(70, 100, 0, 30)
        };
        assert_eq!(settle(space, rewritten), (true, false, true));
        assert_eq!(settle(space, usage(70, 100, 0, 30)), (true, false, false));
        // If the space does not come back, something else has taken it.
        space.measured(RELEASE_MS, &usage(70, 100, 0, 30));
        assert!(space.measured(RELEASE_MS, &usage(70, 100, 0, 30)).is_full);
    }

    #[test]
    fn the_disk_of_the_log_counts_by_itself() {
        let space = &mut Space::new(10 * MB);
        let with_log = |free, log| Usage {
            log: Some(usage(free, 0, 0, 0).storage),
            ..usage(600, 100, 100, log)
        };
        assert_eq!(settle(space, with_log(150, 650)), (true, false, true));
        assert_eq!(settle(space, with_log(90, 30)), (true, true, false));
    }
}
