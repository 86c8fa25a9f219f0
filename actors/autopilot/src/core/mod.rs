//! The core of `--auto-membership`. It lives as long as the process, so it also decides before Raft runs.
//!
//! ```text
//!   Empty --bootstrap or join--> Opening --> Running --removed: the process restarts--+
//!     ^                             | damaged                                         |
//!     +---data set aside------- Unusable <--------------------------------------------+
//! ```
//!
//! | file | decides |
//! |---|---|
//! | `empty`, `bootstrap`, `archive` | how a member without data joins or bootstraps |
//! | `unusable` | when data is set aside, and when data of another history stops the member |
//! | `running`, `health` | whom a running member polls, and who is silent or healthy |
//! | `causes` | what a process without a leader tells the operator |
//! | `leading`, `admission` | the leader's next change |
//! | `resize` | the intent after `rusdctl resize` |
//! | `waits` | when a reason for waiting is logged |
//!
//! The core has at most one [`Task`] in flight. It derives each task from the current facts, so a task that fails or is
//! interrupted needs no undo. `docs/dev/membership.md` has the safety arguments.

mod admission;
mod archive;
mod bootstrap;
mod causes;
mod doubt;
mod empty;
mod health;
mod leading;
mod peers;
mod report;
mod resize;
mod running;
mod unusable;
pub(crate) mod waits;

pub use archive::Listing;
pub use peers::{Answer, Target};
pub use report::{
    Listed, Member, Notes, Owner, Proposal, Report, RestorePoint, Source, State, View,
};
pub use resize::Refusal;

use peers::Peers;
use rusd_messages::MemberId;
use rusd_proto::derived_ids;
use rusd_proto::rusdpb::{MembershipDecision, MembershipIntent, MembershipStatus};
use std::collections::{BTreeSet, VecDeque};

/// For how many election timeouts a report counts.
const FRESH_ELECTIONS: u64 = 3;
/// The decisions that the status shows.
const DECISIONS_MAX: usize = 16;

/// The settings of a process.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Random. Member and history IDs derive from it.
    pub process: u64,
    /// This member's name and peer URLs.
    pub own: Listed,
    /// `--initial-cluster`, in order.
    pub list: Vec<Listed>,
    /// `--initial-cluster-token`.
    pub cluster_token: String,
    /// Whether `--auto-membership-discovery` is set.
    pub has_discovery: bool,
    /// Whether a client could pose as a member: there is no token, and its certificate is valid on the peer port.
    pub doubts_callers: bool,
    /// Whether only one of `--data-dir` and `--wal-dir` has data. That may pass, so a replacement waits longer.
    pub lacks_a_volume: bool,
    /// With `--restore-if-empty`: for how long the archive must be unchanged. A running cluster changes it sooner.
    pub restores_after_ms: Option<u64>,
    /// `--election-timeout`.
    pub election_ms: u64,
    /// `--auto-membership-timeout`.
    pub timeout_ms: u64,
}

/// What the data directory holds at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// No Raft log and no storage.
    Nothing,
    /// Data.
    Data(Owner),
    /// The data of a member that has learned of its removal.
    Removed(Owner),
}

/// What happens to the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// The monotonic time, several times per election timeout.
    Tick(u64),
    /// Raft runs. This comes with each tick, and before each [`Input::Done`].
    /// The list ranks this leader's successors by their health, the best last.
    View(Box<View>, Vec<MemberId>),
    /// Another process has sent a request.
    Called(Box<Report>),
    /// The outcome of [`Effect::Ask`]: at least one answer, within two election timeouts.
    Answered(Target, Vec<Answer>),
    /// The outcome of [`Effect::ListArchive`].
    Listed(Listing),
    /// The outcome of the task.
    Done(Result<(), String>),
    /// The data cannot be opened or repaired, for this reason.
    Damaged(String),
    /// The data stays closed for this reason until an operator acts. The process continues to report
    /// [`State::Opening`], so that no leader replaces it.
    Held(String),
}

/// A change to the disk or to the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum Task {
    /// Make these notes durable.
    Record(Notes),
    /// Create the data of an initial member.
    Bootstrap(Owner, Proposal),
    /// Create the empty log of a member that joins these members.
    Join(Owner, Vec<Member>),
    /// Store the history ID with the data.
    Mark(Owner),
    /// Record the notes, and move the data aside.
    SetAside(Notes),
    /// Commit this intent. It fails unless its version is above the stored one.
    Intend(MembershipIntent),
    /// Add a learner.
    Add(Member),
    /// Promote a learner.
    Promote(u64),
    /// Remove a member.
    Remove(u64),
    /// Change a member's peer URLs.
    Update(u64, Vec<String>),
    /// Transfer leadership.
    Transfer(u64),
}

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Exchange reports.
    Ask(Target),
    /// List the archive.
    ListArchive,
    /// Perform a task.
    Do(Task),
    /// Log a decision that has been carried out.
    Decided(String),
    /// Open the data, and start Raft.
    Open,
    /// Clients may be served.
    Serve,
    /// Restart the process. If Raft runs, the member was removed: store that with the data first.
    Leave,
    /// Exit with this error, and change nothing.
    Stop(String),
}

/// A task, and the decision to log for it, if any.
type Step = (Task, Option<Decision>);

/// What a task does and why, in words for the operator.
#[derive(Debug)]
struct Decision {
    action: String,
    reason: String,
}

impl Decision {
    fn new(action: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            action: action.into(),
            reason: reason.into(),
        }
    }
}

#[derive(Debug)]
enum Phase {
    Empty,
    /// The data exists, and the ticket may still be on disk.
    Created,
    Opening,
    Running(Box<View>),
    Unusable {
        damage: Option<String>,
        due_ms: u64,
    },
}

/// See the module.
#[derive(Debug)]
pub struct Autopilot {
    config: Config,
    /// As they are on disk.
    notes: Notes,
    owner: Owner,
    phase: Phase,
    ticket: u64,
    started_ms: u64,
    now_ms: u64,
    peers: Peers,
    /// The peer URLs of the members of a cluster that this process has heard of.
    known_urls: BTreeSet<String>,
    archive: archive::Watch,
    health: health::Health,
    step: Option<Step>,
    /// Why the last task failed, and when the next one may start.
    failure: Option<(String, u64)>,
    /// Whether the last task had to pass the start gate. Its failure is then a wait.
    pub(crate) is_at_gate: bool,
    has_surveyed: bool,
    serves: bool,
    has_ended: bool,
    waiting: Option<String>,
    hold: Option<String>,
    successors: Vec<MemberId>,
    decisions: VecDeque<(u64, String)>,
    effects: Vec<Effect>,
}

/// A new ID from random bits and a previous ID.
fn draw(process: u64, previous: u64) -> u64 {
    derived_ids::cluster_id(&[MemberId(process), MemberId(previous)])
        .0
        .max(1)
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    members
        .into_iter()
        .map(Member::label)
        .collect::<Vec<_>>()
        .join(", ")
}

impl Autopilot {
    /// A process that has just started.
    pub fn new(config: Config, notes: Notes, found: Found, now_ms: u64) -> Self {
        let (phase, owner) = match found {
            Found::Nothing => (Phase::Empty, Owner::default()),
            Found::Data(owner) => (Phase::Created, owner),
            Found::Removed(owner) => (
                Phase::Unusable {
                    damage: None,
                    due_ms: now_ms,
                },
                owner,
            ),
        };
        Self {
            ticket: if notes.ticket == 0 {
                draw(config.process, 0)
            } else {
                notes.ticket
            },
            peers: Peers::new(config.doubts_callers),
            config,
            notes,
            owner,
            phase,
            started_ms: now_ms,
            now_ms,
            known_urls: BTreeSet::new(),
            archive: archive::Watch::default(),
            health: health::Health::default(),
            step: None,
            failure: None,
            is_at_gate: false,
            has_surveyed: false,
            serves: false,
            has_ended: false,
            waiting: None,
            hold: None,
            successors: Vec::new(),
            decisions: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// Takes an input, and returns what follows from it.
    pub fn handle(&mut self, input: Input) -> Vec<Effect> {
        match input {
            Input::Tick(now_ms) => self.tick(now_ms),
            Input::View(mut view, successors) => {
                // A learner starts no election, and so never forgets a leader that is gone.
                if !view.reaches(view.leader) {
                    view.leader = 0;
                }
                (self.phase, self.successors) = (Phase::Running(view), successors);
            }
            Input::Called(report) if report.process == self.config.process => {}
            Input::Called(report) => self.peers.called(*report, self.now_ms),
            Input::Answered(target, answers) => {
                let answers = self.believed(&target, answers);
                self.peers.answered(target, answers);
            }
            Input::Listed(listing) => self.archive.listed(listing, self.now_ms),
            Input::Done(outcome) => self.finish(outcome),
            Input::Damaged(reason) => self.damaged(reason),
            Input::Held(reason) => self.hold = Some(reason),
        }
        if !self.has_ended {
            self.poll();
            self.decide();
        }
        std::mem::take(&mut self.effects)
    }

    fn tick(&mut self, now_ms: u64) {
        if now_ms > self.now_ms + self.config.timeout_ms / 2 {
            // This process was paused, so the silence of others proves nothing.
            self.health = health::Health::default();
        }
        self.now_ms = self.now_ms.max(now_ms);
    }

    fn poll(&mut self) {
        self.learn_urls();
        let targets = match &self.phase {
            Phase::Empty | Phase::Unusable { .. } => self.everybody(),
            Phase::Created | Phase::Opening => BTreeSet::new(),
            Phase::Running(view) => self.running_targets(view),
        };
        let due = self
            .peers
            .due(targets, self.now_ms, self.config.election_ms / 3);
        self.effects.extend(due.into_iter().map(Effect::Ask));
        self.peers.expire(
            self.now_ms
                .saturating_sub(FRESH_ELECTIONS * self.config.election_ms),
        );
    }

    /// The leader may be missing from this member's list.
    fn learn_urls(&mut self) {
        if self.peers.leaders().next().is_some() {
            self.known_urls.clear();
        }
        let members = self.peers.running().flat_map(|it| &it.1.members);
        for url in members.flat_map(|it| &it.urls) {
            if self.known_urls.len() < peers::PEERS_MAX / 2 {
                self.known_urls.insert(url.clone());
            }
        }
    }

    fn everybody(&self) -> BTreeSet<Target> {
        let urls = self
            .config
            .list
            .iter()
            .flat_map(|it| &it.urls)
            .chain(&self.known_urls);
        let discovery = self.config.has_discovery.then_some(Target::Discovery);
        urls.cloned().map(Target::Url).chain(discovery).collect()
    }

    fn decide(&mut self) {
        let next = match &self.phase {
            Phase::Empty if self.step.is_some() => return,
            Phase::Empty => self.while_empty().map(Some),
            Phase::Created if self.notes.ticket != 0 => {
                Ok(Some((Task::Record(self.spent_notes()), None)))
            }
            Phase::Created | Phase::Opening => {
                if matches!(
                    std::mem::replace(&mut self.phase, Phase::Opening),
                    Phase::Created
                ) {
                    self.effects.push(Effect::Open);
                }
                let held = self.hold.as_deref();
                Err(held.unwrap_or("opening the data directory").to_owned())
            }
            Phase::Running(view) => {
                let view = view.clone();
                Ok(self.while_running(&view))
            }
            Phase::Unusable { damage, due_ms } => {
                self.while_unusable(damage.clone(), *due_ms).map(Some)
            }
        };
        let is_paused = self.failure.as_ref().is_some_and(|it| self.now_ms < it.1);
        match next {
            Err(reason) => self.waiting = Some(reason),
            Ok(_) if self.step.is_some() || is_paused || self.has_ended => {}
            Ok(None) => self.failure = None,
            Ok(Some(step)) => {
                self.effects.push(Effect::Do(step.0.clone()));
                self.step = Some(step);
            }
        }
    }

    fn spent_notes(&self) -> Notes {
        Notes {
            ticket: 0,
            is_decided: false,
            ..self.notes.clone()
        }
    }

    fn finish(&mut self, outcome: Result<(), String>) {
        let Some((task, decision)) = self.step.take() else {
            return;
        };
        self.is_at_gate = matches!(&task, Task::Record(it) if it.ticket != 0 && !it.is_decided);
        if let Err(error) = outcome {
            let pause_ms = match task {
                Task::Bootstrap(..) | Task::Join(..) => self.config.timeout_ms,
                _ => self.config.election_ms,
            };
            let text =
                decision.map_or(error.clone(), |it| format!("cannot {}: {error}", it.action));
            self.failure = Some((text, self.now_ms + pause_ms));
            return;
        }
        self.failure = None;
        if let Some(Decision { action, reason }) = decision {
            let decision = format!("{action}, because {reason}");
            self.note_decision(decision.clone());
            self.effects.push(Effect::Decided(decision));
        }
        match task {
            Task::Record(notes) => {
                if notes.ticket == 0 {
                    self.ticket = draw(self.config.process, self.ticket);
                }
                self.notes = notes;
            }
            Task::Bootstrap(owner, _) | Task::Join(owner, _) => {
                (self.owner, self.phase) = (owner, Phase::Created)
            }
            Task::Mark(owner) => self.owner = owner,
            Task::SetAside(_) => self.end(Effect::Leave),
            _ => {}
        }
    }

    /// Adds a decision to the status.
    pub(crate) fn note_decision(&mut self, decision: String) {
        self.decisions.push_front((self.now_ms, decision));
        self.decisions.truncate(DECISIONS_MAX);
    }

    fn end(&mut self, effect: Effect) {
        self.has_ended = true;
        self.effects.push(effect);
    }

    fn view(&self) -> Option<&View> {
        match &self.phase {
            Phase::Running(view) => Some(view),
            _ => None,
        }
    }

    /// Why the last task failed, until one succeeds or none is needed.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(|it| it.0.as_str())
    }

    /// What this process tells others now.
    pub fn report(&self) -> Report {
        let (state, owner) = match &self.phase {
            Phase::Empty => self.empty_state(),
            Phase::Created | Phase::Opening => (State::Opening, self.owner),
            Phase::Running(view) => (State::Running(view.clone()), self.owner_in(view)),
            Phase::Unusable { due_ms, damage } => (
                State::Unusable {
                    is_due: self.now_ms >= *due_ms,
                    is_removed: damage.is_none(),
                },
                self.owner,
            ),
        };
        let is_spent = matches!(self.phase, Phase::Empty) && self.notes.ticket == 0;
        let failure = self.failure().filter(|_| !self.serves).map(str::to_owned);
        Report {
            process: self.config.process,
            own: self.config.own.clone(),
            list: self.config.list.clone(),
            cluster_token: self.config.cluster_token.clone(),
            state,
            owner,
            proposal: self.notes.proposal.clone().filter(|_| !is_spent),
            open: self
                .view()
                .map(|view| self.open_names(view))
                .unwrap_or_default(),
            off: self.view().and_then(|view| self.off(view)),
            waiting: failure.or(self.waiting.clone()).filter(|_| !self.has_ended),
        }
    }

    /// For `doctor` and `rusdctl resize`.
    pub fn status(&self) -> MembershipStatus {
        let decision = |(at_ms, text): &(u64, String)| MembershipDecision {
            age_seconds: (self.now_ms - at_ms) / 1000,
            text: text.clone(),
        };
        let mut status = MembershipStatus {
            list: self.config.list.iter().map(|it| it.name.clone()).collect(),
            has_discovery: self.config.has_discovery,
            decisions: self.decisions.iter().map(decision).collect(),
            ..MembershipStatus::default()
        };
        if let Some(view) = self.view() {
            status.history = view
                .intent
                .as_ref()
                .map(|it| format!("{:016x}", it.history))
                .unwrap_or_default();
            status.intended = view.intended();
            status.off = self.off(view).unwrap_or_default();
            status.pending = self.pending(view);
            status.pending.extend(self.failure().map(str::to_owned));
            let waits =
                |it: &Report| Some(format!("{} waits: {}", it.own.name, it.waiting.as_ref()?));
            status.waiting = self
                .peers
                .claims()
                .filter(|it| it.view().is_none())
                .filter_map(waits)
                .collect();
            let is_misplaced = |it: &&Listed| {
                view.members
                    .iter()
                    .any(|m| m.name == it.name && m.urls != it.urls)
            };
            status.wrong_urls = self
                .config
                .list
                .iter()
                .filter(is_misplaced)
                .map(|it| it.name.clone())
                .collect();
        }
        status
    }
}
