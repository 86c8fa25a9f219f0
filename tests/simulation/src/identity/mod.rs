//! Who is who: the judge of callers, Raft, participation, the reconciler and the start gate together.
//!
//! They meet keys, intruders, copies, stale volumes, forces, restores, membership changes, etcd peers, lost messages and
//! links that one side cannot dial. Each message passes through `rusd_raft::wire`. Signatures are not computed: a
//! process simply has its key. An etcd peer is the same Raft core, which tells nothing of itself and believes everyone.
//!
//! Host `n` has the original volume of member `n`, and its peer URL. Host `SLOTS + n` may have a copy, and has no URL.
//! A force or a restore begins a new *epoch*, which has a history of its own.

mod checks;
mod contacts;
mod faults;
mod older_copy;
mod operator;
mod process;
mod rivals;
mod transport;
mod volume;

use crate::network::{MEMBERS_MAX, number};
use crate::random::Random;
use crate::tally::Tally;
use checks::Epoch;
use process::Process;
use rusd_members::start_gate::StartGate;
use rusd_messages::MemberId;
use std::collections::BTreeMap;
use volume::Volume;

const SLOTS: usize = MEMBERS_MAX;
const STEP_MS: u64 = 50;
const HEALING_MS: u64 = 40_000;

/// What happens besides crashes and network faults.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scenario {
    /// Copies of a minority run beside their originals.
    Copies,
    /// A quorum is restored from older volumes, and later meets the other members.
    StaleQuorum,
    /// The same, but no sighting shows the fork. That leaves the check of snapshots.
    HiddenFork,
    /// Members are put back from copies, and know that.
    OlderCopy,
    /// An operator changes members, moves between etcd and rusd, forces and restores, beside a copy and lost messages.
    Joint,
    /// One member is restored alone. The old members run at first, and then restart.
    RestoredAlone,
    /// A cluster grows from one member. After a power failure, that member boots first, without its volume.
    EmptyFirstMember,
}

/// A falsified input or output of a core.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bug {
    CallBackAlwaysSucceeds,
    CallBackNeverReported,
    ClaimsEveryAdmission,
    AdmissionsNotStored,
    SnapshotLacksAdmissions,
    SenderNotNamed,
    AddresseeNotNamed,
    StartOfCopyProvesLoss,
    DisputeNotSent,
    TipNotSent,
    SnapshotLacksTerms,
    SnapshotLacksLeaders,
    TermsNotStored,
    /// A copy forgets at a restart that it is one.
    CopyMarkNotStored,
    /// A member reports an empty log to a copy.
    LastEntryNotReported,
    /// The key of a caller counts, and not the one at the recorded URL.
    CallersKeyCounts,
    /// A process dials before its port shows its key.
    KeyShownLate,
    /// A publication that the transport has dropped waits for its timeout.
    PublicationNotRepeated,
    /// The wire drops the term of a vote's commit index.
    VoteLacksCommitTerm,
    /// A forced member forgets whom it has forced out.
    FormerPeersNotStored,
    /// A restore forgets the members of the old cluster.
    ReplacedNotStored,
    /// Participation is not told that its member serves.
    ServingNotReported,
    /// A member forgets that it has bootstrapped alone.
    BootstrapNotStored,
    /// A member takes its client port for open to anyone.
    AnyClaimBelieved,
    /// A forced member's linearizable read never succeeds.
    ReadNeverSucceeds,
    /// The start gate takes an old member without a leader for silent.
    GateOverlooksLeaderless,
    /// A restored member believes an old one that it has lost its data.
    OldMemberProvesLoss,
    /// The check of a membership change takes each connected member for fit.
    ConditionsIgnored,
}

/// A fault of one or two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Down(usize),
    Partition(usize, usize),
    CannotDial(usize, usize),
    /// Messages from a host to a member stay in the sender's queue.
    SlowSender(usize, usize),
    /// Messages from one host to another stay in the receiver's queue.
    SlowReceiver(usize, usize),
    /// A fifth of the messages from a host are lost.
    Lossy(usize),
    /// All appends to a member are lost.
    LosesAppends(usize),
    /// A host writes nothing to its log.
    FullDisk(usize),
}

/// All that is outside of the hosts.
struct World {
    scenario: Scenario,
    bug: Option<Bug>,
    /// How many members have bootstrapped the cluster.
    size: usize,
    pre_vote: bool,
    truncates: bool,
    is_traced: bool,
    random: Random,
    now_ms: u64,
    /// When each fault ends.
    faults: BTreeMap<Fault, u64>,
    /// The operator uses the last one.
    epochs: Vec<Epoch>,
    /// Whether a quorum has lost data. Raft then guarantees nothing, but each member must keep its own history.
    has_forked: bool,
    /// The host of each process, by its mark.
    hosts: BTreeMap<u64, usize>,
    tally: Tally,
}

impl World {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn suffers(&self, fault: Fault) -> bool {
        self.faults.contains_key(&fault)
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:>6} ms: {event}", self.now_ms);
        }
    }

    fn epoch(&self) -> &Epoch {
        self.epochs.last().unwrap()
    }

    /// The members of the operator's cluster.
    fn members(&self) -> Vec<usize> {
        let members = self.epoch().state.members.iter();
        members.map(|it| number(MemberId(it.id))).collect()
    }
}

struct Cluster {
    world: World,
    volumes: Vec<Option<Volume>>,
    processes: Vec<Option<Process>>,
    /// The restored hosts that have yet to start.
    gates: BTreeMap<usize, StartGate>,
}

impl Cluster {
    fn step(&mut self) {
        let now_ms = self.world.now_ms + STEP_MS;
        self.world.now_ms = now_ms;
        self.world.faults.retain(|_, until_ms| *until_ms > now_ms);
        for host in 0..self.volumes.len() {
            let may_run = self.volumes[host].as_ref().is_some_and(|it| {
                !it.is_refused && (!it.is_removed || self.processes[host].is_some())
            });
            if !may_run || self.world.suffers(Fault::Down(host)) || !self.passes_gate(host) {
                self.kill(host);
                continue;
            }
            let volume = self.volumes[host].as_mut().unwrap();
            let process = self.processes[host]
                .get_or_insert_with(|| Process::start(host, volume, &mut self.world));
            process.step(volume, &mut self.world);
            self.world.epochs[process.epoch].check_quorums(process.epoch, &self.volumes);
            self.communicate(host);
        }
        if self.world.random.percent(2) {
            self.intrude();
        }
    }

    /// Runs until each of these hosts has joined and has served a new read.
    fn serve(&mut self, hosts: impl IntoIterator<Item = usize>) {
        let began_ms = self.world.now_ms;
        for host in hosts {
            while self.processes[host]
                .as_ref()
                .is_none_or(|it| it.served_ms <= began_ms)
            {
                assert!(
                    self.world.now_ms < began_ms + HEALING_MS,
                    "an original does not serve: host {host}"
                );
                self.step();
            }
        }
    }
}

/// Runs a seed. It panics if a check fails.
pub fn run(seed: u64, scenario: Scenario, bug: Option<Bug>, is_traced: bool) -> Tally {
    let mut random = Random::new(seed);
    let size = match scenario {
        Scenario::EmptyFirstMember => 1,
        _ => random.pick(&[3, 3, 5]),
    };
    let volume = |host| (host < size).then(|| Volume::founded(size, &mut random));
    let volumes: Vec<_> = (0..2 * SLOTS).map(volume).collect();
    let world = World {
        scenario,
        bug,
        size,
        pre_vote: random.percent(80),
        truncates: random.percent(60) || scenario == Scenario::HiddenFork,
        is_traced,
        random,
        now_ms: 0,
        faults: BTreeMap::new(),
        epochs: vec![Epoch::new(volumes[0].as_ref().unwrap())],
        has_forked: false,
        hosts: BTreeMap::new(),
        tally: Tally::default(),
    };
    let mut cluster = Cluster {
        world,
        volumes,
        processes: (0..2 * SLOTS).map(|_| None).collect(),
        gates: BTreeMap::new(),
    };
    cluster.serve(0..size);
    match scenario {
        Scenario::Copies => cluster.run_copies(),
        Scenario::StaleQuorum | Scenario::HiddenFork => cluster.run_stale_quorum(),
        Scenario::OlderCopy => cluster.run_older_copies(),
        Scenario::Joint => cluster.run_joint(),
        Scenario::RestoredAlone => cluster.run_restored_alone(),
        Scenario::EmptyFirstMember => cluster.run_empty_first_member(),
    }
    cluster.world.tally
}
