//! The core that decides whether this member is sick, and whether a leader hands over.
//!
//! Time passes in *rounds* of a second. After each, a member compares its measurements with the reports of its peers,
//! and sends its own report. Each member judges only itself.
//!
//! | file | decides |
//! |---|---|
//! | `symptom` | whether a measurement has been much worse than a peer's for long enough |
//! | `delay` | when to tick, and how long the process has waited to run |
//! | `links` | which links work, and which are broken |
//! | `trips` | how long a round trip to each peer takes |
//! | `estimate` | how long a commit would take with each leader |
//! | `placement` | who should lead |
//! | `readiness` | which links a started member waits for |

mod delay;
mod estimate;
mod links;
mod placement;
mod readiness;
mod symptom;
#[cfg(test)]
mod tests;
mod trips;

pub use placement::Move;
pub(crate) use placement::Reason;

use crate::priority::{self, PriorityConfig};
use rusd_messages::MemberId;
use rusd_messages::cells::peer_health::Reports;
use rusd_messages::health::{Report, report_lifetime_ms};
use rusd_proto::quorum::Condition;
use std::collections::{BTreeMap, BTreeSet};
use symptom::Symptom;

/// The actor ticks at the multiples of this time anyway, so a round costs no wake-up.
const ROUND_MS: u64 = 1_000;
/// Smaller differences between the durations of syncs do not count.
const SYNC_MARGIN_MS: u64 = 20;
/// Smaller differences between the delays per second do not count.
const DELAY_MARGIN_MS: u64 = 250;
/// A smaller rise of the round trips does not count.
const TRIP_MARGIN_MS: u64 = 50;
/// Nor does a rise by a smaller factor.
const TRIP_FACTOR: u64 = 3;
/// While there are writes, a tick sends a report if the last one is so old. Each is a sample of the round trips.
const SAMPLE_MS: u64 = 250;

/// Why a member is sick, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    MissingFiles,
    FullDisk,
    BrokenLink,
    Starved,
    SlowDisk,
    SlowNetwork,
}

impl Cause {
    pub(crate) const ALL: [Self; 6] = [
        Self::MissingFiles,
        Self::FullDisk,
        Self::BrokenLink,
        Self::Starved,
        Self::SlowDisk,
        Self::SlowNetwork,
    ];

    /// Its name in metrics and in the log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::MissingFiles => "missing_files",
            Self::FullDisk => "full_disk",
            Self::BrokenLink => "broken_link",
            Self::Starved => "starved",
            Self::SlowDisk => "slow_disk",
            Self::SlowNetwork => "slow_network",
        }
    }
}

/// The state of this member at a tick.
#[derive(Debug, Default)]
pub struct Facts {
    /// What Raft publishes.
    pub raft: priority::Facts,
    /// Whether it has published itself through the log.
    pub has_joined: bool,
    /// Whether it has yet to serve clients.
    pub is_starting: bool,
    /// All voters.
    pub voters: BTreeSet<MemberId>,
    /// The connected peers that support reports.
    pub reporting: BTreeSet<MemberId>,
    /// Those of them that have yet to dial the stream on which this member's reports travel.
    pub undialed: BTreeSet<MemberId>,
    /// The other connected peers, which run etcd.
    pub legacy: BTreeSet<MemberId>,
    /// The newest report of each peer.
    pub reports: Reports,
    /// The number of the log's syncs since the start, and their total microseconds.
    pub syncs: (u64, u64),
    /// When the running write began.
    pub writing_since_ms: Option<u64>,
    /// How long Raft's thread has worked since the start.
    pub busy_ms: u64,
    /// Whether its disk is short of space.
    pub is_short: bool,
    /// The largest snapshot for which it has disk space and memory to spare.
    pub snapshot_room_bytes: u64,
    /// Its most serious fault.
    pub condition: Condition,
    /// Whether its write is stalled, while a quorum of the others syncs in time.
    pub is_outpaced: bool,
    /// Whether a shutdown asks for a handover now.
    pub is_leaving: bool,
}

/// What to do after a tick.
#[derive(Debug)]
pub struct Effects {
    /// For all peers that support reports.
    pub report: Option<Report>,
    /// The change of leader to start.
    pub transfer: Option<Move>,
}

/// See the module.
#[derive(Debug)]
pub struct Health {
    config: PriorityConfig,
    now_ms: u64,
    /// Those of the last tick, without outdated reports.
    facts: Facts,
    /// [`Facts::syncs`] when this round began.
    syncs: (u64, u64),
    disk: Symptom,
    scheduling: Symptom,
    network: Symptom,
    trips: trips::Trips,
    delay: delay::Delay,
    links: links::Links,
    placement: placement::Placement,
    readiness: readiness::Readiness,
    /// The last report. Peers judge by the same numbers.
    sent: Report,
}

impl Facts {
    pub(crate) fn is_connected(&self, id: MemberId) -> bool {
        self.reporting.contains(&id) || self.legacy.contains(&id)
    }

    fn report(&self, peer: MemberId) -> Option<&Report> {
        self.reports.get(&peer).map(|it| &it.1)
    }

    fn voter_reports(&self) -> impl Iterator<Item = (MemberId, &Report)> {
        self.voters
            .iter()
            .filter_map(|id| Some((*id, self.report(*id)?)))
    }
}

impl Health {
    /// A member that has just started.
    pub fn new(config: PriorityConfig) -> Self {
        Self {
            config,
            now_ms: 0,
            facts: Facts::default(),
            syncs: (0, 0),
            disk: Symptom::new(4, SYNC_MARGIN_MS),
            scheduling: Symptom::new(4, DELAY_MARGIN_MS),
            network: Symptom::new(TRIP_FACTOR, TRIP_MARGIN_MS).at_once(),
            trips: Default::default(),
            delay: Default::default(),
            links: Default::default(),
            placement: Default::default(),
            readiness: Default::default(),
            sent: Report::default(),
        }
    }

    /// Time has passed, or the facts have changed.
    pub fn tick(&mut self, now_ms: u64, mut facts: Facts) -> Effects {
        let (own, now_ms) = (self.config.member, self.now_ms.max(now_ms));
        let silence_ms = report_lifetime_ms(self.config.interval_ms);
        facts.reports.retain(|_, it| now_ms <= it.0 + silence_ms);
        let ends_round = now_ms / ROUND_MS > self.now_ms / ROUND_MS;
        let has_new_peer = !facts.reporting.is_subset(&self.facts.reporting)
            || !self.facts.undialed.is_subset(&facts.undialed);
        (self.now_ms, self.facts) = (now_ms, facts);

        self.delay.ticked(now_ms);
        self.trips.update(own, now_ms, &self.facts);
        self.links.update(own, &self.facts, ends_round);
        self.readiness.update(own, now_ms, &self.facts, &self.links);
        if ends_round {
            self.end_round();
        }
        let has_writes = self.disk.recent().is_some();
        self.delay.schedule(now_ms, &self.facts, has_writes);
        let report = self.report();
        let samples = has_writes && self.sent.sent_ms <= now_ms.checked_sub(SAMPLE_MS);
        let is_due = ends_round || has_new_peer || samples || report.summary != self.sent.summary;
        if is_due {
            self.sent = report;
        }
        if ends_round {
            self.weigh_distance();
        }
        let transfer = self.place_leader();
        // The successor must know of the backoff when it begins to lead.
        self.sent.summary.is_backing_off = self.placement.is_backing_off(now_ms);
        Effects {
            report: (is_due || transfer.is_some()).then(|| self.report()),
            transfer,
        }
    }

    fn end_round(&mut self) {
        let facts = &self.facts;
        let best = |measure: fn(&Report) -> Option<u64>| {
            facts.voter_reports().filter_map(|it| measure(it.1)).min()
        };
        let delay_ms = self.delay.end_round(self.now_ms);
        self.scheduling
            .end_round(Some(delay_ms), best(|it| it.delay_ms));

        let before = std::mem::replace(&mut self.syncs, facts.syncs);
        let (count, total_us) = (facts.syncs.0 - before.0, facts.syncs.1 - before.1);
        let running_ms = facts
            .writing_since_ms
            .map(|it| self.now_ms.saturating_sub(it));
        let sync_ms = (total_us / 1_000)
            .checked_div(count)
            .max(running_ms.filter(|it| *it >= ROUND_MS / 2))
            // A disk that cannot keep up is as bad as one that hangs.
            .max((facts.condition == Condition::Overrun).then_some(ROUND_MS));
        // A starved process also waits to run during its syncs. Only a long one then says something about the disk.
        let is_starved = self.scheduling.is_worse_than(best(|it| it.delay_ms));
        // A write that waits for space or files says nothing either.
        let may_wait = facts.is_short || facts.condition.is_paused();
        let sync_ms = sync_ms.filter(|it| (!is_starved || *it > ROUND_MS) && !may_wait);
        self.disk.end_round(sync_ms, best(|it| it.sync_ms));

        self.trips
            .end_round(self.now_ms, self.delay.pause_ms(), facts);
        let (recent_ms, usual_ms) = self.trips.least_risen(self.network.holds()).unzip();
        self.network.end_round(recent_ms, usual_ms);
    }

    fn report(&self) -> Report {
        let (facts, mut report) = (&self.facts, Report::default());
        report.applied = facts.raft.applied.0;
        report.sync_ms = self.disk.recent();
        report.delay_ms = self.scheduling.recent();
        report.sent_ms = Some(self.now_ms);
        let echoes = facts.reports.iter().filter_map(|(id, (arrived_ms, it))| {
            Some((
                id.0,
                it.sent_ms?
                    .checked_add(self.now_ms)?
                    .checked_sub(*arrived_ms)?,
            ))
        });
        report.echoes_ms = echoes.collect();
        report.round_trips_ms = self.trips.recent();
        report.queueing_ms = self.trips.queueing_ms;
        report.snapshot_room_bytes = facts.snapshot_room_bytes;
        let serves = facts.raft.is_healthy && facts.condition.may_lead();
        let summary = &mut report.summary;
        summary.hears = facts.reports.keys().map(|it| it.0).collect();
        summary.linked = self.links.working().map(|it| it.0).collect();
        let steady = self.links.steady().filter(|it| !self.trips.is_lossy(*it));
        summary.steady = steady.map(|it| it.0).collect();
        summary.is_short = facts.is_short;
        summary.is_paused = facts.condition.is_paused();
        summary.condition_number = Some(facts.condition.into());
        summary.is_slow = self.disk.holds() || self.scheduling.holds() || self.network.holds();
        // A candidate must sync its vote before the transfer times out.
        summary.can_lead = serves && report.sync_ms < Some(self.config.interval_ms);
        summary.is_backing_off = self.placement.is_backing_off(self.now_ms);
        summary.is_ready = serves && self.readiness.has_passed();
        summary.is_starting = facts.is_starting;
        summary.priority = self.config.priority;
        report
    }

    /// When a tick is needed, if that is before the end of the round.
    pub fn next_tick_ms(&self) -> Option<u64> {
        match self.readiness.has_passed() {
            true => (self.delay.due_ms().into_iter())
                .chain(self.placement.due_ms(self.now_ms))
                .min(),
            false => Some(0),
        }
    }

    /// The condition that this member reports.
    pub(crate) fn condition(&self) -> Condition {
        self.facts.condition
    }

    /// Whether this member is sick for a cause.
    pub(crate) fn has(&self, cause: Cause) -> bool {
        match cause {
            Cause::MissingFiles => self.facts.condition == Condition::MissingFiles,
            Cause::FullDisk => self.facts.is_short,
            Cause::BrokenLink => self.links.broken().next().is_some(),
            Cause::Starved => self.scheduling.holds(),
            Cause::SlowDisk => self.disk.holds(),
            Cause::SlowNetwork => self.network.holds(),
        }
    }

    /// The evidence for a cause that it has, and the remedy.
    pub(crate) fn explain(&self, cause: Cause) -> String {
        match cause {
            Cause::MissingFiles => "its files were deleted, moved or replaced".into(),
            Cause::FullDisk => {
                "its disk is short of space; free space, or enlarge the volume".into()
            }
            Cause::BrokenLink => {
                let peers: Vec<_> = self.links.broken().map(|it| it.to_string()).collect();
                format!(
                    "it has no link with {}; check DNS and the firewall in both directions",
                    peers.join(", ")
                )
            }
            Cause::Starved => {
                let (own, best) = self.scheduling.compared();
                format!(
                    "it waits to run for {own} ms per second, and a peer for {best} ms; check its CPU limit"
                )
            }
            Cause::SlowDisk => {
                let (own, best) = self.disk.compared();
                format!("its syncs take {own} ms, and those of a peer {best} ms; check its disk")
            }
            Cause::SlowNetwork => {
                let (own, usual) = self.network.compared();
                format!(
                    "its round trips have risen from {usual} ms to {own} ms; check its network for lost packets"
                )
            }
        }
    }

    /// Whether each peer with a current report is short of space. One that lacks files counts as silent.
    pub(crate) fn peers_short(&self) -> BTreeMap<MemberId, bool> {
        let reports = self.facts.reports.iter();
        reports
            .filter(|(_, (_, it))| it.condition() != Condition::MissingFiles)
            .map(|(id, it)| (*id, it.1.summary.is_short))
            .collect()
    }

    /// The room for a snapshot of each peer with a current report. One whose log is paused has none.
    pub(crate) fn peers_room(&self) -> BTreeMap<MemberId, u64> {
        let reports = self.facts.reports.iter();
        reports
            .filter(|(_, (_, it))| !it.summary.is_short && !it.summary.is_paused)
            .map(|(id, it)| (*id, it.1.snapshot_room_bytes))
            .collect()
    }

    /// The voters with which this member needs a link before it is first ready.
    pub(crate) fn awaited(&self) -> &[MemberId] {
        self.readiness.awaited()
    }
}
