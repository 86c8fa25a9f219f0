//! The cores of Raft and participation among copies of volumes, stale volumes, and links that one side cannot dial.
//!
//! Host `n` has the original volume of member `n`, and its peer URL. Host `size + n` may have a copy, and has no URL.

mod checks;
mod faults;
mod process;
mod transport;

use crate::disk::LogDisk;
use crate::random::Random;
use crate::tally::Tally;
use checks::Checks;
use process::{Process, Volume};
use std::collections::BTreeMap;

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
}

/// All that is outside of the hosts.
struct World {
    scenario: Scenario,
    bug: Option<Bug>,
    size: usize,
    pre_vote: bool,
    truncates: bool,
    is_traced: bool,
    random: Random,
    now_ms: u64,
    /// When each fault ends.
    faults: BTreeMap<Fault, u64>,
    checks: Checks,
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
}

struct Cluster {
    world: World,
    volumes: Vec<Option<Volume>>,
    processes: Vec<Option<Process>>,
}

impl Cluster {
    fn step(&mut self) {
        let now_ms = self.world.now_ms + STEP_MS;
        self.world.now_ms = now_ms;
        self.world.faults.retain(|_, until_ms| *until_ms > now_ms);
        for host in 0..self.volumes.len() {
            let is_down = self.world.suffers(Fault::Down(host));
            let Some(volume) = self.volumes[host]
                .as_mut()
                .filter(|it| !is_down && !it.is_refused)
            else {
                self.kill(host);
                continue;
            };
            let process = self.processes[host]
                .get_or_insert_with(|| Process::start(host, volume, &mut self.world));
            process.step(volume, &mut self.world);
            self.world.checks.check_quorums(&self.volumes);
            self.communicate(host);
        }
    }

    /// Runs until each of these hosts has joined and has served a new read.
    fn serve(&mut self, hosts: std::ops::Range<usize>) {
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
    let size = random.pick(&[3, 3, 5]);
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
        checks: Checks::new(size),
        tally: Tally::default(),
    };
    let volume = |host| (host < size).then(|| Volume::new(LogDisk::founded(size)));
    let mut cluster = Cluster {
        world,
        volumes: (0..2 * size).map(volume).collect(),
        processes: (0..2 * size).map(|_| None).collect(),
    };
    cluster.serve(0..size);
    match scenario {
        Scenario::Copies => cluster.run_copies(),
        Scenario::StaleQuorum | Scenario::HiddenFork => cluster.run_stale_quorum(),
    }
    cluster.world.tally
}
