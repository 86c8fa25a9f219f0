//! What the other processes have said lately.
//!
//! A response proves who listens at a URL. A request proves only that its sender runs.

use super::{Member, Report, View};
use std::collections::{BTreeMap, BTreeSet};

/// The most URLs that are polled, and the most callers that are remembered.
pub(super) const PEERS_MAX: usize = 128;

/// Whom to ask.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A peer URL.
    Url(String),
    /// Every address of the discovery name.
    Discovery,
}

/// The outcome of a request to one address.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// A process with `--auto-membership`.
    Report(Box<Report>),
    /// etcd, or a member without the flag.
    Manual {
        /// Its cluster ID.
        cluster: u64,
        /// Its member list.
        members: Vec<Member>,
    },
    /// A timeout or an error.
    Failed(String),
}

impl Answer {
    pub(super) fn report(&self) -> Option<&Report> {
        match self {
            Self::Report(report) => Some(report),
            _ => None,
        }
    }
}

/// Each entry has the time of its request.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Whether the reports in requests decide nothing.
    doubts_callers: bool,
    in_flight: BTreeMap<Target, u64>,
    answers: BTreeMap<Target, (u64, Vec<Answer>)>,
    callers: BTreeMap<u64, (u64, Report)>,
}

impl Peers {
    pub(super) fn new(doubts_callers: bool) -> Self {
        Self {
            doubts_callers,
            ..Self::default()
        }
    }

    /// The targets to ask now. Each has at most one request in flight.
    pub(super) fn due(
        &mut self,
        mut targets: BTreeSet<Target>,
        now_ms: u64,
        interval_ms: u64,
    ) -> BTreeSet<Target> {
        targets.retain(|target| {
            let is_due = self
                .answers
                .get(target)
                .is_none_or(|it| now_ms >= it.0 + interval_ms)
                && !self.in_flight.contains_key(target)
                && self.in_flight.len() < PEERS_MAX;
            if is_due {
                self.in_flight.insert(target.clone(), now_ms);
            }
            is_due
        });
        targets
    }

    pub(super) fn answered(&mut self, target: Target, answers: Vec<Answer>) {
        if let Some(asked_ms) = self.in_flight.remove(&target) {
            self.answers.insert(target, (asked_ms, answers));
        }
    }

    pub(super) fn called(&mut self, report: Report, now_ms: u64) {
        if self.callers.len() < PEERS_MAX || self.callers.contains_key(&report.process) {
            self.callers.insert(report.process, (now_ms, report));
        }
    }

    /// A failure stays while it is retried, so that the reason for waiting is steady.
    pub(super) fn expire(&mut self, before_ms: u64) {
        self.callers.retain(|_, it| it.0 >= before_ms);
        self.answers.retain(|target, (asked_ms, answers)| {
            let has_failed = answers.iter().all(|it| matches!(it, Answer::Failed(_)));
            *asked_ms >= before_ms || has_failed && self.in_flight.contains_key(target)
        });
    }

    /// Empty if the target has not been asked lately.
    pub(super) fn of(&self, target: &Target) -> &[Answer] {
        self.answers.get(target).map_or(&[], |it| &it.1)
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = &Answer> + Clone {
        self.answers.values().flat_map(|it| &it.1)
    }

    /// The best answer from any URL of a member.
    pub(super) fn answer_at(&self, urls: &[String]) -> Option<&Answer> {
        let answers = urls
            .iter()
            .flat_map(|url| self.of(&Target::Url(url.clone())));
        answers.min_by_key(|it| matches!(it, Answer::Failed(_)))
    }

    pub(super) fn at(&self, urls: &[String]) -> Option<&Report> {
        self.answer_at(urls)?.report()
    }

    /// Whether a process answers at the URLs that it claims.
    pub(super) fn is_reachable(&self, report: &Report) -> bool {
        self.at(&report.own.urls)
            .is_some_and(|it| it.process == report.process)
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = &Report> {
        self.callers.values().map(|it| &it.1)
    }

    /// The newest report of each process that is believed.
    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> + Clone {
        self.newest(!self.doubts_callers)
    }

    /// The same with all callers, for an operator.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Report> + Clone {
        self.newest(true)
    }

    fn newest(&self, with_callers: bool) -> impl Iterator<Item = &Report> + Clone {
        let callers = self.callers.values().filter(|_| with_callers);
        let answered = self
            .answers
            .values()
            .flat_map(|(ms, all)| all.iter().filter_map(|it| Some((*ms, it.report()?))));
        let mut all: Vec<_> = answered.chain(callers.map(|it| (it.0, &it.1))).collect();
        all.sort_by_key(|(ms, report)| (report.process, std::cmp::Reverse(*ms)));
        all.dedup_by_key(|it| it.1.process);
        all.into_iter().map(|it| it.1)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (&Report, &View)> + Clone {
        self.reports().filter_map(|it| Some((it, it.view()?)))
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = (&Report, &View)> + Clone {
        self.running().filter(|it| it.1.leads())
    }
}
