//! What the actor receives: each message is an input of the core.

use crate::actor::Raft;
use crate::log::writer::Persisted;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::participation::Ruling;
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, IsInSync, OfferSnapshot, PeerReport, Propose,
    ProposeChange, ReadIndex, SnapshotInstalled, Step, TransferLeader, UrgentReadIndex,
};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Stop, receive};

receive! { ticking Raft:
    Propose => |raft, proposal, context| {
        let bytes = proposal.data.len();
        raft.input(bytes, context, |core| core.propose(proposal));
    };
    ProposeChange => |raft, proposal, context| raft.input(0, context, |core| core.propose_change(proposal));
    IsInSync => |raft, question, context| raft.input(0, context, |core| core.is_in_sync(question));
    ReadIndex => |raft, read, context| raft.input(0, context, |core| core.read_index(read));
    UrgentReadIndex => |raft, urgent, context| {
        let deferring = raft.deferring();
        raft.input(0, context, |core| {
            deferring.inspect(|it| it.give_urgent(core));
            core.urgent_read_index(urgent.read);
        });
    };
    Step => |raft, step, context| raft.step(step, None, context);
    PeerInput => |raft, input, context| raft.take(input, context);
    PeerReport => |raft, report, context| raft.report(report, context);
    LeaderCommand => |raft, command, context| raft.input(0, context, |core| core.command(command));
    Ruling => |raft, ruling, context| raft.input(0, context, |core| core.ruled(ruling));
    Persisted => |raft, persisted, context| raft.input(0, context, |core| core.persisted(persisted.ready));
    Applied => |raft, applied, context| raft.input(0, context, |core| core.applied(applied.through));
    ConfApplied => |raft, settled, context| {
        raft.input(0, context, |core| core.conf_applied(settled.index, settled.rejected));
    };
    EnginePersisted => |raft, persisted, context| raft.input(0, context, |core| core.engine_persisted(persisted));
    OfferSnapshot => |raft, offer, context| raft.take(PeerInput::Snapshot(offer, Box::default()), context);
    SnapshotInstalled => |raft, done, context| raft.input(0, context, |core| core.snapshot_installed(done.reply));
    TransferLeader => |raft, transfer, context| {
        let transfer = raft.transfers.intercept(transfer);
        raft.input(0, context, |core| core.transfer_leader(transfer));
    };
    Stop => |raft, stop, context| raft.releasing().input(0, context, |core| core.stop(stop.reply));
}
