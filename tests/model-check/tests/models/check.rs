//! Runs a protocol through stateright.

use crate::raft::{Raft, Violation};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::fmt::Debug;
use std::hash::Hash;

/// Raft, and what one protocol adds to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State<T> {
    pub(crate) raft: Raft,
    pub(crate) own: T,
}

/// A transition, with the nodes or numbers that it concerns.
#[derive(Clone, Debug, PartialEq)]
struct Step<T> {
    name: &'static str,
    arguments: [Option<usize>; 2],
    to: State<T>,
}

/// Collects the transitions from one state.
pub(crate) struct Steps<'a, T> {
    pub(crate) from: &'a State<T>,
    all: &'a mut Vec<Step<T>>,
}

impl<T: Copy + Eq> Steps<'_, T> {
    pub(crate) fn add(
        &mut self,
        name: &'static str,
        arguments: &[usize],
        change: impl FnOnce(&mut Raft, &mut T),
    ) {
        let mut to = *self.from;
        change(&mut to.raft, &mut to.own);
        if to != *self.from {
            let arguments = [0, 1].map(|at| arguments.get(at).copied());
            self.all.push(Step {
                name,
                arguments,
                to,
            });
        }
    }
}

pub(crate) trait Protocol: Copy + Debug + Send + Sync + 'static {
    type Own: Copy + Debug + Default + Eq + Hash + Send + Sync;

    fn initial(&self) -> Vec<Raft> {
        // Node 0 is the observed one. The other two are symmetric.
        vec![Raft::led_by(0, 3), Raft::led_by(1, 3)]
    }

    fn steps(&self, next: &mut Steps<'_, Self::Own>);

    /// Whether the mechanism has done its work. A model that never gets there would be safe for no good reason.
    fn is_exercised(&self, state: &State<Self::Own>) -> bool;
}

struct Checked<P>(P);

const SAFE: &str = "safe";
const EXERCISED: &str = "exercised";

impl<P: Protocol> Model for Checked<P> {
    type State = State<P::Own>;
    type Action = Step<P::Own>;

    fn init_states(&self) -> Vec<Self::State> {
        let own = P::Own::default();
        self.0
            .initial()
            .into_iter()
            .map(|raft| State { raft, own })
            .collect()
    }

    fn actions(&self, from: &Self::State, all: &mut Vec<Self::Action>) {
        if from.raft.violation.is_none() {
            self.0.steps(&mut Steps { from, all });
        }
    }

    fn next_state(&self, _: &Self::State, step: Self::Action) -> Option<Self::State> {
        Some(step.to)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SAFE, |_, state| state.raft.violation.is_none()),
            Property::<Self>::sometimes(EXERCISED, |model, state| model.0.is_exercised(state)),
        ]
    }
}

/// Visits every state, or stops at a violation and prints the steps that lead to it.
pub(crate) fn violation(protocol: impl Protocol) -> Option<Violation> {
    let search = Checked(protocol)
        .checker()
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = search.spawn_bfs().join();
    println!("{protocol:?}: {} states", checker.unique_state_count());
    let Some(path) = checker.discovery(SAFE) else {
        assert!(
            checker.discovery(EXERCISED).is_some(),
            "{protocol:?} is never exercised"
        );
        return None;
    };
    let violation = path.last_state().raft.violation;
    for step in path.into_actions() {
        println!(
            "  {} {:?}",
            step.name,
            Vec::from_iter(step.arguments.iter().flatten())
        );
    }
    println!("  {violation:?}");
    violation
}
