//! Running seeds: a panic in one is what it has found.

use crate::host::Host;
use crate::planted::Planted;
use crate::random::Random;
use crate::settings::Settings;
use crate::tally::Tally;
use crate::trace::Tracing;
use crate::world::World;
use rusd_messages::Fatal;
use std::cell::Cell;
use std::fmt;
use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::{Mutex, Once};

/// What a seed came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The hash of everything that was traced, in order.
    pub trace: u64,
    pub tally: Tally,
}

/// A seed that broke a promise, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub seed: u64,
    pub what: String,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, what } = self;
        writeln!(f, "seed {seed}: {what:.1000}")?;
        write!(
            f,
            "  again: cargo run -p rusd-simulation -- --seed {seed} --trace"
        )
    }
}

/// Whether the members of a seed use read leases.
pub fn has_read_leases(seed: u64) -> bool {
    seed.is_multiple_of(3)
}

fn settings_of(seed: u64) -> Settings {
    Settings::draw(&mut Random::new(seed))
}

/// Whether the operator of a seed changes a cluster of five often.
pub fn has_many_changes(seed: u64) -> bool {
    let settings = settings_of(seed);
    settings.founders == 5 && settings.changes_percent > 10
}

/// Whether a seed has three initial members, frequent faults and frequent membership changes.
pub fn has_a_fragile_quorum(seed: u64) -> bool {
    let settings = settings_of(seed);
    settings.founders == 3 && settings.changes_percent > 10 && settings.trouble_ms <= 2_000
}

/// Runs a seed.
pub fn run(seed: u64, planted: Option<Planted>, tracing: Tracing) -> Result<Report, Found> {
    note_panics();
    SIMULATES.set(true);
    let result = catch_unwind(|| World::new(Host::new(seed, planted, tracing)).run());
    SIMULATES.set(false);
    let what = PANIC.take().unwrap_or_default();
    result.map_err(|_| Found { seed, what })
}

thread_local! {
    /// This thread runs a seed.
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    /// What this thread has panicked with last, and where.
    static PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// From here on the panics of seeds are noted instead of printed.
fn note_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let prints = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !SIMULATES.get() {
                return prints(info);
            }
            let fatal = info.payload().downcast_ref::<Fatal>();
            let what = fatal.map(|fatal| format!("{}: {}", fatal.doing, fatal.error));
            let what = what.or_else(|| info.payload_as_str().map(str::to_owned));
            let place = info.location().map(ToString::to_string).unwrap_or_default();
            PANIC.set(Some(format!("{place}: {}", what.unwrap_or_default())));
        }));
    });
}

/// Runs seeds, each in one thread, on all processors: what is found, by seed, and what happened in the others.
pub fn explore(seeds: Range<u64>, tracing: Tracing) -> (Vec<Found>, Tally) {
    let seeds = Mutex::new(seeds);
    let results = Mutex::new((Vec::new(), Tally::default()));
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            let result = run(seed, None, tracing);
            let (found, tally) = &mut *results.lock().unwrap();
            match result {
                Ok(report) => report
                    .tally
                    .iter()
                    .for_each(|(what, times)| tally.add(what, times)),
                Err(one) => found.push(one),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let (mut found, tally) = results.into_inner().unwrap();
    found.sort_by_key(|found| found.seed);
    (found, tally)
}
