//! The core: when each check runs, what it collects next, and who gets the alarm.
//!
//! ```text
//!   check        runs on            collects
//!   Keys         a leader of others the keys, then the digest
//!   Compactions  a leader of others compactions from the newest back, until one is conclusive; then the digest
//!   Etcd         every member       the comparison with etcd members
//!   Restore      a restored member  the keys of each leader, until this member has joined
//! ```
//!
//! A check starts one interval after its previous run has ended, so runs never overlap.
//!
//! If members differ, none has a majority, and one has not answered, the check is repeated soon. That member may
//! still be hashing, and its answer decides who is blamed.

use crate::blame::{ALL, Said, Tie, Verdict, judge};
use rusd_messages::consistency::{Collected, Subject};
use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::{error, info, warn};

/// The interval of [`Check::Restore`] doubles after each failure, up to this.
const RESTORE_INTERVAL_MAX_MS: u64 = 60_000;
/// How often an undecided check is repeated before the whole cluster is blamed, and the longest pause before each.
const REPEATS_MAX: u32 = 3;
const REPEAT_PAUSE_MS: u64 = 1000;

/// A periodic check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// `--corrupt-check-time`.
    Keys,
    /// `--compact-hash-check-time`.
    Compactions,
    /// The comparison with etcd members.
    Etcd,
    /// Whether the leader was restored from the same snapshot as this member. Their logs cannot show it.
    Restore,
}

/// Settings of the consistency actor.
#[derive(Clone, Debug)]
pub struct ConsistencyConfig {
    /// This member.
    pub member: MemberId,
    /// The checks that are enabled, with their intervals.
    pub intervals_ms: BTreeMap<Check, u64>,
}

/// What the shell is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Collect these hashes, and pass them to [`Checker::collected`].
    Collect(Check, Subject),
    /// Propose [`alarm_request`] for this member.
    Alarm(MemberId),
    /// Tell Raft that this leader has the keys that this member was restored with.
    SameSnapshotAs(MemberId),
}

/// The request that raises the CORRUPT alarm for a member.
pub fn alarm_request(member: MemberId) -> InternalRaftRequest {
    InternalRaftRequest {
        alarm: Some(AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: member.0,
            alarm: AlarmType::Corrupt as i32,
        }),
        ..InternalRaftRequest::default()
    }
}

#[derive(Clone, Copy, Debug)]
enum Run {
    DueAt(u64),
    Collecting(Subject),
}

/// See the module.
#[derive(Debug)]
pub struct Checker {
    config: ConsistencyConfig,
    runs: BTreeMap<Check, Run>,
    published: Arc<Published>,
    leader: Option<MemberId>,
    /// The leader whose hash [`Check::Restore`] has compared.
    compared: Option<MemberId>,
    now_ms: u64,
    /// The newest compaction at which all members had the same hash.
    verified: i64,
    /// Compactions compared in the current run.
    compactions: usize,
    /// How many runs in a row a check has ended undecided.
    repeats: BTreeMap<Check, u32>,
    effects: Vec<Effect>,
}

impl Checker {
    /// Each check is first due one interval after `now_ms`.
    pub fn new(config: ConsistencyConfig, now_ms: u64) -> Self {
        let first = |(check, ms): (&Check, &u64)| (*check, Run::DueAt(now_ms.saturating_add(*ms)));
        Self {
            runs: config.intervals_ms.iter().map(first).collect(),
            config,
            published: Arc::default(),
            leader: None,
            compared: None,
            now_ms,
            verified: 0,
            compactions: 0,
            repeats: BTreeMap::new(),
            effects: Vec::new(),
        }
    }

    /// The replicated state changed.
    pub fn changed(&mut self, published: Arc<Published>) {
        self.published = published;
    }

    /// The leader changed.
    pub fn leader(&mut self, leader: Option<MemberId>) {
        self.leader = leader;
    }

    /// Time has passed.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        let leads_others =
            self.leader == Some(self.config.member) && self.published.members.len() > 1;
        for check in [Check::Keys, Check::Compactions, Check::Etcd, Check::Restore] {
            if !matches!(self.runs.get(&check), Some(Run::DueAt(at_ms)) if *at_ms <= self.now_ms) {
                continue;
            }
            let first = match check {
                Check::Etcd => Some(Subject::Etcd),
                Check::Restore => self.leader_to_compare().map(Subject::KeysOf),
                _ if !leads_others => None,
                Check::Keys => Some(Subject::Keys),
                Check::Compactions => {
                    // Scripts wait for etcd's lines, here and below.
                    info!("local-member-id" = %self.config.member, "starting compact hash check");
                    self.compactions = 0;
                    Some(self.compaction_before(i64::MAX))
                }
            };
            self.continue_with(check, first);
        }
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub fn next_tick_ms(&self) -> Option<u64> {
        let due = |run: &Run| match run {
            Run::DueAt(at_ms) => Some(*at_ms),
            Run::Collecting(_) => None,
        };
        self.runs.values().filter_map(due).min()
    }

    /// The hashes for a check have arrived. Pass the default if collecting failed.
    pub fn collected(&mut self, check: Check, collected: &Collected) {
        let Some(&Run::Collecting(subject)) = self.runs.get(&check) else {
            return;
        };
        if let Subject::KeysOf(leader) = subject {
            self.judge_leader(leader, collected);
            return self.continue_with(check, None);
        }
        let tie = match subject {
            Subject::Keys => Tie::AgainstLeader(self.config.member),
            _ => Tie::All,
        };
        if collected.parts.values().any(|said| is_undecided(said, tie)) && self.repeat(check) {
            return;
        }
        let mut last = None;
        for (what, said) in &collected.parts {
            let peers = said.values().flatten().count().saturating_sub(1);
            last = Some((self.settle(what, said, tie), peers));
        }
        let next = match subject {
            Subject::Keys => {
                if let Some((_, peers)) = last {
                    info!(
                        "number-of-peers-checked" = peers,
                        "finished peer corruption check"
                    );
                }
                Some(Subject::Digest)
            }
            Subject::Compaction { .. } => Some(self.after_compaction(collected.revision, last)),
            Subject::Digest | Subject::Etcd | Subject::KeysOf(_) => None,
        };
        self.continue_with(check, next);
    }

    /// What to do now. Ask after each of the other calls.
    pub fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// None once this member follows a leader: the first entries after a restore publish the members' client URLs.
    fn leader_to_compare(&self) -> Option<MemberId> {
        let mut members = self.published.members.iter();
        let is_waiting = members.all(|member| member.client_ur_ls.is_empty());
        let is_open =
            |leader: &MemberId| ![Some(self.config.member), self.compared].contains(&Some(*leader));
        self.leader.filter(|leader| is_waiting && is_open(leader))
    }

    fn judge_leader(&mut self, leader: MemberId, collected: &Collected) {
        if self.leader_to_compare() != Some(leader) {
            return;
        }
        let hash = |member| collected.parts.values().next()?.get(&member)?.as_ref();
        let hashes = hash(self.config.member).zip(hash(leader));
        self.compared = hashes.map(|_| leader);
        if hashes.is_some_and(|(own, theirs)| own == theirs) {
            return self.effects.push(Effect::SameSnapshotAs(leader));
        }
        // A leader without data has no hash of this revision, and neither has one that has compacted since.
        error!(
            %leader,
            "this member was restored from a snapshot, and its keys do not match the leader's; refusing to follow the \
             leader. If the other members were not restored from this file, stop all and restore each. If they were, \
             and have compacted since, remove this member and add it again"
        );
        // Each comparison reads all keys.
        if let Some(interval_ms) = self.config.intervals_ms.get_mut(&Check::Restore) {
            *interval_ms = interval_ms.saturating_mul(2).min(RESTORE_INTERVAL_MAX_MS);
        }
    }

    fn compaction_before(&self, before: i64) -> Subject {
        let after = self.verified;
        Subject::Compaction { after, before }
    }

    fn after_compaction(&mut self, revision: i64, judged: Option<(Verdict, usize)>) -> Subject {
        self.compactions += usize::from(judged.is_some());
        match judged {
            // A member has not kept this hash, but may have an older one.
            Some((Verdict::SameSoFar, _)) => return self.compaction_before(revision),
            Some((Verdict::Same, peers)) => {
                info!(
                    "number-of-peers-checked" = peers,
                    revision, "successfully checked hash on whole cluster"
                );
                self.verified = revision;
            }
            Some((Verdict::Blamed(_), _)) | None => {}
        }
        info!(
            "number-of-hashes-checked" = self.compactions,
            "finished compaction hash check"
        );
        Subject::Digest
    }

    /// Ends the run and schedules the next one soon. False if that was done too often.
    fn repeat(&mut self, check: Check) -> bool {
        let repeats = self.repeats.entry(check).or_default();
        if *repeats >= REPEATS_MAX {
            return false;
        }
        *repeats += 1;
        warn!(
            "members have different hashes, and a member that has not answered may decide; checking again"
        );
        let interval_ms = self.config.intervals_ms.get(&check).copied();
        let pause_ms = interval_ms.map_or(REPEAT_PAUSE_MS, |ms| ms.min(REPEAT_PAUSE_MS));
        let due = Run::DueAt(self.now_ms.saturating_add(pause_ms));
        self.runs.insert(check, due);
        true
    }

    /// Collects the next subject, or ends the run.
    fn continue_with(&mut self, check: Check, next: Option<Subject>) {
        if next.is_none() {
            self.repeats.remove(&check);
        }
        let interval_ms = self.config.intervals_ms.get(&check).copied();
        let due = Run::DueAt(self.now_ms.saturating_add(interval_ms.unwrap_or(u64::MAX)));
        self.runs.insert(check, next.map_or(due, Run::Collecting));
        let collect = next.map(|subject| Effect::Collect(check, subject));
        self.effects.extend(collect);
    }

    /// Judges one set of hashes, and raises the alarm for each blamed member that does not have it yet.
    fn settle(&mut self, what: &str, said: &Said<String>, tie: Tie) -> Verdict {
        let verdict = judge(said, tie);
        let Verdict::Blamed(members) = &verdict else {
            return verdict;
        };
        let describe = |(member, hash): (&MemberId, &Option<String>)| {
            format!("{member}: {}", hash.as_deref().unwrap_or("not known"))
        };
        let said = said.iter().map(describe).collect::<Vec<_>>().join("; ");
        let blamed: Vec<String> = members.iter().map(MemberId::to_string).collect();
        error!(
            what,
            said,
            blamed = blamed.join(", "),
            "corruption check failed: members have different data"
        );
        for member in members {
            if !self.published.has_alarm_of(*member, AlarmType::Corrupt) {
                self.effects.push(Effect::Alarm(*member));
            }
        }
        verdict
    }
}

/// Whether no member can be blamed yet, and a missing answer could change that.
fn is_undecided(said: &Said<String>, tie: Tie) -> bool {
    said.values().any(Option::is_none) && judge(said, tie) == Verdict::Blamed([ALL].into())
}
