//! Starts the members actor and the leadership actor, with their links to Raft, the transport and the node.

use super::graph::Graph;
use super::parts::{MembersParts, RequestParts};
use super::peering::dial_timeout;
use super::threads::Threads;
use rusd_api::DiskBudget;
use rusd_disk::Disk;
use rusd_leadership::priority::PriorityConfig;
use rusd_leadership::{self as leadership, Leadership};
use rusd_members::participation::{Participation, ParticipationConfig};
use rusd_members::{self as members, Members, MembersConfig, ModeFacts, Space};
use rusd_messages::leadership::Notice;
use rusd_messages::participation::{FormerPeer, PeerVerdict};
use rusd_messages::peer_keys::Pinner;
use rusd_messages::{Clock, Delivery, Mailbox, MemberId, Pending, Port, Reply};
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
    /// The members of the cluster that its restore has replaced.
    pub replaced: Vec<MemberId>,
    pub modes: rusd_state::ModeView,
    /// Takes the notices that arrive, and yields those to send.
    pub notices: (Port<Notice>, flume::Receiver<Delivery<Notice>>),
}

/// The mailboxes and the settings of the two actors. They start after the disk monitor, whose budget one of them reads.
pub struct Unstarted {
    pub members: (Mailbox<Members>, members::Ports),
    pub leadership: (Mailbox<Leadership>, leadership::Ports),
    config: MembersConfig,
    participation: Participation,
    priority: PriorityConfig,
    replaced: Vec<MemberId>,
}

/// The node's ends of the links.
pub struct NodeEnds {
    /// Resolves when the member has published itself.
    pub joined: Pending<()>,
    /// Resolves when a removed member may exit.
    pub exit: Pending<()>,
}

/// Creates the mailboxes, and reads the peers that the disk knows of.
pub fn prepare(
    parts: &MembersParts,
    (disk, pinner): (&Disk, Arc<dyn Pinner>),
    requests: &RequestParts,
    clock: Clock,
) -> Unstarted {
    let MembersParts {
        ref name,
        ref client_urls,
        cluster_version,
        leader_priority: priority,
    } = *parts;
    let (member, incarnation) = (disk.identity.member, disk.incarnation);
    let stored = disk.machine.members().list().iter();
    let stored = stored.map(|member| MemberId(member.id));
    let known = ParticipationConfig {
        member,
        incarnation,
        peers: disk.log.configured_members().chain(stored).collect(),
        former_peers: disk.log.former_peers(),
        bootstrapped_ms_ago: disk.log.bootstrapped_alone_s().map(ms_since),
        has_overruled: disk.has_overruled,
        timeout_ms: super::millis(dial_timeout(requests)),
    };
    let interval_ms = super::millis(requests.limits.election_timeout);
    Unstarted {
        replaced: disk.log.replaced(),
        members: members::mailbox(),
        leadership: leadership::mailbox(),
        config: MembersConfig {
            member,
            name: name.clone(),
            client_urls: client_urls.to_strings(),
            incarnation,
            pinner,
            cluster_version,
        },
        participation: Participation::new(known, clock.now_ms()),
        priority: PriorityConfig {
            member,
            priority,
            interval_ms,
        },
    }
}

/// A time in the future counts by its distance too, so that a wrong clock keeps no member claimable for long.
fn ms_since(time_s: i64) -> u64 {
    let now_s = jiff::Timestamp::now().as_second();
    now_s.abs_diff(time_s).saturating_mul(1_000)
}

/// Starts both actors.
pub fn start(
    later: Unstarted,
    graph: &Graph,
    threads: &Threads,
    requests: &RequestParts,
    disk: &Arc<DiskBudget>,
) -> (PeerEnds, NodeEnds) {
    let (config, participation) = (later.config, later.participation);
    let (poll, polls) = Port::to_thread("poll_former_peer", POLLS_QUEUE);
    let (notices, outgoing) = Port::to_thread("send_notice", NOTICES_QUEUE);
    let [joined, removed, exit] = [(); 3].map(|()| Reply::channel());
    let modes = requests.modes.clone();
    let (view, version) = (modes.clone(), requests.version.release());
    let mode_facts = move || ModeFacts {
        modes: **view.load(),
        version,
    };
    let ends = PeerEnds {
        former: participation.config().former_peers.clone(),
        replaced: later.replaced,
        notices: (graph.ports.leadership.notice.clone(), outgoing),
        verdicts: graph.ports.members.verdict.clone(),
        polls,
        removed: removed.1,
        modes,
    };
    let links = members::Links {
        proposer: graph.proposer(),
        rulings: graph.ports.raft.rulings.clone(),
        poll,
        leadership: graph.ports.leadership.joined.clone(),
        joined: joined.0,
        removed: removed.0,
        exit: exit.0,
        raft: graph.status.raft.clone(),
        connections: graph.connections.clone(),
        space: Box::new(space(graph, requests, disk.clone())),
        modes: Box::new(mode_facts),
    };
    members::start(
        later.members.0.ticking(threads.ticks()),
        &threads.timers,
        config,
        participation,
        links,
    );
    let (mailbox, links) = (
        later.leadership.0.ticking(threads.ticks()),
        leadership_links(graph, notices),
    );
    leadership::start(mailbox, &threads.timers, later.priority, links);
    let (joined, exit) = (joined.1, exit.1);
    (ends, NodeEnds { joined, exit })
}

fn space(
    graph: &Graph,
    requests: &RequestParts,
    disk: Arc<DiskBudget>,
) -> impl Fn() -> Space + use<> {
    let (views, tunable) = (
        graph.publications.views.clone(),
        requests.limits.tunable.clone(),
    );
    move || {
        let limits = tunable.load();
        Space {
            used_bytes: views.peek().sizes().counted_bytes(),
            quota_bytes: limits.quota_bytes,
            clear_percent: limits.nospace_clear_percent.filter(|_| disk.has_room()),
        }
    }
}

fn leadership_links(graph: &Graph, notices: Port<Notice>) -> leadership::Links {
    leadership::Links {
        status: graph.status.clone(),
        connections: graph.connections.clone(),
        outbox: graph.outbox.clone(),
        transfer: graph.ports.raft.transfer_leader.clone(),
        commands: graph.ports.raft.leader_commands.clone(),
        notices,
    }
}
