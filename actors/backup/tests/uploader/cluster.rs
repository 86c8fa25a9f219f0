//! A committed log with its model, and members that apply it, truncate it and back it up.

use crate::store::{EPOCH_MS, Store};
use rusd_backup::{
    Config, Core, Effect, FormerLog, Job, Lineage, Member, Options, Outcome, Reading, Sample,
    Surroundings, Task, Worker,
};
use rusd_backup_archive::plan::Policy;
use rusd_backup_archive::segment::{Compaction, Entry, Mark, Segment};
use rusd_backup_archive::{
    Anchor, Archive, ArchiveError, Guard, Identities, KeyRange, Provenance, Recipients, Restored,
    Result, Target, base,
};
use rusd_model::{Model, request};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::ids::{Index, RequestId, Term};
use rusd_state::{EntryKind, StateMachine};
use rusd_storage::engine::Memory;
use rusd_storage::{MvccOptions, MvccStore, ReadAt};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// The upload interval, and the length of a step.
pub const INTERVAL_MS: u64 = 100;
pub const RETENTION_MS: u64 = 12_000;
/// A leader that has no backup, such as a member of etcd.
pub const ETCD: u64 = 9;
/// Segments end between two marks whenever a member is further ahead than this.
const READ_ENTRIES_MAX: u64 = 7;

/// A committed entry, and the model's state after it.
#[derive(Clone)]
pub struct Committed {
    pub entry: Entry,
    pub time_ms: u64,
    pub revision: i64,
    pub leases: BTreeSet<i64>,
}

pub struct Node {
    pub id: u64,
    pub machine: StateMachine,
    pub core: Core,
    /// The leader that it knows of.
    pub leader: Option<u64>,
    pub is_cut_off: bool,
    /// By how much its wall clock is ahead.
    pub skew_ms: i64,
    /// The entries that it applies in a step.
    pub pace: u64,
    /// Since when its Raft thread hangs, by its monotonic clock.
    pub hangs_since_ms: Option<u64>,
    pub lineage: Cell<Option<Lineage>>,
    pub provenance: RefCell<Provenance>,
    former: RefCell<FormerLog>,
    /// Replaces the cluster's.
    pub recipients: Option<Recipients>,
    pub begins_after: u64,
    hold: u64,
    started_ms: u64,
    /// With the time at which each is performed, whether the process that asked for it still runs, and its start.
    jobs: Vec<(u64, Box<Job>, bool, u64)>,
    outcomes: Vec<(u64, Outcome)>,
}

pub struct Cluster<'a> {
    pub store: &'a Store,
    pub config: Config,
    /// Identifies the URL of the store.
    pub archive: u32,
    pub recipients: Recipients,
    /// The file of the members' private key.
    pub identity: Option<PathBuf>,
    pub verify_interval_ms: Option<u64>,
    /// Whether the members' disks have room for temporary files.
    pub has_room: bool,
    /// Whether the members tell each other which archives they have had. Release 1.1.0 does not.
    /// None if they do not respond.
    pub tells_archives: Option<bool>,
    /// The members that have begun a proof.
    pub provers: Vec<u64>,
    pub log: Vec<Committed>,
    pub model: Model,
    pub nodes: Vec<Node>,
    /// The number of further members, which have no backup.
    pub etcd_members: u64,
    /// How many of 100 jobs and outcomes are delayed by seconds.
    pub stalling_percent: u64,
    /// How long each survey takes.
    pub survey_ms: u64,
    /// The entries that a log retains for the backup.
    pub held_max: u64,
    /// Changes an effect of a node's core, to inject a bug.
    pub tamper: fn(&Node, &mut Effect),
}

/// A node as its worker sees it.
struct View<'a>(&'a Cluster<'a>, &'a Node);

pub fn empty_machine() -> StateMachine {
    let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default());
    StateMachine::open(store.unwrap()).unwrap()
}

pub fn apply(machine: &mut StateMachine, entry: &Entry) {
    let entry = rusd_state::Entry {
        index: Index(machine.applied().0.0 + 1),
        term: Term(entry.term),
        kind: EntryKind::Request,
        data: entry.data.clone(),
        wanted: false,
    };
    machine.apply(entry).unwrap();
    machine.seal();
    machine.publish();
    if let Some(sealed) = machine.take_sealed() {
        machine.engine().write(&sealed.batch).unwrap();
        machine.wrote(sealed.seq);
    }
    if let Some(hash) = machine.take_compaction_hash() {
        hash.run().unwrap();
        while !machine.compact_step(1_000).unwrap().finished {}
    }
}

pub fn put(key: u64, value: u64, lease: i64) -> InternalRaftRequest {
    request::put(pb::PutRequest {
        key: format!("k{key}").into(),
        value: format!("value {value}").into(),
        lease,
        ..pb::PutRequest::default()
    })
}

pub fn config() -> Config {
    Config {
        member: 1,
        cluster: 0xc1,
        claim_id: 1,
        restored_from: None,
        policy: Policy {
            interval_ms: INTERVAL_MS,
            retention_ms: Some(RETENTION_MS),
        },
    }
}

pub fn restore(
    store: &Store,
    keys: Identities,
    target: Target,
    timeline: Option<u32>,
) -> Result<Restored> {
    let scratch = std::env::temp_dir();
    store.reliably(|| {
        let mut archive = Archive::open_outline(store, keys, &scratch)?;
        archive.restore((target, timeline), Arc::new(Memory::new()), &|_| {})
    })
}

impl Node {
    pub fn applied(&self) -> u64 {
        self.machine.applied().0.0
    }
}

impl<'a> Cluster<'a> {
    /// Members 1 to `size`, of which 1 leads.
    pub fn new(store: &'a Store, size: u64, config: Config) -> Self {
        let node = |id| Node {
            id,
            machine: empty_machine(),
            core: Core::new(config, Options::default(), 0),
            leader: Some(1),
            is_cut_off: false,
            skew_ms: 0,
            pace: u64::MAX,
            hangs_since_ms: None,
            lineage: Cell::new(None),
            provenance: RefCell::default(),
            former: RefCell::default(),
            recipients: None,
            begins_after: 0,
            hold: 0,
            started_ms: 0,
            jobs: Vec::new(),
            outcomes: Vec::new(),
        };
        let mut cluster = Self {
            store,
            config,
            recipients: Recipients::default(),
            archive: 0,
            identity: None,
            verify_interval_ms: None,
            has_room: true,
            tells_archives: Some(true),
            etcd_members: 0,
            provers: Vec::new(),
            log: Vec::new(),
            model: Model::new(),
            nodes: (1..=size).map(node).collect(),
            stalling_percent: 0,
            survey_ms: 0,
            held_max: u64::MAX,
            tamper: |_, _| {},
        };
        cluster.restart_all();
        cluster.commit(Some(put(0, 0, 0)));
        cluster
    }

    /// The process ends. Its requests to the store may still take effect.
    pub fn restart(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let config = Config {
            member: node.id,
            claim_id: self.store.below(u64::MAX),
            ..self.config
        };
        let options = Options {
            lineage: node.lineage.get(),
            recipients: node
                .recipients
                .as_ref()
                .unwrap_or(&self.recipients)
                .fingerprint(),
            archive: self.archive,
            has_identity: self.identity.is_some(),
            verify_interval_ms: self.verify_interval_ms,
        };
        node.core = Core::new(config, options, node.begins_after);
        (node.hold, node.started_ms) = (node.begins_after, self.store.now_ms.get());
        for job in &mut node.jobs {
            job.2 = false;
        }
        node.outcomes.clear();
    }

    pub fn restart_all(&mut self) {
        (0..self.nodes.len()).for_each(|at| self.restart(at));
    }

    /// Gives it the provenance of a cluster that an operator has restored to the newest point.
    pub fn restored(self) -> Self {
        self.restored_to(Target::Newest)
    }

    pub fn restored_to(mut self, target: Target) -> Self {
        let restored = restore(self.store, Identities::default(), target, None).unwrap();
        let archive =
            Archive::open_outline(self.store, Identities::default(), "".as_ref()).unwrap();
        for node in &self.nodes {
            node.lineage.set(Some(Lineage::Restored));
            node.provenance.replace(archive.provenance_of(&restored));
        }
        self.restart_all();
        self
    }

    /// A cluster that starts from copies of this one's volumes.
    pub fn copy(&self) -> Self {
        let mut copy = Self::new(self.store, self.nodes.len() as u64, self.config);
        (copy.log, copy.model) = (self.log.clone(), self.model.clone());
        (copy.held_max, copy.tamper) = (self.held_max, self.tamper);
        for (new, old) in copy.nodes.iter_mut().zip(&self.nodes) {
            for committed in &self.log[..old.applied() as usize] {
                apply(&mut new.machine, &committed.entry);
            }
            (new.lineage, new.former, new.begins_after) =
                (old.lineage.clone(), old.former.clone(), old.begins_after);
            new.provenance
                .replace(Provenance::parse(&old.provenance.borrow().to_string()));
        }
        copy.restart_all();
        copy
    }

    /// Adds a member, which has got the state as a snapshot.
    pub fn join(&mut self) {
        let mut node = Self::new(self.store, 1, self.config).nodes.remove(0);
        self.log
            .iter()
            .for_each(|it| apply(&mut node.machine, &it.entry));
        (node.id, node.begins_after) = (self.nodes.len() as u64 + 1, node.applied());
        self.nodes.push(node);
        self.restart(self.nodes.len() - 1);
    }

    /// As `force`, for a member that has never seen the archive.
    pub fn force_without_lineage(&mut self) {
        self.nodes[0].lineage.take();
        self.nodes[0].provenance.take();
        self.force();
    }

    /// Forces the first member, which has only the entries that it has applied.
    pub fn force(&mut self) {
        self.nodes.truncate(1);
        let node = &mut self.nodes[0];
        self.log.truncate(node.applied() as usize);
        let entries = (1..).zip(&self.log).skip(node.begins_after as usize);
        node.former
            .get_mut()
            .extend(entries.filter_map(|(index, it)| it.entry.anchor(index)));
        (node.begins_after, node.is_cut_off) = (node.applied(), false);
        node.lineage.set(node.lineage.get().map(Lineage::forced));
        node.provenance.get_mut().force();
        self.restart(0);
        self.elect(1);
    }

    pub fn elect(&mut self, leader: u64) {
        let reachable = self.nodes.iter_mut().filter(|node| !node.is_cut_off);
        reachable.for_each(|node| node.leader = Some(leader));
        self.commit(None);
    }

    /// Commits a request, or a new leader's empty entry.
    pub fn commit(&mut self, request: Option<InternalRaftRequest>) {
        let data = request.map(|request| {
            let _reply = self.model.apply(&request);
            rusd_proto::request::encode(RequestId(1 + self.store.below(u64::MAX)), request)
        });
        self.log.push(Committed {
            entry: Entry {
                term: 1,
                is_conf_change: false,
                data: data.unwrap_or_default(),
            },
            time_ms: EPOCH_MS + self.store.now_ms.get(),
            revision: self.model.revision,
            leases: self.model.leases.keys().copied().collect(),
        });
    }

    pub fn write(&mut self) {
        let below = |end| self.store.below(end);
        let (key, lease) = (below(12), 1 + below(3).cast_signed());
        let request = match below(40) {
            0 => request::compact(pb::CompactionRequest {
                revision: self.model.revision,
                physical: false,
            }),
            1..3 => request::revoke(lease),
            3..6 => request::grant(lease, 100),
            6..12 => request::delete(pb::DeleteRangeRequest {
                key: format!("k{key}").into(),
                ..pb::DeleteRangeRequest::default()
            }),
            12..20 => put(key, below(1_000), lease),
            _ => put(key, below(1_000), 0),
        };
        self.commit(Some(request));
    }

    fn due_ms(&self) -> u64 {
        let stalls = self.store.below(100) < self.stalling_percent;
        self.store.now_ms.get() + if stalls { self.store.below(3_000) } else { 0 }
    }

    /// Lets an interval pass, with so many writes in each, for this long.
    pub fn run(&mut self, ms: u64, writes: u64) {
        for _ in 0..ms / INTERVAL_MS {
            self.store.advance(INTERVAL_MS);
            (0..writes).for_each(|_| self.write());
            self.step();
        }
    }

    /// Runs every node without advancing the time.
    pub fn step(&mut self) {
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            let through = node
                .applied()
                .saturating_add(node.pace)
                .min(self.log.len() as u64);
            while !node.is_cut_off && node.applied() < through {
                let next = &self.log[node.applied() as usize];
                apply(&mut node.machine, &next.entry);
            }
            let held = node.hold.max(node.applied().saturating_sub(self.held_max));
            node.begins_after = node.begins_after.max(held.min(node.applied()));
            let view = View(self, &self.nodes[at]);
            let (now_ms, sample, around) = (view.now_ms(), view.sample(), view.surroundings());
            self.nodes[at].core.tick(now_ms, sample, around);
            // A job leads to at most a few others before the core waits for a tick.
            for _ in 0..10 {
                self.work(at);
            }
        }
    }

    fn work(&mut self, at: usize) {
        let now_ms = self.store.now_ms.get();
        for mut effect in self.nodes[at].core.effects() {
            (self.tamper)(&self.nodes[at], &mut effect);
            let due_ms = self.due_ms();
            let node = &mut self.nodes[at];
            match effect {
                Effect::Hold(index) => node.hold = index,
                Effect::Run(job) => {
                    let is_rival = |other: &(u64, Box<Job>, bool, u64)| {
                        other.2 && other.1.task.is_slow() == job.task.is_slow()
                    };
                    assert!(!node.jobs.iter().any(is_rival), "two jobs for one worker");
                    let due_ms = due_ms
                        + self.survey_ms * u64::from(matches!(job.task, Task::Survey { .. }));
                    node.jobs.push((due_ms, job, true, node.started_ms));
                }
            }
        }
        let due: Vec<_> = self.nodes[at]
            .jobs
            .extract_if(.., |job| job.0 <= now_ms)
            .collect();
        for (_, job, is_awaited, started_ms) in due {
            // A job tells the time by the monotonic clock of its process, which may have ended.
            let started_ms = std::mem::replace(&mut self.nodes[at].started_ms, started_ms);
            let outcome = self.with_worker(at, |worker| worker.perform(&job));
            self.nodes[at].started_ms = started_ms;
            let due_ms = self.due_ms();
            self.nodes[at]
                .outcomes
                .extend(is_awaited.then_some((due_ms, outcome)));
        }
        let node = &mut self.nodes[at];
        for (_, outcome) in node.outcomes.extract_if(.., |outcome| outcome.0 <= now_ms) {
            node.core.done(outcome);
        }
        // A proof cannot wait for an upload here, because nothing runs beside it.
        let applied = node.applied();
        let is_archived = || {
            self.store
                .catalog()
                .windows()
                .last()
                .is_some_and(|it| it.end.index >= applied)
        };
        let requests = self.store.other_requests.get();
        let may_prove = self.verify_interval_ms.is_some() && is_archived();
        self.store.other_requests.set(requests);
        if let Some(proof) = may_prove.then(|| self.nodes[at].core.proof()).flatten() {
            let keys = Identities::read(self.identity.as_deref());
            let result = self.with_worker(at, |worker| worker.prove(&proof, keys));
            self.provers.push(self.nodes[at].id);
            self.nodes[at].core.proved(result);
        }
    }

    fn with_worker<T>(&self, at: usize, work: impl FnOnce(&Worker<'_>) -> T) -> T {
        let node = &self.nodes[at];
        work(&Worker {
            id: node.id,
            member: &View(self, node),
            objects: self.store,
            recipients: node.recipients.as_ref().unwrap_or(&self.recipients),
            is_canceled: &|| false,
        })
    }

    fn wall_ms(&self, node: &Node) -> u64 {
        (EPOCH_MS + self.store.now_ms.get()).saturating_add_signed(node.skew_ms)
    }

    pub fn uploaders(&self) -> Vec<u64> {
        let uploading = self
            .nodes
            .iter()
            .filter(|node| node.core.status().is_uploading);
        uploading.map(|node| node.id).collect()
    }

    /// Checks a restored state against the model, and returns its last entry.
    pub fn check(&self, restored: &Restored) -> &Committed {
        let last = &self.log[restored.machine.applied().0.0 as usize - 1];
        let mut keys = Vec::new();
        let read = restored.read(&KeyRange::all(), &mut |kv| {
            keys.push(kv);
            true
        });
        read.unwrap();
        let leases = restored
            .machine
            .leases()
            .iter()
            .map(|(id, _)| id.0)
            .collect();
        let expected = (
            last.revision,
            self.model.alive(b"\0", b"\0", last.revision),
            &last.leases,
        );
        assert_eq!(
            (restored.point.revision, keys, &leases),
            expected,
            "a restore differs from the model"
        );
        last
    }

    /// Checks that the newest restorable point is the cluster's present state.
    pub fn check_newest(&self) {
        let restored = restore(self.store, Identities::default(), Target::Newest, None).unwrap();
        self.check(&restored);
        assert_eq!(
            restored.point.index,
            self.log.len() as u64,
            "the archive is behind"
        );
    }
}

impl Member for View<'_> {
    fn sample(&self) -> Sample {
        let Self(cluster, node) = self;
        Sample {
            mark: Mark {
                index: node.applied(),
                time_ms: cluster.wall_ms(node),
                revision: node.machine.keys().revision().0,
                keys: node.machine.sizes().keys,
                since_ms: 0,
            },
            log_begins_after: node.begins_after,
            leader: node.leader,
            members: cluster.nodes.len() as u64 + cluster.etcd_members,
            rank: node.id - 1,
        }
    }

    fn hold(&self, _: u64) {
        panic!("only the shell holds the log");
    }

    fn entries(&self, after: u64, through: u64, _: u64) -> Result<Option<Vec<Entry>>> {
        assert!(
            after < through && through <= self.1.applied(),
            "entries are read before they are applied"
        );
        let entries = &self.0.log[after as usize..through.min(after + READ_ENTRIES_MAX) as usize];
        Ok((after >= self.1.begins_after)
            .then(|| entries.iter().map(|it| it.entry.clone()).collect()))
    }

    fn commit_index(&self) -> Option<u64> {
        (!self.1.is_cut_off).then_some(self.0.log.len() as u64)
    }

    fn describe(&self, segment: &mut Segment) {
        let machine = &self.1.machine;
        segment.digest = machine.digest_at(Index(segment.last())).unwrap().by_name();
        let hashes = machine.views().compaction_hashes().into_iter().take(2);
        let compactions = hashes.map(|hash| Compaction {
            revision: hash.revision.0,
            previous: hash.compact_revision.0,
            hash: hash.hash,
        });
        segment.compactions = compactions.collect();
    }

    fn pin(&self) -> Result<base::Source> {
        let machine = &self.1.machine;
        Ok(base::Source {
            snapshot: rusd_etcd_files::snapshot_of(machine).unwrap(),
            digest: machine.digest_at(machine.applied().0).unwrap().by_name(),
            time_ms: self.sample().mark.time_ms,
        })
    }

    fn now_ms(&self) -> u64 {
        self.0.store.now_ms.get() - self.1.started_ms
    }

    fn surroundings(&self) -> Surroundings {
        let Self(cluster, node) = self;
        let mut around = Surroundings {
            raft_waits_since_ms: node.hangs_since_ms,
            ..Surroundings::default()
        };
        if !node.is_cut_off {
            around.last_index = cluster.log.len() as u64;
            around.committed = around.last_index;
            let peers = cluster
                .nodes
                .iter()
                .filter(|it| it.id != node.id && !it.is_cut_off);
            around.clocks = peers
                .map(|it| Reading::new(self.now_ms(), cluster.wall_ms(it)))
                .collect();
        }
        around
    }

    fn remember(&self, lineage: Lineage) {
        self.1.lineage.set(Some(lineage));
        self.1.former.take();
    }

    fn provenance(&self) -> Provenance {
        self.1.provenance.borrow().clone()
    }

    fn amend(&self, change: &dyn Fn(&mut Provenance)) {
        change(&mut self.1.provenance.borrow_mut());
    }

    fn had_anchor(&self, anchor: Anchor) -> bool {
        self.1.former.borrow().contains(anchor)
    }

    fn peer_had_archive(&self, archive: u32) -> Option<bool> {
        let mut peers = self
            .0
            .nodes
            .iter()
            .filter(|it| it.id != self.1.id && !it.is_cut_off);
        Some(
            self.0.tells_archives?
                && peers.any(|it| it.provenance.borrow().archives().contains(&archive)),
        )
    }

    fn scratch(&self) -> Option<(PathBuf, Guard)> {
        let has_room = self.0.has_room;
        let guard = move || {
            has_room
                .then_some(())
                .ok_or_else(|| ArchiveError::local("no room"))
        };
        Some((std::env::temp_dir(), Arc::new(guard)))
    }
}
