//! What `server/peer` does for one contact: it runs the judge, answers its questions, and reports to Raft.

use super::{Bug, Cluster, SLOTS, Scenario};
use crate::network::id;
use crate::vetting::describe;
use rusd_members::start_gate::{Surroundings, Verdict};
use rusd_messages::judge::{
    Evidence, Hello, Known, Outcome, Own, Program, Purpose, Question, Reason, judge,
};
use rusd_messages::rival::Relation;
use rusd_messages::start_gate::{Answer, Running};
use rusd_messages::vetting::{Contact, Found, Judgement, Process, Sighting};
use rusd_messages::{MemberId, Published};

impl Cluster {
    fn own(&self, host: usize) -> Own {
        let (process, volume) = (self.running(host), self.volume(host));
        let remembers = !self.world.has(Bug::FormerPeersNotStored);
        Own {
            cluster: volume.cluster,
            member: id(host % SLOTS),
            former: volume
                .former
                .iter()
                .filter(|_| remembers)
                .cloned()
                .collect(),
            replaced: volume.replaced.clone(),
            serves: process.has_joined,
            anyone_writes: self.world.has(Bug::AnyClaimBelieved),
            previous: process.previous,
            applied: process.status.raft.applied(),
            state: volume.state.published.clone(),
            ..Own::default()
        }
    }

    /// The headers of a response from a host.
    pub(super) fn response(&self, host: usize) -> Hello {
        let (process, volume) = (self.running(host), self.volume(host));
        let mut hello = Hello {
            program: Program::Etcd,
            cluster: Some(volume.cluster),
            ..Hello::default()
        };
        if process.is_etcd {
            return hello;
        }
        (hello.program, hello.member) = (Program::Rusd, Some(id(host % SLOTS)));
        (hello.key, hello.has_same_token) = (volume.key, true);
        hello.process = describe(process.incarnation, &process.status);
        let claims = hello.process.claims.as_mut().unwrap();
        let is_hidden = self.world.scenario == Scenario::HiddenFork;
        (claims.tip).take_if(|_| is_hidden || self.world.has(Bug::TipNotSent));
        (claims.disputed_leader).take_if(|_| self.world.has(Bug::DisputeNotSent));
        if self.world.has(Bug::ClaimsEveryAdmission) {
            claims.held.get_or_insert_default().term = u64::MAX;
        }
        if self.world.has(Bug::LastEntryNotReported) {
            hello.process.log_end.get_or_insert_default().last = (0, 0);
        }
        (hello.process.joined).take_if(|_| is_hidden || process.has_met_etcd);
        hello
    }

    /// The headers of a request from a host to a member.
    pub(super) fn request(&self, host: usize, member: usize) -> Hello {
        let mut hello = self.response(host);
        (hello.member, hello.addressee) = (Some(id(host % SLOTS)), Some(id(member)));
        hello.is_certified = true;
        hello.process.knows = self.published(host).incarnations.get(&id(member)).copied();
        hello
    }

    /// A request from one host arrives at the URL of a member.
    pub(super) fn call(
        &mut self,
        host: usize,
        member: usize,
        purpose: Purpose,
    ) -> Result<(), Reason> {
        let outcome = self.serve_request(member, purpose, &self.request(host, member), Some(host));
        let is_peer = self.volume(host).epoch == self.volume(member).epoch;
        let is_dialable = host < SLOTS && self.can_call_back(member, host);
        assert!(
            outcome != Err(Reason::Unsigned)
                || !is_peer
                || !is_dialable
                || self.running(host).is_etcd,
            "false alarm: {member} refuses the key of {host}, which it can dial"
        );
        outcome
    }

    /// `from` is the caller's host, unless it is an intruder.
    pub(super) fn serve_request(
        &mut self,
        host: usize,
        purpose: Purpose,
        caller: &Hello,
        from: Option<usize>,
    ) -> Result<(), Reason> {
        let name = crate::network::number(caller.member.unwrap());
        if self.running(host).is_etcd {
            return self.serve_as_etcd(host, name, caller);
        }
        let mut evidence = Evidence::default();
        loop {
            let (own, keys) = (self.own(host), self.running(host).links.peers.get(&name));
            evidence.known = keys.map(|keys| Known {
                keys: *keys,
                is_heard: false,
            });
            match judge(&own, purpose, caller, &evidence) {
                Outcome::Member(_) | Outcome::Anonymous => return Ok(()),
                Outcome::Refused(reason) => {
                    if reason == (Reason::Claimed { is_believed: true }) {
                        self.tell_of_rival(host, name, Relation::Claimant);
                    }
                    return Err(reason);
                }
                Outcome::Needs(Question::Search) => {
                    self.search(host, name);
                    evidence.has_searched = true;
                }
                Outcome::Needs(Question::Read) => evidence.has_read = Some(self.can_read(host)),
                Outcome::Needs(Question::CallBack) => {
                    evidence.at_url = Some(self.call_back(host, name, caller));
                }
                Outcome::Needs(Question::CallNamedUrls) => {
                    evidence.at_named_url = Some(Found::Nobody)
                }
                Outcome::Needs(Question::Vet(Some(_)))
                    if self.world.has(Bug::CallBackNeverReported) =>
                {
                    evidence.vetted = Some(Judgement::Unconfirmed);
                }
                Outcome::Needs(Question::Vet(found)) => {
                    let at_own_url = true;
                    let contact = Contact::Called { at_own_url, found };
                    evidence.vetted = Some(self.vet(host, from.unwrap(), caller.process, contact));
                }
            }
        }
    }

    fn serve_as_etcd(&mut self, host: usize, name: usize, caller: &Hello) -> Result<(), Reason> {
        if caller.cluster != Some(self.volume(host).cluster) {
            return Err(Reason::OtherCluster);
        }
        if self.published(host).removed.contains(&id(name)) {
            return Err(Reason::Removed);
        }
        self.process(host).links.peers.entry(name).or_default();
        self.vet(host, name, Process::default(), Contact::Probed);
        Ok(())
    }

    /// A linearizable read succeeds only with a leader, and leaves the state current.
    fn can_read(&self, host: usize) -> bool {
        let volume = self.volume(host);
        self.running(host).status.raft.leader().is_some()
            && volume.state.applied() >= self.world.epochs[volume.epoch].acknowledged()
            && !self.world.has(Bug::ReadNeverSucceeds)
    }

    /// A member that does not lead asks its peers for their lists. If none responds, it asks at all URLs, as with a
    /// current `--initial-cluster`.
    fn search(&mut self, host: usize, name: usize) {
        let (own, process) = (self.own(host), self.running(host));
        if process.status.raft.leader() == Some(own.member) || id(name) == own.member {
            return;
        }
        let responds =
            |it: &usize| self.can_dial(host, *it) && own.trusts_list_of(&self.response(*it));
        let mut asked: Vec<usize> = process
            .links
            .peers
            .keys()
            .copied()
            .filter(responds)
            .collect();
        if asked.is_empty() {
            asked.extend((0..SLOTS).filter(responds));
        }
        let lists = |it: &&Published| it.members.iter().any(|it| it.id == id(name).0);
        let newest = asked.iter().map(|it| &self.volume(*it).state);
        let newest = newest
            .filter(|it| lists(&&*it.published))
            .max_by_key(|it| it.applied());
        if let Some(pin) = newest.map(|it| it.published.pins.get(&id(name))?.public_key()) {
            let keys = self.process(host).links.peers.entry(name).or_default();
            pin.into_iter().for_each(|it| keys.is_reported(it));
        }
    }

    fn call_back(&mut self, host: usize, name: usize, caller: &Hello) -> Found {
        let is_late = |it: &Self| it.world.has(Bug::KeyShownLate) && !it.can_dial(host, name);
        let responds = self.can_call_back(host, name) && !is_late(self);
        let mut response = responds.then(|| self.response(name));
        if self.world.has(Bug::CallersKeyCounts) {
            response.get_or_insert(*caller).key = caller.key;
        }
        if let Some(key) = response.and_then(|it| it.key) {
            (self.process(host).links.peers.entry(name)).and_modify(|it| it.shows(key));
        }
        match self.world.has(Bug::CallBackAlwaysSucceeds) {
            true => Found::Caller,
            false => self.own(host).found(id(name), caller, response.as_slice()),
        }
    }

    /// A host has got a response at the URL of a member.
    pub(super) fn responded(&mut self, host: usize, member: usize, contact: Contact) -> Judgement {
        let response = self.response(member);
        match self.running(host).is_etcd {
            true => self.vet(host, member, Process::default(), Contact::Probed),
            false if !self.own(host).is_from(id(member), &response) => Judgement::Misplaced,
            false => self.vet(host, member, response.process, contact),
        }
    }

    /// Reports a process on the host `other` to Raft.
    fn vet(
        &mut self,
        host: usize,
        other: usize,
        described: Process,
        contact: Contact,
    ) -> Judgement {
        let (member, Own { applied, state, .. }) = (other % SLOTS, self.own(host));
        let seen = Sighting::new(id(member), described, contact, applied, state, true);
        let process = self.process(host);
        let judgement = process.raft.judge(&seen);
        let vetted = &process.status.raft.vetted;
        let forked = vetted.read(|it| it.forked.get(&seen.member).copied());
        if judgement != Judgement::CallBack
            && process.links.judged.insert(other, judgement) != Some(judgement)
        {
            self.world.trace(format_args!(
                "{host} judges {other}: {judgement:?} after {contact:?}"
            ));
        }
        // Until its call-back ends, a new process of the member leaves the verdict on the earlier one in place.
        let is_alarm = forked == Some(seen.process.incarnation.unwrap_or_default())
            || other == member && matches!(judgement, Judgement::Forked | Judgement::LostData);
        let is_current = |it: usize| {
            self.volumes[it].as_ref().map(|it| it.epoch + 1) == Some(self.world.epochs.len())
        };
        assert!(
            self.world.has_forked || !is_alarm || !is_current(host) || !is_current(other),
            "false alarm: {host} judges {other} as {judgement:?}"
        );
        if forked.is_some() {
            self.close(host, member);
        }
        judgement
    }

    /// Whether a caller with a key of its own gets the data of a host, in the name of a member.
    pub(super) fn is_open(&mut self, host: usize, name: usize) -> bool {
        let intruder = Hello {
            cluster: Some(self.volume(host).cluster),
            member: Some(id(name)),
            addressee: Some(id(host % SLOTS)),
            key: Some([0xee; 32]),
            ..Hello::default()
        };
        (self.serve_request(host, Purpose::Read, &intruder, None)).is_ok()
    }

    pub(super) fn intrude(&mut self) {
        let members = self.world.members();
        let [host, name] = [(); 2].map(|()| self.world.random.pick(&members));
        let is_target = |it: &super::Process| !self.world.epochs[it.epoch].has_had_etcd;
        if self.processes[host].as_ref().is_some_and(is_target) {
            self.world.tally.count("intruders");
            assert!(
                !self.is_open(host, name),
                "{host} serves an intruder as {name}"
            );
        }
    }

    /// Runs one round of a restored host's start gate.
    pub(super) fn passes_gate(&mut self, host: usize) -> bool {
        let Some(mut gate) = self.gates.remove(&host) else {
            return true;
        };
        for contact in gate.contacts().map(str::to_owned).collect::<Vec<_>>() {
            gate.answered(&contact, self.answer(contact.parse().unwrap(), id(host)));
        }
        if gate.verdict(&Surroundings::default(), 0) == Verdict::Pass {
            return true;
        }
        self.world.tally.count("waits at the start gate");
        self.gates.insert(host, gate);
        false
    }

    /// A restored host that has yet to pass its own gate is like a silent one, because all have the same data.
    fn answer(&self, host: usize, asker: MemberId) -> Answer {
        let Some(process) = &self.processes[host] else {
            return Answer::Silent;
        };
        let has_leader = process.status.raft.leader().is_some();
        if !has_leader && self.world.has(Bug::GateOverlooksLeaderless) {
            return Answer::Silent;
        }
        let members = self.published(host).members.iter();
        let mut started = members.filter(|it| !it.client_ur_ls.is_empty());
        Answer::Running(Running {
            cluster: self.volume(host).cluster,
            fingerprint: (self.response(host).process.claims).map_or(0, |it| it.fingerprint),
            is_established: started.clone().next().is_some(),
            knows_candidate: started.any(|it| it.id == asker.0),
            lists_candidate: true,
            has_leader,
        })
    }
}
