//! The operator, who adds, promotes, removes, wipes and replaces members. Changes are asked of any member, several at
//! once, and some that cannot stand.

use super::World;
use crate::clock::ms;
use crate::disk::LogDisk;
use crate::host::Event;
use crate::member::Member;
use crate::member::api::Ask;
use crate::member::disks::Disks;
use crate::network::{MEMBERS_MAX, MemberNumber, id, number, row};
use rusd_messages::MemberId;
use rusd_proto::conf_change::{Change, ConfChange};
use std::collections::BTreeSet;

/// The time between two turns, at most.
const TURN_MS: u64 = 1_500;
/// Nobody is added to so many.
const SIZE_MAX: usize = 6;

/// See the module.
#[derive(Default)]
pub struct Operator {
    /// Those to start once they are added.
    joining: Vec<MemberNumber>,
    /// Those whose removal was ever asked for: it may happen at any time.
    leaving: BTreeSet<u64>,
    /// Those whose promotion was ever asked for: it may happen at any time.
    promoted: BTreeSet<u64>,
    /// Who has lost its disks, and is to be replaced before anything else is done.
    wiped: Option<MemberNumber>,
}

impl Operator {
    /// Removes a member that cannot start, and adds another at its address.
    pub fn replace(&mut self, member: MemberNumber) {
        self.wiped = Some(member);
    }
}

impl World {
    pub(super) fn operate(&mut self) {
        let after_us = self.host.random.within(0..ms(TURN_MS));
        self.host.clock.after(after_us, Event::Operator);
        let roster = self.host.checks.roster().clone();
        let was_added =
            |member: &mut MemberNumber| roster.has(id(*member)) || roster.has_removed(id(*member));
        for member in self.operator.joining.extract_if(.., was_added) {
            self.host.tally.count("members joined");
            self.host.clock.after(0, Event::Start(member));
        }
        self.vouch_if_needed();
        match self.operator.wiped {
            Some(wiped) if roster.has(id(wiped)) => self.ask_for(wiped, Change::Remove),
            Some(wiped) => {
                self.operator.wiped = None;
                self.add(wiped);
            }
            None => {
                while self.host.fails(self.host.settings.changes_percent) && self.is_whole() {
                    self.change_something();
                }
            }
        }
    }

    /// A process that exits before it holds its admission leaves the next one superseded. If the other voters are then
    /// no quorum, the documented remedy is a restart with `--assume-no-copy`.
    fn vouch_if_needed(&mut self) {
        let voters = self.host.checks.roster().voters();
        let voters = voters.iter().map(|it| number(MemberId(*it)));
        // A damaged member cannot vote until a peer has applied what its log has dropped. That may need a leader.
        let is_kept = |it: &MemberNumber| {
            let disks = &self.members[*it].disks;
            !disks.is_wiped && !disks.is_damaged
        };
        let (superseded, counted): (Vec<_>, Vec<_>) = voters
            .clone()
            .filter(is_kept)
            .partition(|it| self.is_superseded(*it));
        if let Some(&member) = superseded.first()
            && counted.len() <= voters.len() / 2
        {
            self.host.member = member;
            self.host.mark("restarts with --assume-no-copy");
            self.members[member].disks.has_no_copy = true;
            self.crash(member);
        }
    }

    /// Whether the newest admission that another voter has for a member excludes its process. It may be uncommitted.
    fn is_superseded(&self, member: MemberNumber) -> bool {
        let others = self
            .other_voters(member)
            .filter_map(|it| it.process.as_ref());
        let admissions =
            others.filter_map(|it| it.lineage().admissions_of(id(member)).next().copied());
        let newest = admissions.max_by_key(|it| (it.term, it.index));
        newest
            .zip(self.process(member))
            .is_some_and(|(admission, process)| {
                let claims = process.headers().process.claims.unwrap();
                admission.process != process.identity.incarnation
                    && !claims.has_no_copy
                    && claims.held.is_none_or(|it| it.index < admission.index)
            })
    }

    fn change_something(&mut self) {
        let roster = self.host.checks.roster();
        let (voters, learners) = (roster.voters(), roster.learners());
        let has_room = voters.len() + learners.len() < SIZE_MAX;
        let Some(any) = self.turn_to_any(|_| true) else {
            return;
        };
        match self.host.random.within(0..12) {
            0..3 if has_room => self.add(self.members.len()),
            3 => self.add(any),
            4..7 => {
                let learner = learners.first().map(|id| number(MemberId(*id)));
                self.ask_for(learner.unwrap_or(any), Change::Promote);
            }
            7 => self.ask_for(any, Change::Update(row(any))),
            8 | 9 => self.wipe(any),
            _ => {
                self.operator.leaving.insert(id(any).0);
                self.ask_for(any, Change::Remove);
            }
        }
    }

    fn ask_for(&mut self, member: MemberNumber, change: Change) {
        if matches!(change, Change::Promote) {
            self.operator.promoted.insert(id(member).0);
        }
        // The Cluster service forwards a promotion to the leader.
        let asked = match change {
            Change::Promote if self.host.settings.strict_reconfig_check => self
                .turn_to_any(|it| it.serves && it.status.raft.leader() == Some(it.identity.member)),
            _ => self.turn_to_any(|process| process.serves),
        };
        if asked.is_some() {
            self.host.ask(
                Ask::Change(ConfChange {
                    id: id(member),
                    change,
                }),
                None,
            );
        }
    }

    /// Asks for a new member at an address, which may be taken.
    fn add(&mut self, address_of: MemberNumber) {
        let new = self.members.len();
        if new < MEMBERS_MAX {
            self.members
                .push(Member::new(Disks::new(id(new), LogDisk::empty())));
            self.operator.joining.push(new);
            let mut member = row(address_of);
            (member.id, member.is_learner) = (id(new).0, self.host.random.percent(50));
            self.ask_for(new, Change::add(member));
        }
    }

    /// Asks for a new member, and waits for the change to be applied. Only [`Self::start_late`] starts that member.
    pub(super) fn add_without_start(&mut self) -> Option<MemberNumber> {
        let new = self.members.len();
        self.add(new);
        let new = self.operator.joining.pop_if(|it| *it == new)?;
        self.run_for(1_000);
        Some(new)
    }

    /// Starts such a member, now or once it is added.
    pub(super) fn start_late(&mut self, member: MemberNumber) {
        if self.host.checks.roster().has_removed(id(member)) {
            self.host
                .mark("members forced out before their first start");
            self.start(member);
        } else {
            self.operator.joining.push(member);
        }
    }

    /// Whether no member is without its data.
    fn is_whole(&self) -> bool {
        let roster = self.host.checks.roster();
        let mut disks = self.members.iter().map(|member| &member.disks);
        !disks.any(|disks| (disks.is_wiped || disks.is_damaged) && roster.has(disks.id))
    }

    /// The voters beside a member.
    fn other_voters(&self, member: MemberNumber) -> impl Iterator<Item = &Member> {
        let voters = self
            .host
            .checks
            .roster()
            .voters()
            .into_iter()
            .map(MemberId)
            .map(number);
        voters
            .filter(move |other| *other != member)
            .map(|other| &self.members[other])
    }

    /// Whether the others are a quorum without a member, know so for good, and stay one.
    pub(super) fn can_be_spared(&self, member: MemberNumber) -> bool {
        let since = self.host.checks.roster().index;
        let stays = |other: &&Member| !self.operator.leaving.contains(&other.disks.id.0);
        self.is_whole()
            && self.other_voters(member).filter(stays).count() >= 2
            && self
                .other_voters(member)
                .all(|other| other.disks.knows_of(since))
    }

    /// Whether a member is a learner and stays one, and no other member has to be replaced.
    pub(super) fn never_votes(&self, member: MemberNumber) -> bool {
        let (id, roster) = (id(member).0, self.host.checks.roster());
        self.is_whole() && roster.learners().contains(&id) && !self.operator.promoted.contains(&id)
    }

    /// Starts a member again on empty disks, if the others can do without it and can tell.
    fn wipe(&mut self, victim: MemberNumber) {
        let can_tell = |other: &Member| {
            other
                .process
                .as_ref()
                .is_some_and(|process| process.peers.remembers(id(victim)))
        };
        if !self.can_be_spared(victim) || !self.other_voters(victim).all(can_tell) {
            return;
        }
        self.crash(victim);
        self.host.mark("members wiped");
        let founders = self.host.settings.founders;
        let is_wiped = |other: &&Member| other.disks.is_wiped && !other.is_retired;
        let wiped = self.members[..founders].iter().filter(is_wiped).count();
        if wiped > 0 {
            self.host.mark("members wiped beside a wiped founder");
        }
        // A wiped majority of the founders can bootstrap a second cluster, as `lost_majority` asserts. The model
        // follows only one. So the member that would complete that majority has `--initial-cluster-state existing`.
        let log = if victim < founders && wiped < founders / 2 {
            LogDisk::founded(founders)
        } else {
            LogDisk::empty()
        };
        self.members[victim].disks = Disks::new(id(victim), log);
        self.members[victim].disks.is_wiped = true;
        self.operator.replace(victim);
    }
}
