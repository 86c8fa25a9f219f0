//! What `server/peer` does. A process reads the streams that it has dialled. Other messages are posted to the URL.

use super::process::{Process, State};
use super::{Bug, Cluster, Fault, Scenario, World};
use crate::network::{id, number};
use crate::vetting::{describe, excludes};
use raft::eraftpb::MessageType::{MsgHeartbeat, MsgRequestVoteResponse, MsgSnapshot};
use rusd_messages::MemberId;
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_messages::vetting::{self, Contact, Found, Judgement, Sighting};
use rusd_proto::Incarnation;
use rusd_raft::PeerMessage;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Links {
    /// A queued message is for a member, and goes to whichever process is connected when it leaves.
    pub(super) outbox: Vec<PeerMessage>,
    inbox: Vec<(usize, Incarnation, PeerMessage)>,
    /// For each member, the host that reads the stream from this process.
    readers: BTreeMap<usize, usize>,
    /// The last judgement of each host, for the trace.
    judged: BTreeMap<usize, Judgement>,
}

impl Process {
    pub(super) fn receive(&mut self, host: usize, world: &World) {
        let due = self
            .links
            .inbox
            .extract_if(.., |it| !world.suffers(Fault::SlowReceiver(it.0, host)));
        for (from, mut sender, mut message) in due {
            let member = id(from % world.size);
            if world.has(Bug::SenderNotNamed) {
                sender = self
                    .status
                    .raft
                    .vetted
                    .read(|it| *it.exclusive.get(&member).unwrap_or(&sender));
            }
            if world.has(Bug::AddresseeNotNamed)
                && matches!(message.msg_type, MsgHeartbeat | MsgRequestVoteResponse)
            {
                message.reject_hint = 0;
            }
            self.raft.step(message, (member, sender), None);
        }
    }
}

impl Cluster {
    fn process(&mut self, host: usize) -> &mut Process {
        self.processes[host].as_mut().unwrap()
    }

    fn state(&self, host: usize) -> &State {
        &self.volumes[host].as_ref().unwrap().state
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.processes[to].is_some()
            && !self.world.suffers(Fault::Partition(from, to))
            && !self.world.suffers(Fault::Partition(to, from))
    }

    fn can_dial(&self, from: usize, member: usize) -> bool {
        self.reaches(from, member) && !self.world.suffers(Fault::CannotDial(from, member))
    }

    fn reads(&self, host: usize, member: usize) -> bool {
        let sender = self.processes[member].as_ref();
        sender.is_some_and(|it| it.links.readers.get(&(host % self.world.size)) == Some(&host))
    }

    /// Ends the stream from a host to a member.
    fn close(&mut self, host: usize, member: usize) {
        if let Some(reader) = self.process(host).links.readers.remove(&member) {
            self.process(reader).raft.connection(id(host), false);
        }
    }

    pub(super) fn kill(&mut self, host: usize) {
        if self.processes[host].is_none() {
            return;
        }
        for member in 0..self.world.size {
            self.close(host, member);
            if self.reads(host, member) {
                self.close(member, host % self.world.size);
            }
        }
        self.processes[host] = None;
    }

    pub(super) fn communicate(&mut self, host: usize) {
        let own = host % self.world.size;
        for member in (0..self.world.size).filter(|it| *it != own) {
            if !self.world.random.percent(20) {
                continue;
            }
            if !self.reads(host, member) {
                self.dial(host, member);
            } else if self.must_close(host, member) {
                self.close(member, own);
            } else if self.reaches(host, member) && self.world.random.percent(6) {
                self.judge(host, member, Contact::Probed);
            }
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
        let (peer, sender) = (id(member), self.process(member).incarnation);
        let is_refused = excludes(&self.process(host).status, peer, sender);
        is_refused || !self.reaches(host, member) && self.world.random.percent(10)
    }

    fn dial(&mut self, host: usize, member: usize) {
        if !self.can_dial(host, member) {
            return;
        }
        let (theirs, peer, own) = (self.call(host, member), id(member), host % self.world.size);
        let reported = matches!(theirs, Judgement::Forked | Judgement::Copy).then_some(theirs);
        let ours = self.judge(host, member, Contact::Answered(reported));
        let verdict = match theirs {
            Judgement::LostData => Verdict::LostData,
            _ => Verdict::NoObjection,
        };
        self.process(host)
            .participation
            .heard(PeerVerdict { peer, verdict });
        if theirs == Judgement::Accepted {
            self.close(member, own);
            if ours == Judgement::Accepted {
                self.process(member).links.readers.insert(own, host);
                self.process(host).raft.connection(peer, true);
            }
        }
    }

    /// A request to a member's URL, and the call back.
    fn call(&mut self, caller: usize, member: usize) -> Judgement {
        let called = |found| Contact::Called {
            at_own_url: true,
            found,
        };
        let judgement = self.judge(member, caller, called(None));
        let found = match self.can_dial(member, caller % self.world.size) {
            _ if judgement != Judgement::CallBack || self.world.has(Bug::CallBackNeverReported) => {
                return judgement;
            }
            _ if self.world.has(Bug::CallBackAlwaysSucceeds) => Found::Caller,
            true if caller < self.world.size => Found::Caller,
            true => Found::Twin,
            false => Found::Nobody,
        };
        self.judge(member, caller, called(Some(found)))
    }

    fn describe(&self, host: usize) -> vetting::Process {
        let process = self.processes[host].as_ref().unwrap();
        let mut described = describe(process.incarnation, &process.status);
        let claims = described.claims.as_mut().unwrap();
        let is_hidden = self.world.scenario == Scenario::HiddenFork;
        claims
            .tip
            .take_if(|_| is_hidden || self.world.has(Bug::TipNotSent));
        claims
            .disputed_leader
            .take_if(|_| self.world.has(Bug::DisputeNotSent));
        if self.world.has(Bug::ClaimsEveryAdmission) {
            claims.held.get_or_insert_default().term = u64::MAX;
        }
        described.joined.take_if(|_| is_hidden);
        described
    }

    fn judge(&mut self, host: usize, other: usize, contact: Contact) -> Judgement {
        let member = other % self.world.size;
        let seen = Sighting::new(
            id(member),
            self.describe(other),
            contact,
            self.process(host).status.raft.applied(),
            self.state(host).published.clone(),
            true,
        );
        let process = self.process(host);
        let judgement = process.raft.judge(&seen);
        let is_forked = process
            .status
            .raft
            .vetted
            .read(|it| it.forked.contains_key(&seen.member));
        if judgement != Judgement::CallBack
            && process.links.judged.insert(other, judgement) != Some(judgement)
        {
            self.world.trace(format_args!(
                "{host} judges {other}: {judgement:?} after {contact:?}"
            ));
        }
        let is_alarm = is_forked
            || other == member && matches!(judgement, Judgement::Forked | Judgement::LostData);
        assert!(
            self.world.checks.has_forked || !is_alarm,
            "false alarm: {host} judges {other} as {judgement:?}"
        );
        if is_forked {
            self.close(host, member);
        }
        judgement
    }

    fn send(&mut self, host: usize, member: usize, mut message: PeerMessage) {
        let to = match self.process(host).links.readers.get(&member).copied() {
            Some(reader) if self.reaches(host, reader) => reader,
            None if self.can_dial(host, member)
                && self.call(host, member) == Judgement::Accepted =>
            {
                if message.msg_type == MsgHeartbeat {
                    message.commit = 0;
                }
                member
            }
            _ => return self.process(host).raft.unreachable(id(member)),
        };
        let sender = self.process(host).incarnation;
        self.process(to).links.inbox.push((host, sender, message));
    }

    /// The receiver fetches it from the sender's URL.
    fn send_snapshot(&mut self, host: usize, member: usize) -> bool {
        let is_linked =
            host < self.world.size && self.can_dial(host, member) && self.can_dial(member, host);
        if !is_linked || self.call(host, member) != Judgement::Accepted {
            return false;
        }
        let (state, mut lineage) = (self.state(host).clone(), self.process(host).raft.lineage());
        match self.world.bug {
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
