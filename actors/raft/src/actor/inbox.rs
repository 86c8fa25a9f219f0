//! What the actor receives: each message, and each tick, is an input of the core.

use super::Raft;
use crate::gate::Refusal;
use crate::log::writer::Persisted;
use crate::wire;
use actix::Context;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::participation::Ruling;
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, IsInSync, Propose, ProposeChange, ReadIndex,
    SnapshotInstalled, Step, TransferLeader, UrgentReadIndex,
};
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{MemberId, Moment, Stop, receive};
use rusd_proto::Incarnation;
use rusd_proto::raftpb::MessageType;
use tokio::runtime::Handle;

receive! { ticking Raft:
    Propose => |raft, proposal, context| raft.input(proposal.data.len(), context, |core| core.propose(proposal));
    ProposeChange => |raft, proposal, context| raft.input(0, context, |core| core.propose_change(proposal));
    IsInSync => |raft, question, context| raft.input(0, context, |core| core.is_in_sync(question));
    ReadIndex => |raft, read, context| raft.input(0, context, |core| core.read_index(read));
    UrgentReadIndex => |raft, urgent, context| {
        let reads = raft.deferring.urgent_reads.take().chain([urgent]);
        raft.input(0, context, |core| reads.for_each(|it| core.urgent_read_index(it)));
    };
    PeerInput => |raft, input, context| match input {
        PeerInput::Step(step, member, process) => raft.step(step, (member, process), context),
        PeerInput::Sighting(seen, reply) => raft.input(0, context, |core| reply.send(core.judge(&seen))),
        PeerInput::Snapshot(offer, source) => raft.input(0, context, |core| core.offer_snapshot(offer, &source)),
        PeerInput::Lineage(reply) => raft.input(0, context, |core| reply.send(core.lineage())),
        PeerInput::Event(member, event) => raft.input(0, context, |core| core.peer_event(member, event)),
    };
    LeaderCommand => |raft, command, context| raft.input(0, context, |core| core.command(command));
    Ruling => |raft, ruling, context| raft.input(0, context, |core| core.ruled(ruling));
    Persisted => |raft, persisted, context| raft.input(0, context, |core| core.persisted(persisted.ready));
    Applied => |raft, applied, context| raft.input(0, context, |core| core.applied(applied.through));
    ConfApplied => |raft, change, context| {
        raft.input(0, context, |core| core.conf_applied(change.index, change.rejected));
    };
    EnginePersisted => |raft, persisted, context| raft.input(0, context, |core| core.engine_persisted(persisted));
    SnapshotInstalled => |raft, done, context| raft.input(0, context, |core| core.snapshot_installed(done.reply));
    TransferLeader => |raft, transfer, context| raft.input(0, context, |core| core.transfer_leader(transfer));
    Stop => |raft, stop, context| {
        raft.deferring.release();
        raft.input(0, context, |core| core.stop(stop.reply));
    };
}

impl Raft {
    fn step(&mut self, step: Step, sender: (MemberId, Incarnation), context: &mut Context<Self>) {
        let Step { message, room } = step;
        let bytes = message.entries.iter().map(|it| it.data.len()).sum();
        if message.r#type == MessageType::MsgApp as i32 {
            self.withheld.extend(room);
        }
        let now_ms = (self.core.has_read_lease()).then(|| self.links.clock.now_ms());
        self.input(bytes, context, |core| match wire::received(message) {
            Some(message) => core.step(message, sender, now_ms),
            None => core.refuse(Refusal::Type),
        });
    }
}

impl Ticking for Raft {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        // Before the deferred inputs, which are dated by the last tick.
        self.deferring.give_commands(&mut self.core);
        self.core.tick(now_ms);
        let busy = Handle::current().metrics().worker_total_busy_duration(0);
        self.core.status.set_busy_ms(busy.as_millis() as u64);
        self.deferring.release();
        self.input(0, context, |_| {});
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.core.next_tick_ms()
    }

    fn period_ms(&self) -> u64 {
        self.core.tick_period_ms()
    }

    fn waited_for(&self) -> Option<&Moment> {
        Some(&self.core.status.ticked)
    }
}
