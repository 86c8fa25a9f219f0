//! What the shell of Raft and the log's writer do.

use super::message::{Input, Message};
use super::{Disks, ELECTION_MS, HEARTBEAT_MS, Process, extensions, is_early};
use crate::checks::consensus;
use crate::clock::Micros;
use crate::host::Host;
use crate::network::{Party, row};
use crate::planted::Planted;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::raft::TransferLeader;
use rusd_messages::{MemberStatus, MemoryBudget, Reply, fatal};
use rusd_proto::etcdserverpb::Member;
use rusd_raft::core::{Counts, Effect};
use rusd_raft::log::Append;
use rusd_raft::vetting::VettingConfig;
use rusd_raft::{Core, CoreConfig};
use rusd_state::StateMachine;
use std::time::Duration;

pub struct Raft {
    pub core: Core,
    /// What is being written to the log.
    pub writing: Option<Append>,
    write_began_us: Micros,
    /// It is to be driven soon.
    driving: bool,
    /// Its only input since the last drive is a tick that it did not ask for. These were its counts before.
    unasked: Option<Counts>,
    /// The entry of the configuration that was looked at last.
    conf_index: u64,
}

impl Raft {
    pub fn start(
        disks: &mut Disks,
        machine: &StateMachine,
        status: &MemberStatus,
        vetting: VettingConfig,
        host: &mut Host,
    ) -> Self {
        let has_promised = disks.has_promised && !host.has(Planted::LeaseWithoutRestartWait);
        host.tally.add("promises inherited", has_promised.into());
        let read_lease = super::read_lease::is_enabled(disks, host);
        let config = CoreConfig {
            member: disks.id,
            applied: machine.applied().0,
            heartbeat_ms: HEARTBEAT_MS,
            election_ms: ELECTION_MS,
            pre_vote: host.settings.pre_vote,
            initial_election_tick_advance: true,
            members: members_at_start(machine, host),
            vetting,
            catch_up_entries: host.settings.catch_up_entries,
            priority_requests: false,
            inline_append: true,
            read_lease,
            has_promised,
            budget: MemoryBudget::AMPLE.raft,
        };
        // The clock of a process starts at 0.
        let core = Core::new(config, disks.log.open(), status.clone(), 0);
        Self {
            core: core.unwrap(),
            writing: None,
            write_began_us: 0,
            driving: false,
            unasked: None,
            conf_index: 0,
        }
    }
}

fn members_at_start(machine: &StateMachine, host: &Host) -> Vec<Member> {
    let table = machine.members().list();
    match host.planted {
        Some(Planted::ForgottenConfiguration) if !table.is_empty() => {
            (0..host.settings.founders).map(row).collect()
        }
        Some(Planted::RefusedChangeComesBack) => {
            [table, &host.checks.roster_at(machine.applied().0.0).refused].concat()
        }
        _ => table.to_vec(),
    }
}

impl Process {
    pub(super) fn raft_message(&mut self, disks: &Disks, mut message: Message, host: &mut Host) {
        if let Message::Step(sender, message) = &mut message {
            if host.has(Planted::SenderMisnamed) && !message.entries.is_empty() {
                sender.1 = self.identity.incarnation;
            }
            extensions::receive(message, host);
            self.tamper_with_received(message, host);
            self.observe_for_lease_bugs(message, host);
        }
        let arrived_ms = self.now_ms(host);
        let core = &mut self.raft.core;
        let is_unasked = !self.raft.driving && is_early(&message, core.next_tick_ms());
        self.raft.unasked = is_unasked.then(|| core.counts());
        match message {
            Message::Step(sender, message) => core.step(*message, sender, Some(arrived_ms)),
            Message::Sighting(seen, reply) => {
                let judgement = core.judge(&seen);
                consensus::judged(seen.member, judgement);
                reply.send(judgement);
            }
            Message::Resign(term) => core.command(LeaderCommand::Resign(term)),
            Message::Successors(members) => core.command(LeaderCommand::Successors(members)),
            Message::Connection(member, stands) => {
                core.connection(member, stands);
                core.peer_supports_read_lease(member, stands);
            }
            Message::Announced(member, is_rusd) => core.peer_announced(member, is_rusd),
            Message::Refused(member) => core.connection_refused(member),
            Message::Unreachable(member) => core.unreachable(member),
            Message::Ruling(ruling) => core.ruled(ruling),
            Message::Change(change) => core.propose_change(change),
            Message::MoveLeader(target) => core.transfer_leader(TransferLeader {
                target,
                reply: Reply::ignored(),
            }),
            Message::OfferSnapshot(offer, source) => core.offer_snapshot(offer, &source),
            Message::SnapshotInstalled(reply) => core.snapshot_installed(reply),
            Message::SnapshotSent(member, arrived) => core.snapshot_sent(member, arrived),
            Message::Tick(now_ms) => core.tick(now_ms),
            Message::Propose(propose) => core.propose(propose),
            Message::ReadIndex(read) => core.read_index(read),
            Message::UrgentReadIndex(read) => core.urgent_read_index(read),
            Message::LogPersisted(ready) => core.persisted(ready),
            Message::Credits(applied) => core.applied(applied.through),
            Message::ConfApplied(change) => core.conf_applied(change.index, change.rejected),
            Message::EnginePersisted(persisted) => core.engine_persisted(persisted),
            _ => {}
        }
        // As the shell, which drives once the messages at hand are taken in.
        if host.random.percent(75) {
            self.drive_raft(disks, host);
        } else if !std::mem::replace(&mut self.raft.driving, true) {
            host.later(host.settings.hop_us, Input::DriveRaft);
        }
    }

    pub(super) fn drive_raft(&mut self, disks: &Disks, host: &mut Host) {
        self.raft.driving = false;
        let mut effects = Vec::new();
        let now_us = self.clock.shows_us(host.now_us());
        self.raft.core.time_reads(|| now_us);
        self.raft.core.drive(&mut effects);
        if let Some(counts) = self.raft.unasked.take() {
            assert!(effects.is_empty(), "Raft would sleep through {effects:?}");
            assert_eq!(
                counts,
                self.raft.core.counts(),
                "Raft would sleep through a timeout"
            );
        }
        // It looks at all that it holds, which takes longer than what it does.
        if host.random.percent(5) {
            self.raft.core.check();
        }
        let conf = self.raft.core.conf();
        if std::mem::replace(&mut self.raft.conf_index, conf.index) != conf.index {
            host.checks.goes_by(conf);
        }
        for effect in effects {
            self.perform_raft(disks, effect, host);
        }
        self.resume_engine_writer(host);
    }

    fn perform_raft(&mut self, disks: &Disks, effect: Effect, host: &mut Host) {
        match effect {
            Effect::Append(append) => {
                if append.resets {
                    host.may_crash("crashes in an install: resetting");
                }
                let is_vote = append.entries.is_empty() && append.vote.is_some();
                if host.has(if is_vote {
                    Planted::VoteBeforeWritten
                } else {
                    Planted::AcknowledgedBeforeWritten
                }) {
                    host.send(
                        Party::LogWriter,
                        Party::Raft,
                        Message::LogPersisted(append.ready),
                    );
                }
                let before = self.raft.writing.replace(append);
                self.raft.write_began_us = host.now_us();
                assert!(
                    before.is_none() || host.planted.is_some(),
                    "one write at a time"
                );
                host.later(disks.write_us(host), Input::LogWritten);
            }
            Effect::Send(messages) => {
                for message in messages {
                    consensus::sent(&message, &disks.log);
                    self.post(message, host);
                }
            }
            Effect::Apply(apply) => {
                if apply
                    .entries
                    .last()
                    .is_some_and(|it| extensions::is_unsynced(it, disks))
                {
                    extensions::may_crash("crashes in an early apply: handed on", host);
                }
                host.send(Party::Raft, Party::Mvcc, Message::Apply(apply));
            }
            Effect::RoleChanged(role) => {
                if let Some(leader) = role.leader {
                    host.checks.leads(role.term, leader);
                }
                for to in [Party::Lease, Party::Compactor, Party::Members] {
                    host.send(Party::Raft, to, Message::Role(role));
                }
            }
            Effect::Transferred(reply) => reply.send(Ok(())),
            Effect::Stopped(reply) => reply.send(()),
            Effect::LostData(lost) if disks.is_wiped => fatal("taking part in the cluster", &lost),
            Effect::LostData(lost) => panic!("{lost}"),
        }
    }

    pub(super) fn log_written(&mut self, disks: &mut Disks, host: &mut Host) {
        disks.need_room("writing the log");
        let Some(append) = self.raft.writing.take() else {
            return;
        };
        let (ready, must_sync) = (append.ready, append.must_sync);
        host.checks.consensus.written(disks.id, &append.entries);
        let took = Duration::from_micros(host.now_us() - self.raft.write_began_us);
        rusd_messages::Writer::of(&self.status.log).add_sync(took, append.entry_bytes);
        disks.log.write(append);
        if host.has(Planted::TruncatedWhatFollowersNeed) {
            disks.log.hide_before(disks.engine.durable_applied());
        }
        if must_sync && !host.has(Planted::SkippedSync) {
            disks.log.sync();
        }
        disks.check(host);
        host.send(Party::LogWriter, Party::Raft, Message::LogPersisted(ready));
    }
}
