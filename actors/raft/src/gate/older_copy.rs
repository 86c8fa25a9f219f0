//! A member whose files are a copy may have forgotten acknowledgements, terms and votes. Each of those went to another
//! voter, so the reports of all voters together replace them. `tests/model-check` checks these rules:
//!
//! - Before the last report, the member neither votes nor campaigns, and adds to no leader's quorum. It still takes
//!   entries, so a leader with a quorum of the others can commit its start.
//! - After the last report, it supports only a log that is as new as each reported one, and only in a later term.
//!
//! The rules end when the member's start is committed.

use super::{Gate, Refusal};
use crate::limits;
use raft::INVALID_ID;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::MemberId;
use rusd_messages::cells::vetted::CopyWait;
use rusd_messages::lineage::CopyId;
use rusd_messages::vetting::LogEnd;
use std::collections::BTreeMap;

/// See the module.
pub(super) struct OlderCopy {
    id: CopyId,
    reports: BTreeMap<u64, Report>,
}

struct Report {
    /// The term of the first report, and the entry of the latest. A later term has no forgotten vote, and an earlier
    /// entry may be one that no member has any more.
    end: LogEnd,
    /// False if it is inferred from a Raft message.
    is_stated: bool,
}

/// etcd and release 2.0.0 state no last entry. Without a leader, their vote requests show it.
fn inferred(message: &Message) -> Option<LogEnd> {
    let (term, last) = (message.term, (message.log_term, message.index));
    match message.get_msg_type() {
        MessageType::MsgRequestVote => Some(LogEnd { term, last }),
        MessageType::MsgRequestPreVote => Some(LogEnd {
            term: term.saturating_sub(1),
            last,
        }),
        // A leader may have any number of entries of its term.
        MessageType::MsgHeartbeat => Some(LogEnd {
            term,
            last: (term, u64::MAX),
        }),
        _ => None,
    }
}

impl Gate {
    /// Begins or ends the rules.
    pub(crate) fn set_copy(&mut self, id: Option<CopyId>) {
        let reports = BTreeMap::new();
        self.copy = id.map(|id| OlderCopy { id, reports });
    }

    /// What this member reports to its peers.
    pub(crate) fn log_end(&self) -> LogEnd {
        let (term, log) = (self.raft().term, &self.raft().raft_log);
        let last = (log.last_term(), log.last_index());
        LogEnd { term, last }
    }

    /// Takes the report in the headers of an accepted process.
    pub(crate) fn reported(&mut self, member: MemberId, end: LogEnd) {
        self.note_report(member.0, end, true);
    }

    fn note_report(&mut self, member: u64, end: LogEnd, is_stated: bool) {
        let is_valid = self.knows(MemberId(member)) && end.term <= limits::TERM_MAX;
        let Some(copy) = self.copy.as_mut().filter(|_| is_valid) else {
            return;
        };
        let report = (copy.reports.entry(member)).or_insert(Report { end, is_stated });
        if is_stated || !report.is_stated {
            (report.end.last, report.is_stated) = (end.last, is_stated);
        }
    }

    /// Each other voter, with its report.
    fn reports<'a>(&'a self, copy: &'a OlderCopy) -> impl Iterator<Item = (u64, Option<LogEnd>)> {
        let voters = self.membership.conf().state.voters.iter();
        let others = voters.filter(move |it| **it != self.raft().id);
        others.map(move |it| (*it, copy.reports.get(it).map(|it| it.end)))
    }

    /// The highest term and the newest entry of all reports. None before the last report.
    fn floor(&self) -> Option<LogEnd> {
        let Some(copy) = &self.copy else {
            return Some(LogEnd::default());
        };
        (self.reports(copy)).try_fold(LogEnd::default(), |floor, (_, report)| {
            report.map(|it| LogEnd {
                term: floor.term.max(it.term),
                last: floor.last.max(it.last),
            })
        })
    }

    /// Whether this member must add to no leader's quorum.
    pub(super) fn awaits_reports(&self) -> bool {
        self.floor().is_none()
    }

    /// Whether the rules let this member campaign.
    pub(super) fn has_newest_log(&self) -> bool {
        let is_newest = |it: LogEnd| self.raft().term >= it.term && self.log_end().last >= it.last;
        self.copy.is_none() || self.floor().is_some_and(is_newest)
    }

    /// This member may have promised to follow no leader of an earlier term than the reported ones.
    pub(super) fn take_reported_term(&mut self) {
        if let Some(floor) = self.floor().filter(|it| it.term > self.raft().term) {
            self.node.raft.become_follower(floor.term, INVALID_ID);
        }
    }

    /// Takes the report in an admitted message. Refuses a vote request that this member may not grant.
    pub(super) fn check_as_copy(&mut self, message: &Message) -> Result<(), Refusal> {
        if self.copy.is_none() {
            return Ok(());
        }
        if let Some(end) = inferred(message) {
            self.note_report(message.from, end, false);
        }
        self.take_reported_term();
        let is_vote = match message.get_msg_type() {
            MessageType::MsgRequestVote => true,
            MessageType::MsgRequestPreVote => false,
            _ => return Ok(()),
        };
        let supports = |floor: LogEnd| {
            (message.log_term, message.index) >= floor.last
                && (!is_vote || message.term > floor.term)
        };
        // raft-rs grants no request of an earlier term.
        if message.term < self.raft().term || self.floor().is_some_and(supports) {
            return Ok(());
        }
        // Without pre-vote, the candidate's term would otherwise outrun this member's own campaigns.
        let raft = &mut self.node.raft;
        if is_vote && message.term > raft.term && raft.leader_id == INVALID_ID {
            raft.become_follower(message.term, INVALID_ID);
        }
        // A candidate takes silence for a slow disk, and would stay ever longer in a term that it cannot win.
        if is_vote {
            self.reject_vote(message);
        }
        Err(Refusal::Busy)
    }

    /// Before the last report, the unsent responses acknowledge only committed entries, and confirm no read.
    pub(super) fn withhold_support(&mut self) {
        if !self.awaits_reports() {
            return;
        }
        let committed = self.committed().0;
        for response in &mut self.node.raft.msgs {
            match response.get_msg_type() {
                MessageType::MsgAppendResponse if !response.reject => {
                    response.index = response.index.min(committed);
                }
                MessageType::MsgHeartbeatResponse => response.context.clear(),
                _ => {}
            }
        }
    }

    /// Whom this member waits for, if the rules apply. `own` is its last report, because the log cannot be read while a
    /// snapshot replaces it.
    pub(crate) fn copy_wait(&self, own: LogEnd) -> Option<CopyWait> {
        let copy = self.copy.as_ref()?;
        let with = |last: Option<(u64, u64)>| {
            let reports = self.reports(copy);
            let matching = reports.filter(|it| it.1.map(|it| it.last) == last);
            Vec::from_iter(matching.map(|it| MemberId(it.0)))
        };
        let newer = self.floor().filter(|it| it.last > own.last);
        Some(CopyWait {
            id: copy.id,
            unreported: with(None),
            newest: newer.map_or_else(Vec::new, |it| with(Some(it.last))),
        })
    }
}
