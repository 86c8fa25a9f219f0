//! What the shell of the consistency actor does. `world/comparisons.rs` carries its requests between members.

use super::Process;
use super::message::Message;
use crate::host::Host;
use crate::network::Party;
use crate::planted::Planted;
use rusd_consistency::{Check, Checker, ConsistencyConfig, Effect, alarm_request};
use rusd_messages::MemberId;
use rusd_messages::consistency::{Collected, Subject};

pub struct Consistency {
    checker: Checker,
}

impl Consistency {
    pub fn start(member: MemberId, now_ms: u64, host: &Host) -> Self {
        let checks = [Check::Keys, Check::Compactions].into_iter();
        let config = ConsistencyConfig {
            member,
            intervals_ms: checks.zip(host.settings.corrupt_checks_ms).collect(),
        };
        Self {
            checker: Checker::new(config, now_ms),
        }
    }
}

impl Process {
    /// This member has joined. It serves at once, or after the initial corruption check.
    pub(super) fn joined(&mut self, host: &mut Host) {
        match host.settings.initial_corrupt_check {
            true => self.collect(None, Subject::Keys, host),
            false => self.serves = true,
        }
    }

    /// Gives the core what concerns it of a message to the members actor, whose thread it shares.
    pub(super) fn check_consistency(&mut self, message: &Message, host: &mut Host) {
        let checker = &mut self.consistency.checker;
        match message {
            Message::Tick(now_ms) => checker.tick(*now_ms),
            Message::Role(role) => checker.leader(role.leader),
            Message::Members(published) => checker.changed(published.clone()),
            Message::Collected(..) if host.has(Planted::CheckThatNeverEnds) => {}
            Message::Collected(check, collected) => checker.collected(*check, collected),
            _ => {}
        }
        for effect in checker.effects() {
            match effect {
                Effect::Collect(check, subject) => self.collect(Some(check), subject, host),
                Effect::Alarm(member) => {
                    host.mark("CORRUPT alarms");
                    host.checks.corruption.blamed(member, is_complete(message));
                    self.propose(Party::Members, alarm_request(member), None, host);
                }
                Effect::SameSnapshotAs(_) => panic!("no member is restored"),
            }
        }
    }
}

/// Whether a collection has the hash of every member.
fn is_complete(message: &Message) -> bool {
    let Message::Collected(_, Collected { parts, .. }) = message else {
        return true;
    };
    parts.values().flatten().all(|(_, hash)| hash.is_some())
}
