//! What is on each host's disk and command line, and when it starts.

use crate::clock::{Micros, ms};
use crate::random::Random;

/// A mistake in the gate's shell. The checks must find each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A sole member does not wait for calls.
    NoListening,
    /// The peer port is silent until the member runs.
    SilentWhileOpening,
    /// A restored member shows its data only once it runs.
    HidesRestore,
    /// Nobody is asked for a leader.
    BlindToLeaders,
}

/// A set of hosts, with one bit for each.
pub(super) type Hosts = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data {
    Empty,
    /// That of the old cluster, which has all hosts.
    Old,
    /// The file's fingerprint, and the members of the restore.
    Restored(u64, Hosts),
}

#[derive(Clone, Debug)]
pub(super) struct Host {
    pub data: Data,
    /// `--initial-cluster`.
    pub list: Hosts,
    pub starts_us: Micros,
    pub stops_us: Option<Micros>,
    /// How long it takes to open its data.
    pub opening_us: Micros,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) hosts: Vec<Host>,
    /// Whether the old cluster has grown from host 0. Otherwise it was bootstrapped with all hosts.
    pub(super) has_grown: bool,
    /// The token of the restores and of the flags. The old cluster has 0.
    pub(super) token: u64,
    /// Whether the operator has made no mistake, so that each member must run in the end.
    pub(super) is_ordinary: bool,
    pub bug: Option<Bug>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let size = random.pick(&[2, 3, 3, 5]);
        let (all, spread_ms) = ((1 << size) - 1, random.pick(&[20, 500, 5_000]));
        let (kind, has_grown) = (random.within(0..7), random.percent(50));
        let mut host = |at: usize| {
            let (own, whole) = (1 << at, Data::Restored(1, all));
            let data = match kind {
                0 => Data::Empty,
                // The old members are stopped one by one, and some never are restored.
                1 if at * 2 <= size => whole,
                1 => Data::Old,
                2 => whole,
                3 => Data::Restored(random.within(1..3), random.pick(&[all, own])),
                4 if at == 0 => Data::Empty,
                4 => Data::Old,
                5 => random.pick(&[Data::Empty, Data::Old, Data::Old]),
                _ => random.pick(&[
                    Data::Empty,
                    Data::Old,
                    Data::Old,
                    whole,
                    Data::Restored(1, own),
                ]),
            };
            let is_first = has_grown && at == 0 && data == Data::Empty && kind != 0;
            let is_early = data == Data::Old && random.percent(70);
            Host {
                data,
                list: if is_first { own } else { all },
                starts_us: if is_early {
                    0
                } else {
                    ms(4_000) + random.within(0..ms(spread_ms))
                },
                stops_us: (data == Data::Old && random.percent(20))
                    .then(|| random.within(ms(9_000)..ms(15_000))),
                opening_us: random.pick(&[ms(1), ms(30), ms(2_500)]),
            }
        };
        Self {
            hosts: (0..size).map(&mut host).collect(),
            has_grown,
            token: random.within(0..2),
            is_ordinary: kind <= 2,
            bug: None,
        }
    }
}
