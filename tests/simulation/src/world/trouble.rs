//! What goes wrong: with processes, disks and the ways between members. The leader gets more than its share.

use super::World;
use crate::clock::{Micros, ms};
use crate::host::Event;
use crate::member::api::Ask;
use crate::member::disks::Fault;
use crate::member::stalls::{STALLS, Stall};
use crate::network::{MEMBERS_MAX, MemberNumber, id, number};
use rusd_messages::MemberId;

/// How long a cut or a fault of a disk lasts at most.
const LASTS_MS_MAX: u64 = 6_000;
/// The same for a firewall. An admission takes several election timeouts.
const FIREWALL_MS_MAX: u64 = 12_000;

impl World {
    pub(super) fn make_trouble(&mut self) {
        if !self.host.in_trouble {
            return;
        }
        // Troubles often come together.
        let most_ms = if self.host.random.percent(25) {
            300
        } else {
            self.host.settings.trouble_ms
        };
        let after_us = self.host.random.within(0..ms(most_ms));
        self.host.clock.after(after_us, Event::Trouble);

        let Some(any) = self.turn_to_any(|_| true) else {
            return;
        };
        let leader = self.host.checks.consensus.newest_leader().map(number);
        let leader = leader
            .filter(|leader| self.process(*leader).is_some())
            .unwrap_or(any);
        let victim = self.host.random.pick(&[any, leader]);
        let until_us = self.host.now_us() + self.host.random.within(0..ms(LASTS_MS_MAX));
        if self.host.has_read_leases && self.host.random.percent(15) {
            return self.restart_followers(leader);
        }
        self.host.member = victim;
        match self.host.random.within(0..20) {
            0 => self.restart_behind_firewall(victim),
            1..3 => self.crash(victim),
            3 => {
                for member in 0..self.members.len() {
                    if self.host.random.percent(60) {
                        self.crash(member);
                    }
                }
            }
            4 if self.host.random.percent(50) => self.starve(victim, until_us),
            5 if self.host.random.percent(50) => self.pause_log(victim, until_us),
            4..8 => self.stall(STALLS),
            8..10 => {
                let fault = self.host.random.pick(&[
                    Fault::Slow,
                    Fault::VerySlow,
                    Fault::Full,
                    Fault::Unreadable,
                ]);
                self.host.note(format_args!("** the disk is {fault:?}"));
                self.members[victim].disks.set_fault(Some(fault));
                self.host.clock.at(until_us, Event::Repair(victim));
            }
            10..13 => {
                self.host.member = leader;
                self.host.mark("transfers asked for");
                self.host.ask(Ask::MoveLeader(id(any)), None);
                if self.host.random.percent(30) {
                    // They go on as those of a leader.
                    self.stall(&[Stall::Timers]);
                }
            }
            13..15 => {
                self.host.mark("answers held back");
                for ways in &mut self.host.weather.ways {
                    if self.host.random.percent(70) {
                        ways[victim].held_until_us = until_us;
                    }
                }
            }
            _ => self.cut(victim, any, until_us),
        }
    }

    /// A member is the first to apply a membership change. If that removes one of an even number of voters, another
    /// voter may crash before it learns of the commit. It may then need the removed one.
    pub(super) fn hide_removal(&mut self, first: MemberNumber) {
        let roster = self.host.checks.roster();
        let (mut voters, former) = (roster.voters(), roster.former_voters.len());
        let is_risky = voters.len() < former && former.is_multiple_of(2);
        voters.retain(|it| *it != id(first).0);
        if is_risky && !voters.is_empty() && self.host.fails(50) {
            let victim = number(MemberId(self.host.random.pick(&voters)));
            self.host.mark("crashes at the commit of a removal");
            self.crash_for(victim, LASTS_MS_MAX);
        }
    }

    /// The others cannot call the next process back, so their log has to admit it.
    fn restart_behind_firewall(&mut self, victim: MemberNumber) {
        let host = &mut self.host;
        host.mark("restarts behind a firewall");
        host.weather.firewalls_us[victim] =
            host.now_us() + host.random.within(0..ms(FIREWALL_MS_MAX));
        self.crash(victim);
    }

    /// Lets one of these stand still at the member whose turn it is.
    pub(super) fn stall(&mut self, one_of: &[Stall]) {
        let process = self.members[self.host.member].process.as_mut().unwrap();
        process
            .stalls
            .begin(self.host.random.pick(one_of), &mut self.host);
    }

    /// The disk monitor finds the disk nearly full, and pauses the log.
    fn pause_log(&mut self, victim: MemberNumber, until_us: Micros) {
        if let Some(process) = &self.members[victim].process {
            self.host.mark("logs paused for a full disk");
            rusd_messages::Writer::of(&process.status.disk)
                .amend(|plan| plan.appends_paused = true);
            self.host.clock.at(until_us, Event::Repair(victim));
        }
    }

    /// Ends all faults of a disk.
    pub(super) fn repair(&mut self, member: MemberNumber) {
        self.members[member].disks.set_fault(None);
        if let Some(process) = &self.members[member].process {
            rusd_messages::Writer::of(&process.status.disk)
                .amend(|plan| plan.appends_paused = false);
        }
    }

    /// The process runs for a third of the time, as in a throttled container.
    pub(super) fn starve(&mut self, victim: MemberNumber, until_us: Micros) {
        let host = &mut self.host;
        if let Some(process) = &mut self.members[victim].process
            && host.now_us() < until_us
        {
            host.member = victim;
            host.tally.count("pauses of starved members");
            process
                .stalls
                .hold(Stall::Process, host.now_us() + ms(200), host);
            host.clock.after(ms(300), Event::Starve(victim, until_us));
        }
    }

    /// Cuts one or two members off from all others or from some, both ways or one.
    fn cut(&mut self, victim: MemberNumber, companion: MemberNumber, until_us: Micros) {
        let host = &mut self.host;
        let side = [victim, host.random.pick(&[victim, companion])];
        let (is_mute, is_deaf) =
            host.random
                .pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let percent = host.random.pick(&[100, 100, 50]);
        let others = (0..MEMBERS_MAX).filter(|other| !side.contains(other));
        let others: Vec<_> = others.filter(|_| host.random.percent(percent)).collect();
        host.mark(if is_mute == is_deaf {
            "cuts"
        } else {
            "cuts of one way"
        });
        host.note(format_args!(
            "** {side:?} from {others:?} until {until_us} us, mute: {is_mute}, deaf: {is_deaf}"
        ));
        for (one, other) in others
            .into_iter()
            .flat_map(|other| side.map(|one| (one, other)))
        {
            if is_mute {
                host.weather.ways[one][other].cut_until_us = until_us;
            }
            if is_deaf {
                host.weather.ways[other][one].cut_until_us = until_us;
            }
        }
    }
}
