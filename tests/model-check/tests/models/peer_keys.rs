//! Who may use a member's name at one of its peers. The product's `Observed` decides.
//!
//! The member starts on its volume, on an empty one or as an older program, at its URL or elsewhere. A copy of its
//! volume passes this check, as the original does: the model `admission` begins where this one ends. An intruder has a
//! key of its own.

use rusd_messages::peer_keys::{Observed, PublicKey, Recorded};
use stateright::{Checker, Model, Property};

const INTRUDER: PublicKey = [0xee; 32];
const VOLUMES_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    /// A key counts only if the recorded URL shows it, and not one that the caller names.
    OnlyTheRecordedUrl,
    /// A request without a key shows nothing about the member.
    CallersChangeNothing,
    /// An error response, as of a proxy, shows no missing key.
    ErrorsShowNothing,
    /// The end of a stream closes the name that it has opened.
    EndsAreNoted,
    /// A publication pins the key.
    KeysArePinned,
    /// The publication of an older program drops the pin.
    PinsAreDropped,
    /// An admission keeps the pin.
    AdmissionsKeepThePin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Process {
    /// None for etcd.
    key: Option<PublicKey>,
    is_at_url: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    observed: Observed,
    recorded: Recorded,
    /// The newest volume, whose key has this byte.
    volume: u8,
    process: Option<Process>,
    /// Whether the peer has read a response of this process.
    is_dialed: bool,
    /// The program that the member has last published, by its key.
    published: Option<Option<PublicKey>>,
    /// The program that the peer has last met at the URL or was told of, since its own start.
    met: Option<Option<PublicKey>>,
}

impl World {
    fn admits(&self, signer: Option<PublicKey>) -> bool {
        self.observed.admits(self.recorded, signer)
    }

    fn runs_keyless(&self) -> bool {
        self.is_dialed && self.process.is_some_and(|it| it.key.is_none())
    }

    fn is_safe(&self) -> bool {
        let was_keyless = self.published == Some(None) && self.met.is_none_or(|it| it.is_none());
        self.runs_keyless() || was_keyless || !self.admits(None) && !self.admits(Some(INTRUDER))
    }

    /// A process gets in once it was dialed. Without that, it does if it has published what it is.
    fn locks_nobody_out(&self) -> bool {
        self.process.is_none_or(|it| {
            let is_known = self.published == Some(it.key)
                && (it.key.is_some() || self.met.is_none_or(|met| met.is_none()));
            self.admits(it.key) || !self.is_dialed && !is_known
        })
    }
}

struct Keys {
    without: Option<Guard>,
}

impl Keys {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn steps_of(&self, process: Process, add: &mut impl FnMut(&'static str, &dyn Fn(&mut World))) {
        add("stop", &|it| {
            (it.process, it.is_dialed) = (None, false);
            if self.has(Guard::EndsAreNoted) {
                it.observed.ended(0);
            }
        });
        add("dial", &|it| {
            if process.is_at_url {
                match process.key {
                    Some(key) => it.observed.shows(key),
                    None => it.observed.shows_none(0),
                }
                (it.is_dialed, it.met) = (true, Some(process.key));
            }
        });
        // Any leader may commit it, whether or not this peer admits the process.
        add("publish", &|it| {
            it.published = Some(process.key);
            it.recorded = match process.key {
                Some(key) if self.has(Guard::KeysArePinned) => Recorded::Pinned(key),
                Some(_) => Recorded::Nothing,
                None if self.has(Guard::PinsAreDropped) => Recorded::Keyless,
                None => it.recorded,
            };
        });
        add("admit", &|it| {
            if it.published.is_some() && !self.has(Guard::AdmissionsKeepThePin) {
                it.recorded = Recorded::Keyless;
            }
        });
    }
}

impl Model for Keys {
    type State = World;
    type Action = (&'static str, World);

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, from: &World, all: &mut Vec<Self::Action>) {
        let mut add = |name, change: &dyn Fn(&mut World)| {
            let mut to = *from;
            change(&mut to);
            all.push((name, to));
        };
        add("the peer restarts", &|it| {
            (it.observed, it.is_dialed, it.met) = (Observed::default(), false, None);
        });
        add("another member reports the pin", &|it| {
            if let Some(Some(key)) = it.published {
                it.observed.is_reported(key);
                if !it.runs_keyless() {
                    it.met = Some(Some(key));
                }
            }
        });
        add("the intruder calls", &|it| match self.without {
            Some(Guard::OnlyTheRecordedUrl) => it.observed.shows(INTRUDER),
            Some(Guard::CallersChangeNothing) => it.observed.shows_none(0),
            _ => {}
        });
        if let Some(process) = from.process {
            return self.steps_of(process, &mut add);
        }
        add("a proxy responds", &|it| {
            if !self.has(Guard::ErrorsShowNothing) {
                it.observed.shows_none(0);
            }
        });
        add("the volume is lost", &|it| {
            it.volume = VOLUMES_MAX.min(it.volume + 1)
        });
        let keys = (0..=from.volume).map(|it| Some([it; 32])).chain([None]);
        for (key, is_at_url) in keys.flat_map(|it| [(it, true), (it, false)]) {
            add("start", &|it| it.process = Some(Process { key, is_at_url }));
        }
    }

    fn next_state(&self, _: &World, step: Self::Action) -> Option<World> {
        Some(step.1)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("safe", |_, it| it.is_safe()),
            Property::<Self>::always("available", |_, it| it.locks_nobody_out()),
            Property::<Self>::sometimes("a copy elsewhere passes", |_, it| {
                let copy = it.process.filter(|it| !it.is_at_url);
                copy.is_some_and(|copy| it.admits(copy.key)) && !it.admits(None)
            }),
        ]
    }
}

#[test]
fn admits_members_and_no_intruder() {
    let checker = Keys { without: None }.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn needs_each_guard() {
    for (guard, broken) in [
        (Guard::OnlyTheRecordedUrl, "safe"),
        (Guard::CallersChangeNothing, "safe"),
        (Guard::ErrorsShowNothing, "safe"),
        (Guard::EndsAreNoted, "safe"),
        (Guard::KeysArePinned, "available"),
        (Guard::PinsAreDropped, "available"),
        (Guard::AdmissionsKeepThePin, "safe"),
    ] {
        let without = Some(guard);
        let checker = Keys { without }.checker().spawn_bfs().join();
        assert!(checker.discovery(broken).is_some(), "{guard:?}");
    }
}
