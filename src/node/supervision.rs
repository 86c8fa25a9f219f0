//! Links the members actor to what it supervises: Raft's admission, the polls of former peers, the exit, the quota,
//! leader priority and health.

use super::graph::Unlinked;
use super::parts::RequestParts;
use super::peering::dial_timeout;
use rusd_api::DiskBudget;
use rusd_disk::Disk;
use rusd_leadership::priority::PriorityConfig;
use rusd_members::participation::{Participation, ParticipationConfig};
use rusd_members::{ModeFacts, PriorityLinks, Space, SupervisionLinks};
use rusd_messages::leadership::{HandOver, Notice};
use rusd_messages::participation::{FormerPeer, PeerVerdict};
use rusd_messages::{Clock, Delivery, MemberId, Pending, Port, Reply};
use rusd_peer::{ModeGate, PolicyGate};
use std::sync::Arc;

/// One poll is in flight for each former peer, and the log remembers no more of them than this.
const POLLS_QUEUE: usize = 64;
/// Only the newest notice is sent.
const NOTICES_QUEUE: usize = 16;

/// The transport's ends of the links.
pub struct PeerEnds {
    pub verdicts: Port<PeerVerdict>,
    pub polls: flume::Receiver<Delivery<FormerPeer>>,
    /// Resolves when this member learns of its removal.
    pub removed: Pending<()>,
    /// The members that this one has forced out.
    pub former: Vec<FormerPeer>,
    pub modes: Arc<ModeGate>,
    /// Takes the notices that arrive, and yields those to send.
    pub notices: (Port<Notice>, flume::Receiver<Delivery<Notice>>),
}

/// The core, with the peers that the disk knows of.
pub fn participation(disk: &Disk, requests: &RequestParts, clock: Clock) -> Participation {
    let stored = disk.machine.members().list().iter();
    let stored = stored.map(|member| MemberId(member.id));
    let config = ParticipationConfig {
        member: disk.identity.member,
        incarnation: disk.incarnation,
        peers: disk.log.configured_members().chain(stored).collect(),
        former_peers: disk.log.former_peers(),
        timeout_ms: super::millis(dial_timeout(requests)),
    };
    Participation::new(config, clock.now_ms())
}

/// Starts the supervision. The second result resolves when a removed member may exit.
pub fn link(
    actors: &Unlinked,
    participation: Participation,
    requests: &RequestParts,
    disk: &Arc<DiskBudget>,
) -> (PeerEnds, Pending<()>) {
    let (poll, polls) = Port::to_thread("poll_former_peer", POLLS_QUEUE);
    let (removed_reply, removed) = Reply::channel();
    let (exit_reply, exit) = Reply::channel();
    let views = actors.publications.views.clone();
    let (tunable, disk) = (requests.limits.tunable.clone(), disk.clone());
    let space = move || {
        let limits = tunable.load();
        Space {
            used_bytes: views.peek().sizes().used_bytes(),
            quota_bytes: limits.quota_bytes,
            clear_percent: limits.nospace_clear_percent.filter(|_| disk.has_room()),
        }
    };
    let ParticipationConfig {
        member,
        incarnation,
        ..
    } = *participation.config();
    let policies = PolicyGate {
        policies: requests.policies.clone(),
        published: actors.publications.published.clone(),
        own: (member, incarnation),
    };
    let modes = Arc::new(ModeGate::new(requests.modes.clone(), policies));
    let (gate, version) = (modes.clone(), requests.version.release());
    let mode_facts = move || ModeFacts {
        modes: gate.modes(),
        version,
        has_unaware_peer: gate.has_unaware_peer(),
    };
    let links = SupervisionLinks {
        raft: actors.raft.rulings(),
        poll,
        removed: removed_reply,
        exit: exit_reply,
        space: Box::new(space),
        modes: Box::new(mode_facts),
    };
    let ends = PeerEnds {
        former: participation.config().former_peers.clone(),
        notices: prioritize(actors, member, requests),
        verdicts: actors.members.supervise(participation, links),
        polls,
        removed,
        modes,
    };
    (ends, exit)
}

fn prioritize(
    actors: &Unlinked,
    member: MemberId,
    requests: &RequestParts,
) -> (Port<Notice>, flume::Receiver<Delivery<Notice>>) {
    let (send, outgoing) = Port::to_thread("send_notice", NOTICES_QUEUE);
    let config = PriorityConfig {
        member,
        priority: actors.leader_priority,
        interval_ms: super::millis(requests.limits.election_timeout),
    };
    let links = PriorityLinks {
        raft: actors.status.clone(),
        connections: actors.connections.clone(),
        transfer: actors.raft.ports.transfer_leader.clone(),
        send,
    };
    (actors.members.prioritize(config, links), outgoing)
}

/// Starts the health monitoring, after [`link`]. Returns the port for the shutdown's handover.
pub(super) fn monitor(actors: &Unlinked) -> Port<HandOver> {
    (actors.members).monitor_with(actors.outbox.clone(), actors.raft.leader_commands())
}
