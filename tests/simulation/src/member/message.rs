//! What the actors of a member tell each other, and what else happens to it.

use super::api::{Ask, Caller};
use super::stalls::Stall;
use crate::engine::VirtualEngine;
use crate::network::Party;
use rusd_consistency::Check;
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::consistency::Collected;
use rusd_messages::health::Report;
use rusd_messages::lease::{KeepAlive, LeasesChanged, TimeToLive};
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::Apply;
use rusd_messages::participation::{PeerVerdict, Ruling};
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, OfferSnapshot, Propose, ProposeChange, ReadIndex,
};
use rusd_messages::vetting::{Judgement, Sighting};
use rusd_messages::watch::{
    Committed, Compacted, FromStream, HistoryPage, Lagged, OpenStream, StreamId,
};
use rusd_messages::{MemberId, Published, Reply, RoleChanged, Term};
use rusd_mvcc::Write;
use rusd_proto::{EtcdError, Incarnation};
use rusd_raft::PeerMessage;
use rusd_raft::log::ReadyNumber;
use rusd_state::StateMachine;
use rusd_state::snapshot::{Pin, Pinning};
use rusd_storage::CompactionHash;
use rusd_watch::HistoryRequest;
use std::fmt;
use std::sync::Arc;

/// The state of another member, staged, on its way to take the place of this one's.
pub struct Install {
    pub engine: Arc<VirtualEngine>,
    pub machine: Box<StateMachine>,
    pub reply: Reply<()>,
}

/// A message from one actor, thread or client to another.
pub enum Message {
    /// Time, for any actor: that of when it was told.
    Tick(u64),
    /// To lease timer, compactor and members.
    Role(RoleChanged),
    Ask(Box<Ask>, Caller),

    Step((MemberId, Incarnation), Box<PeerMessage>),
    Sighting(Box<Sighting>, Reply<Judgement>),
    Connection(MemberId, bool),
    Announced(MemberId, bool),
    Refused(MemberId),
    Unreachable(MemberId),
    Verdict(PeerVerdict),
    Ruling(Ruling),
    Change(ProposeChange),
    MoveLeader(MemberId),
    Resign(Term),
    Successors(Vec<MemberId>),
    Propose(Propose),
    ReadIndex(ReadIndex),
    UrgentReadIndex(rusd_messages::raft::UrgentReadIndex),
    LogPersisted(ReadyNumber),
    Credits(Applied),
    ConfApplied(ConfApplied),
    EnginePersisted(EnginePersisted),
    Apply(Apply),
    CompactStep(usize),
    EngineWrote(u64),
    EngineReplaced(Arc<VirtualEngine>),
    Write(Write),
    Defragment(Reply<Result<(), EtcdError>>),
    Pin(Reply<Pin>),
    CompletePin(Box<Pinning>, Reply<Pin>),
    OfferSnapshot(OfferSnapshot, Box<Lineage>),
    Install(Install),
    Switched(Install),
    SnapshotInstalled(Reply<()>),
    SnapshotSent(MemberId, bool),

    Committed(Committed),
    Lagged(Lagged),
    Compacted(Compacted),
    OpenStream(OpenStream),
    FromStream(FromStream),
    SinkReady(StreamId),
    CloseStream(StreamId),
    History(HistoryRequest),
    HistoryPage(HistoryPage),
    Leases(LeasesChanged),
    KeepAlive(KeepAlive),
    TimeToLive(TimeToLive),
    Revision(RevisionAdvanced),
    CompactionPending(CompactionPending),
    Stepped(CompactStepped),
    Members(Arc<Published>),
    Collected(Check, Collected),
    Auth(super::auth::AuthMessage),
}

impl Message {
    /// For the trace.
    fn text(&self) -> String {
        match self {
            Self::Tick(now_ms) => format!("tick {now_ms}"),
            Self::Role(role) => format!("{:?} in term {}", role.role, role.term.0),
            Self::Ask(ask, caller) => format!("knows {}, asks {ask:?}", caller.known),
            Self::Step(_, message) => text_of(message),
            Self::Sighting(seen, _) => {
                format!("{:?} {}: {:?}", seen.contact, seen.member, seen.process)
            }
            Self::Resign(term) => format!("resign in term {term}"),
            Self::Successors(members) => format!("successors {members:?}"),
            Self::Announced(member, is_rusd) => format!("{member} runs rusd: {is_rusd}"),
            Self::Refused(member) => format!("refused by {member}"),
            Self::Connection(member, stands) => format!("connected with {member}: {stands}"),
            Self::Unreachable(member) => format!("{member} is unreachable"),
            Self::Verdict(verdict) => format!("{verdict:?}"),
            Self::Ruling(ruling) => format!("{ruling:?}"),
            Self::Change(propose) => format!("propose {}, {:?}", propose.id, propose.change),
            Self::MoveLeader(target) => format!("let {target} lead"),
            Self::Propose(propose) => {
                format!("propose {}, {} bytes", propose.id, propose.data.len())
            }
            Self::ReadIndex(_) => "read index".to_owned(),
            Self::UrgentReadIndex(_) => "urgent read index".to_owned(),
            Self::LogPersisted(ready) => format!("log has ready {}", ready.0),
            Self::Credits(applied) => format!("applied through {}", applied.through),
            Self::ConfApplied(change) => format!("{change:?}"),
            Self::EnginePersisted(persisted) => format!("{persisted:?}"),
            Self::Apply(apply) => {
                let indexes = apply.entries.iter().map(|entry| entry.index.0);
                format!("apply {:?}", indexes.collect::<Vec<_>>())
            }
            Self::CompactStep(records) => format!("remove {records}"),
            Self::EngineWrote(batch) => format!("engine has batch {batch}"),
            Self::EngineReplaced(_) => "engine replaced".to_owned(),
            Self::Write(write) => format!("write batch {}", write.batch.seq),
            Self::Defragment(_) => "defragment".to_owned(),
            Self::Pin(_) | Self::CompletePin(..) => "pin".to_owned(),
            Self::OfferSnapshot(offer, _) => format!("offer a snapshot of entry {}", offer.index),
            Self::Install(_) => "install".to_owned(),
            Self::Switched(_) => "engine switched".to_owned(),
            Self::SnapshotInstalled(_) => "snapshot installed".to_owned(),
            Self::SnapshotSent(member, arrived) => format!("{member} has caught up: {arrived}"),
            Self::Committed(committed) => {
                let revisions = committed.revisions.iter().map(|events| events.revision);
                format!("committed {:?}", revisions.collect::<Vec<_>>())
            }
            Self::Lagged(lagged) => format!("{lagged:?}"),
            Self::Compacted(compacted) => format!("{compacted:?}"),
            Self::OpenStream(open) => format!("open {:?}", open.stream),
            Self::FromStream(from) => format!("{from:?}"),
            Self::SinkReady(stream) => format!("room in {stream:?}"),
            Self::CloseStream(stream) => format!("close {stream:?}"),
            Self::History(request) => format!("{request:?}"),
            Self::HistoryPage(page) => format!("{page:?}"),
            // Those found at a start come in no particular order.
            Self::Leases(changed) => format!("{} changes of leases", changed.changes.len()),
            Self::KeepAlive(renewal) => format!("keep lease {} alive", renewal.id),
            Self::TimeToLive(question) => format!("ask for lease {}", question.id),
            Self::Revision(revision) => format!("{revision:?}"),
            Self::CompactionPending(pending) => format!("{pending:?}"),
            Self::Stepped(stepped) => format!("{stepped:?}"),
            Self::Collected(check, collected) => format!("{check:?}: {collected:?}"),
            Self::Auth(message) => format!("{message:?}"),
            Self::Members(published) => format!("{published:?}"),
        }
    }
}

fn text_of(message: &PeerMessage) -> String {
    let PeerMessage {
        msg_type,
        from,
        term,
        index,
        commit,
        ..
    } = message;
    let entries = message.entries.len();
    let verdict = if message.reject { ", rejected" } else { "" };
    format!(
        "{msg_type:?} of {from:x} in term {term}: index {index} + {entries}, commit {commit}{verdict}"
    )
}

/// What happens to a member.
pub enum Input {
    /// A message arrives.
    Message {
        from: Party,
        to: Party,
        message: Message,
    },
    /// Time to tell everybody the time.
    Clock,
    /// The health core is ticked, if that is due.
    Monitor,
    /// The thread of Raft reads a health report from a stream.
    Report(MemberId, Box<Report>),
    /// The batch that is being written to the log is on its disk.
    LogWritten,
    /// Raft does what its inputs have made possible.
    DriveRaft,
    /// The engine's writer goes on, if it has not been woken since this wake-up.
    EngineWriter { wake: u64 },
    /// A persist is done.
    Persisted {
        engine: Arc<VirtualEngine>,
        batches: u64,
        covers: EnginePersisted,
    },
    /// The thread that hashes compactions gets to this one.
    Hash(CompactionHash),
    /// The hub goes on with what is left.
    ContinueHub,
    /// Readers see the newest view, which a planted bug has kept from them.
    ShowView,
    /// What stood still goes on.
    Resume(Stall),
}

impl Input {
    /// Whom it happens to.
    pub fn party(&self) -> Party {
        match self {
            Self::Message { to, .. } => *to,
            Self::Clock | Self::Resume(_) => Party::Clock,
            Self::LogWritten => Party::LogWriter,
            Self::Monitor => Party::Members,
            Self::DriveRaft | Self::Report(..) => Party::Raft,
            Self::EngineWriter { .. } | Self::Persisted { .. } => Party::EngineWriter,
            Self::Hash(_) => Party::History,
            Self::ContinueHub => Party::Hub,
            Self::ShowView => Party::Mvcc,
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::Message { from, to, message } => {
                format!("{from:?} -> {to:?}: {}", message.text())
            }
            Self::Clock => "clock".to_owned(),
            Self::Monitor => "monitor".to_owned(),
            Self::Report(from, report) => format!("{from} reports {report:?}"),
            Self::LogWritten => "log written".to_owned(),
            Self::DriveRaft => "drive raft".to_owned(),
            Self::EngineWriter { .. } => "engine writer".to_owned(),
            Self::Persisted { covers, .. } => format!("persisted {covers:?}"),
            Self::Hash(_) => "hash a compaction".to_owned(),
            Self::ContinueHub => "hub goes on".to_owned(),
            Self::ShowView => "show view".to_owned(),
            Self::Resume(stall) => format!("** {stall:?} goes on"),
        })
    }
}
