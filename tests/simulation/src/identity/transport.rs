//! The streams of `server/peer`. A process reads the streams that it has dialed. Other messages are posted to the URL.

use super::process::Process;
use super::volume::Volume;
use super::{Bug, Cluster, Fault, SLOTS, World};
use crate::network::{id, number};
use crate::vetting::excludes;
use raft::eraftpb::MessageType::{
    MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote, MsgRequestVoteResponse, MsgSnapshot,
};
use rusd_messages::judge::{Hello, Purpose, Reason};
use rusd_messages::participation::Verdict;
use rusd_messages::peer_keys::Observed;
use rusd_messages::rival::Relation;
use rusd_messages::vetting::{Contact, Judgement};
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use rusd_raft::{PeerMessage, wire};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Links {
    /// The members that it dials, and their keys.
    pub(super) peers: BTreeMap<usize, Observed>,
    /// A queued message is for a member, and goes to whichever process is connected when it leaves.
    pub(super) outbox: Vec<PeerMessage>,
    inbox: Vec<(usize, Incarnation, PeerMessage)>,
    /// For each member, the host that reads the stream from this process.
    readers: BTreeMap<usize, usize>,
    /// The former peers to poll.
    pub(super) polls: Vec<MemberId>,
    /// The last judgement of each host, for the trace.
    pub(super) judged: BTreeMap<usize, Judgement>,
}

impl Process {
    pub(super) fn receive(&mut self, host: usize, world: &World) {
        let due = self
            .links
            .inbox
            .extract_if(.., |it| !world.suffers(Fault::SlowReceiver(it.0, host)));
        for (from, mut sender, mut message) in due {
            let member = id(from % SLOTS);
            if world.has(Bug::SenderNotNamed) {
                sender = self
                    .status
                    .raft
                    .vetted
                    .read(|it| *it.exclusive.get(&member).unwrap_or(&sender));
            }
            if (self.is_etcd || world.has(Bug::AddresseeNotNamed))
                && matches!(message.msg_type, MsgHeartbeat | MsgRequestVoteResponse)
            {
                message.reject_hint = 0;
            }
            if self.is_etcd {
                (sender, message.commit_term) = Default::default();
            }
            self.raft.step(message, (member, sender), None);
        }
    }

    /// The incarnation that its peers see.
    fn shown(&self) -> Incarnation {
        match self.is_etcd {
            true => Incarnation::default(),
            false => self.incarnation,
        }
    }
}

impl Cluster {
    pub(super) fn process(&mut self, host: usize) -> &mut Process {
        self.processes[host].as_mut().unwrap()
    }

    pub(super) fn running(&self, host: usize) -> &Process {
        self.processes[host].as_ref().unwrap()
    }

    pub(super) fn volume(&self, host: usize) -> &Volume {
        self.volumes[host].as_ref().unwrap()
    }

    pub(super) fn published(&self, host: usize) -> &Published {
        &self.volume(host).state.published
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.processes[to].is_some()
            && !self.world.suffers(Fault::Partition(from, to))
            && !self.world.suffers(Fault::Partition(to, from))
    }

    pub(super) fn can_call_back(&self, from: usize, member: usize) -> bool {
        self.reaches(from, member) && !self.world.suffers(Fault::CannotDial(from, member))
    }

    pub(super) fn can_dial(&self, from: usize, member: usize) -> bool {
        self.can_call_back(from, member) && self.running(member).opens_ms <= self.world.now_ms
    }

    fn reads(&self, host: usize, member: usize) -> bool {
        let sender = self.processes[member].as_ref();
        sender.is_some_and(|it| it.links.readers.get(&(host % SLOTS)) == Some(&host))
    }

    /// Ends the stream from a host to a member.
    pub(super) fn close(&mut self, host: usize, member: usize) {
        if let Some(reader) = self.process(host).links.readers.remove(&member) {
            let reader = self.process(reader);
            reader.raft.connection(id(host), false);
            reader.links.peers.entry(host).and_modify(|it| it.ended(0));
        }
    }

    /// Ends the streams in both directions.
    fn disconnect(&mut self, host: usize, member: usize) {
        self.close(host, member);
        if self.reads(host, member) {
            self.close(member, host % SLOTS);
        }
    }

    pub(super) fn kill(&mut self, host: usize) {
        if self.processes[host].is_some() {
            (0..SLOTS).for_each(|it| self.disconnect(host, it));
            self.processes[host] = None;
        }
    }

    /// Connects the members of the applied state, and drops the removed ones. Returns the peers.
    fn follow_state(&mut self, host: usize) -> Vec<usize> {
        let state = self.volume(host).state.published.clone();
        let peers = &mut self.process(host).links.peers;
        let listed = state.members.iter().map(|it| number(MemberId(it.id)));
        for member in listed.filter(|it| *it != host % SLOTS) {
            peers.entry(member).or_default();
        }
        let gone = peers.extract_if(.., |it, _| state.removed.contains(&id(*it)));
        for member in gone.map(|it| it.0).collect::<Vec<_>>() {
            self.disconnect(host, member);
        }
        self.running(host).links.peers.keys().copied().collect()
    }

    pub(super) fn communicate(&mut self, host: usize) {
        for member in self.follow_state(host) {
            if !self.world.random.percent(20) {
                continue;
            }
            if !self.reads(host, member) {
                self.dial(host, member);
            } else if self.must_close(host, member) {
                self.close(member, host % SLOTS);
            } else if self.reaches(host, member) && self.world.random.percent(6) {
                self.responded(host, member, Contact::Probed);
            }
        }
        for former in std::mem::take(&mut self.process(host).links.polls) {
            self.poll(host, number(former));
        }
        for message in std::mem::take(&mut self.process(host).links.outbox) {
            let member = number(MemberId(message.to));
            if self.world.suffers(Fault::SlowSender(host, member)) {
                self.process(host).links.outbox.push(message);
            } else if message.msg_type == MsgSnapshot {
                let has_arrived = self.send_snapshot(host, member);
                self.process(host)
                    .raft
                    .snapshot_sent(id(member), has_arrived);
            } else {
                self.send(host, member, message);
            }
        }
    }

    fn must_close(&mut self, host: usize, member: usize) -> bool {
        let sender = self.running(member).shown();
        let is_refused = excludes(&self.running(host).status, id(member), sender);
        is_refused || !self.reaches(host, member) && self.world.random.percent(10)
    }

    pub(super) fn tell(&mut self, host: usize, member: usize, verdict: Verdict) {
        let process = self.processes[host].as_mut().unwrap();
        process.heard(id(member), verdict, &self.world);
    }

    /// A partition gives no answer. A closed port or a firewall refuses the connection.
    fn dial(&mut self, host: usize, member: usize) {
        if !self.can_dial(host, member) {
            if self.processes[member].is_none()
                || self.world.suffers(Fault::CannotDial(host, member))
            {
                self.tell(host, member, Verdict::NoObjection);
            }
            return;
        }
        let (theirs, response) = (
            self.call(host, member, Purpose::Stream),
            self.response(member),
        );
        self.check_forced_out(host, member, theirs);
        if response.cluster == Some(self.volume(host).cluster) {
            let keys = self.process(host).links.peers.entry(member).or_default();
            keys.dialed(0, id(member), &response, theirs.is_ok());
        }
        if theirs == Err(Reason::Replaced) && !self.running(host).is_etcd {
            self.tell_of_rival(host, member, Relation::Successor);
        }
        let reported = match theirs {
            Err(Reason::Removed) => return self.tell(host, member, Verdict::Removed),
            Err(Reason::ForcedOut) => return self.tell(host, member, Verdict::ForcedOut),
            Err(Reason::Process(judgement)) => Some(judgement),
            _ => None,
        };
        let ours = self.responded(host, member, Contact::Answered(reported));
        let (process, any_peer) = (self.running(host), self.world.has(Bug::OldMemberProvesLoss));
        let vetted = &process.status.raft.vetted;
        let is_believed = any_peer || vetted.read(|it| it.believes_loss_from(&response.process));
        let verdict = match reported {
            Some(Judgement::LostData) if is_believed && !process.is_etcd => Verdict::LostData,
            _ => Verdict::NoObjection,
        };
        self.tell(host, member, verdict);
        if theirs.is_ok() {
            self.close(member, host % SLOTS);
            if ours == Judgement::Accepted {
                self.process(member)
                    .links
                    .readers
                    .insert(host % SLOTS, host);
                let peers = &mut self.process(host).links.peers;
                (peers.entry(member).or_default()).dialed(0, id(member), &response, true);
                self.process(host).raft.connection(id(member), true);
                self.tell(host, member, Verdict::Linked);
                self.tell(member, host % SLOTS, Verdict::Linked);
            }
        }
    }

    /// An old member that dials its forced successor must be told so. Without a leader, the successor may not know it.
    fn check_forced_out(&mut self, host: usize, member: usize, response: Result<(), Reason>) {
        let (old, new) = (self.volume(host), self.volume(member));
        let epoch = &self.world.epochs[new.epoch];
        if epoch.forced_from != Some((old.epoch, member)) || epoch.has_had_etcd {
            return;
        }
        let has_read = self.running(member).status.raft.reads_are_local()
            && new.state.applied() >= epoch.acknowledged();
        match response {
            Err(Reason::ForcedOut) => {
                let is_known = new.former.iter().any(|it| it.id == id(host % SLOTS));
                let events = ["unknown members forced out", "members forced out"];
                self.world.tally.count(events[usize::from(is_known)]);
                // A member that has joined believes only the members of its state.
                let members = &self.published(host).members;
                self.process(host).must_stop = members.iter().any(|it| it.id == id(member).0);
            }
            Err(Reason::Removed) if !self.world.has(Bug::FormerPeersNotStored) => {}
            _ => assert!(
                response.is_err() && !has_read,
                "an old member goes on: host {host} gets {response:?} from its forced successor"
            ),
        }
    }

    fn poll(&mut self, host: usize, former: usize) {
        let request = Hello {
            has_forced_out: true,
            ..self.request(host, former)
        };
        let response = (self.can_dial(host, former))
            .then(|| self.serve_request(former, Purpose::Stream, &request, Some(host)));
        let verdict = match response {
            Some(Err(Reason::Removed | Reason::ForcedOut | Reason::BothForced)) => {
                Verdict::ForcedOut
            }
            _ => Verdict::NoObjection,
        };
        self.tell(host, former, verdict);
    }

    fn send(&mut self, host: usize, member: usize, mut message: PeerMessage) {
        let is_lost = self.world.suffers(Fault::Lossy(host)) && self.world.random.percent(20)
            || self.world.suffers(Fault::LosesAppends(member)) && message.msg_type == MsgAppend;
        if is_lost || !self.running(host).links.peers.contains_key(&member) {
            return;
        }
        let to = match self.running(host).links.readers.get(&member).copied() {
            Some(reader) if self.reaches(host, reader) => reader,
            None if self.can_dial(host, member)
                && self.call(host, member, Purpose::Messages).is_ok() =>
            {
                if message.msg_type == MsgHeartbeat {
                    message.commit = 0;
                }
                member
            }
            _ => return self.process(host).raft.unreachable(id(member)),
        };
        // An old member can ask restored ones for their votes, but it refuses their responses.
        let is_old = self.volume(host).epoch < self.volume(to).epoch;
        if !is_old || !matches!(message.msg_type, MsgRequestVote | MsgRequestPreVote) {
            self.check_one_epoch(host, to);
        }
        if self.running(host).is_etcd || self.world.has(Bug::VoteLacksCommitTerm) {
            message.commit_term = 0;
        }
        let message = wire::received(wire::sent(message)).unwrap();
        let sender = self.running(host).shown();
        self.process(to).links.inbox.push((host, sender, message));
    }

    fn check_one_epoch(&self, from: usize, to: usize) {
        assert!(
            self.volume(from).epoch == self.volume(to).epoch,
            "two clusters mix: {to} takes a message of {from}"
        );
    }

    /// The receiver fetches it from the sender's URL.
    fn send_snapshot(&mut self, host: usize, member: usize) -> bool {
        let is_etcd = self.running(host).is_etcd;
        let purpose = if is_etcd {
            Purpose::Image
        } else {
            Purpose::Change
        };
        let is_linked = host < SLOTS && self.can_dial(host, member) && self.can_dial(member, host);
        if !is_linked || self.call(host, member, purpose).is_err() {
            return false;
        }
        self.check_one_epoch(host, member);
        let (state, mut lineage) = (
            self.volume(host).state.clone(),
            self.running(host).raft.lineage(),
        );
        match self.world.bug {
            _ if is_etcd => lineage = Default::default(),
            Some(Bug::SnapshotLacksAdmissions) => lineage.admissions.clear(),
            Some(Bug::SnapshotLacksTerms) => lineage.spans.clear(),
            Some(Bug::SnapshotLacksLeaders) => {
                lineage.spans.iter_mut().for_each(|it| it.leader = 0)
            }
            _ => {}
        }
        self.process(member).offer(state, &lineage);
        true
    }
}
