//! The cells that tell how this member is. Each has one [`Writer`].

use super::apply_load::ApplyLoad;
use super::disk_status::DiskStatus;
use super::moment::Moment;
use super::raft_status::RaftStatus;
use super::writer::{Flag, Value, Writer, setters};
use crate::leadership::LeaderMove;
use crate::{Index, MemberId};
use rusd_proto::quorum::Condition;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A reader's handle on all of them. A reader of one cell holds only that.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Writer: Raft.
    pub raft: Arc<RaftStatus>,
    /// Writer: the log's writer.
    pub log: Arc<LogStatus>,
    /// Writer: the disk monitor.
    pub disk: Arc<DiskStatus>,
    /// Writer: the state machine.
    pub apply_load: Arc<ApplyLoad>,
    /// Writer: the leadership actor.
    pub peers: Arc<PeerStatus>,
    /// This member's condition, which its health reports also carry. Writer: the leadership actor.
    pub condition: Arc<Value<Condition>>,
    /// The entry after which the backup needs the log, if there is a backup. Writer: the backup.
    /// It is no message, because the first hold must precede Raft's next truncation.
    pub log_hold: Arc<Value<Option<Index>>>,
    /// The last `MoveLeader` request that this member has accepted, unless it has failed. Writer: its handler.
    /// It is no message, because the leadership actor must see it no later than the new term, or it bids to lead again.
    pub leader_move: Arc<Value<Option<LeaderMove>>>,
    /// An applied index by which this start of the member was committed. The process then has all earlier entries.
    /// Writer: the node, once.
    pub joined: Arc<Value<Option<Index>>>,
    /// The member has begun to serve clients. Writer: the server.
    pub serving: Arc<Flag>,
    /// The member has begun to shut down. Writer: the server.
    pub stopping: Arc<Flag>,
    /// The log was paused or overrun, and this member has not caught up since. Writer: the relay.
    pub relaying: Arc<Flag>,
    /// When the last snapshot was refused, if that was for lack of disk space. Writer: the transport.
    pub snapshot_refused: Arc<Moment>,
}

impl MemberStatus {
    /// The part of the condition that says why this member cannot follow the cluster's log, as requests and watches
    /// need. Requests read it here, because they cannot wait for the leadership actor to publish it.
    pub fn log_fault(&self) -> Option<Condition> {
        // The cause is set before the pause and cleared after it, so one of the two reads sees it.
        let lacked_files = self.disk.lacks_files.get();
        if !self.disk.appends_paused.get() {
            self.raft.overrun.get().then_some(Condition::Overrun)
        } else if lacked_files || self.disk.lacks_files.get() {
            Some(Condition::MissingFiles)
        } else {
            Some(Condition::FullDisk)
        }
    }
}

/// How the Raft log is written.
#[derive(Debug, Default)]
pub struct LogStatus {
    /// The number of syncs since the start, and their total microseconds.
    pub syncs: Value<(u64, u64)>,
    /// Whether large records are compressed.
    pub compresses: Value<bool>,
}

setters! { LogStatus:
    set_compresses(compresses: bool);
}

impl Writer<LogStatus> {
    /// Adds a sync. A large one counts with its time per MiB, because members batch the same entries differently.
    pub fn add_sync(&self, took: Duration, bytes: usize) {
        let (count, total_us) = self.syncs.get();
        let took_us = took.as_micros() as u64 / (1 + (bytes >> 20) as u64);
        self.syncs.store((count + 1, total_us + took_us));
    }
}

/// What this member concludes from the reports of its peers.
#[derive(Debug, Default)]
pub struct PeerStatus {
    /// The voters with which this member needs a link before it is first ready.
    pub awaited: Value<Vec<MemberId>>,
    /// `short_of_space` of each peer with a current report.
    short: Value<BTreeMap<MemberId, bool>>,
    /// `snapshot_room_bytes` of those peers.
    room: Value<BTreeMap<MemberId, u64>>,
    reader: OnceLock<flume::Sender<()>>,
}

impl PeerStatus {
    /// Whether a peer is short of space. None without a current report: it is unreachable, or etcd.
    pub fn is_short(&self, peer: MemberId) -> Option<bool> {
        self.short.get().get(&peer).copied()
    }

    /// The largest snapshot that a peer can take without a shortage. 0 without a current report.
    pub fn snapshot_room_bytes(&self, peer: MemberId) -> u64 {
        self.room.get().get(&peer).copied().unwrap_or(0)
    }

    /// Wakes `reader` when a peer's shortage changes. Only the first call counts.
    pub fn wake_on_short(&self, reader: flume::Sender<()>) {
        self.reader.get_or_init(|| reader);
    }
}

setters! { PeerStatus:
    set_awaited(awaited: Vec<MemberId>);
    set_room(room: BTreeMap<MemberId, u64>);
}

impl Writer<PeerStatus> {
    /// Publishes which peers are short of space.
    pub fn set_short(&self, reports: BTreeMap<MemberId, bool>) {
        if self.short.get() != reports {
            self.short.store(reports);
            let _awake = self.reader.get().map(|it| it.try_send(()));
        }
    }
}
