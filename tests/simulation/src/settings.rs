//! What differs from seed to seed besides the order of things: sizes small enough that every bound is met.

use crate::random::Random;
use rusd_compactor::AutoMode;
use rusd_compactor::pacing::Pace;
use rusd_messages::watch::SinkLimits;
use rusd_mvcc::PersistPolicy;
use rusd_storage::MvccOptions;
use rusd_watch::HubConfig;
use std::time::Duration;

/// See the module.
#[derive(Debug)]
pub struct Settings {
    /// How many members there are at first.
    pub founders: usize,
    /// How many times in a hundred the operator changes the membership in a turn.
    pub changes_percent: u64,
    /// The time between two things that go wrong, at most.
    pub trouble_ms: u64,
    /// What clients do in a row, on average.
    pub burst_actions: u64,
    /// Whether no keys are written but registers, so that their history can be checked by revision too.
    pub only_registers: bool,
    /// `--pre-vote`.
    pub pre_vote: bool,
    /// `--snapshot-catchup-entries`.
    pub catch_up_entries: u64,
    /// What a hop between threads usually takes at most.
    pub hop_us: u64,
    /// What a synced write of the log, or a write of the engine, usually takes at most.
    pub disk_us: u64,
    /// What a persist of the engine usually takes at most.
    pub persist_us: u64,
    pub store: MvccOptions,
    pub persist: PersistPolicy,
    /// How old a checkpoint gets; None if none are kept.
    pub checkpoints: Option<Duration>,
    pub hub: HubConfig,
    /// Messages that the hub's queues take.
    pub hub_queue: usize,
    pub sink: SinkLimits,
    pub lease_checkpoint_ms: Option<u64>,
    pub auto_compaction: AutoMode,
    pub pace: Pace,
    /// Values of some writes.
    pub large_value_bytes: usize,
    /// What a copy of the engine takes at a time.
    pub page_bytes: usize,
    /// `--strict-reconfig-check`.
    pub strict_reconfig_check: bool,
    /// `InitialCorruptCheck`.
    pub initial_corrupt_check: bool,
    /// `--corrupt-check-time` and `--compact-hash-check-time`.
    pub corrupt_checks_ms: [u64; 2],
    /// Whether stores grow beyond their quota.
    pub has_quota: bool,
}

impl Settings {
    /// Whether there is one member, and never another.
    pub fn stays_alone(&self) -> bool {
        self.founders == 1 && self.changes_percent == 0
    }

    /// Draws them.
    pub fn draw(random: &mut Random) -> Self {
        let mut hub = HubConfig::new(random.within(500..3_000), random.within(0..1 << 32));
        hub.batch_revisions = random.size(1..8);
        hub.apart_revisions = random.size(0..4);
        hub.page_bytes = random.pick(&[1, 100, 1_000]);
        hub.ring_bytes = random.pick(&[0, 1_000, 100_000]);
        hub.ring_revisions = random.size(0..12);
        let often = random.percent(50);
        let founders = random.pick(&[1, 3, 3, 3, 5, 5]);
        Self {
            founders,
            changes_percent: random.pick(&[0, 0, 10, 40]),
            trouble_ms: random.pick(&[2_000, 4_000, 8_000]),
            burst_actions: random.pick(&[1, 4, 20]),
            only_registers: random.percent(20),
            pre_vote: random.percent(80),
            catch_up_entries: random.pick(&[0, 3, 20, 5_000]),
            hop_us: random.pick(&[50, 500, 5_000, if founders == 1 { 50_000 } else { 10_000 }]),
            disk_us: random.pick(&[200, 2_000, 20_000]),
            persist_us: random.pick(&[2_000, 50_000, 500_000]),
            store: MvccOptions {
                ring_bytes: random.pick(&[0, 64, 4_096]),
                births_max: random.size(1..50),
            },
            persist: PersistPolicy {
                bytes: random.pick(&[1, 1_000, 100_000]),
                interval: Duration::from_millis(random.within(50..2_000)),
            },
            checkpoints: (!random.percent(20))
                .then(|| Duration::from_millis(random.within(200..3_000))),
            hub,
            hub_queue: random.size(1..4),
            sink: SinkLimits {
                responses: random.size(1..8),
                bytes: random.pick(&[1, 200, 10_000]),
                requests: 1_000,
            },
            lease_checkpoint_ms: often.then(|| random.within(500..2_000)),
            auto_compaction: match random.within(0..3) {
                0 => AutoMode::Periodic {
                    retention_ms: random.within(500..5_000),
                },
                _ => AutoMode::Off,
            },
            pace: Pace {
                step_records: random.size(3..30),
                pause_ms: random.within(1..100),
            },
            large_value_bytes: if random.percent(3) { 300 << 10 } else { 200 },
            page_bytes: random.pick(&[100, 1_000, 1 << 20]),
            strict_reconfig_check: random.percent(60),
            initial_corrupt_check: random.percent(50),
            corrupt_checks_ms: [(); 2].map(|()| random.within(1_000..8_000)),
            has_quota: random.percent(25),
        }
    }
}
