//! The order of waiting writes: self-clocked fair queueing, among clients and then among one client's connections.
//!
//! Each level has a virtual clock that counts cost. A party's next write is due when the party has waited for that
//! write's cost. The earliest write goes first and moves the clock. So busy parties get equal cost, and a cheap write
//! passes expensive ones. The writes of one connection stay in order.

use crate::{ClientId, ClientKey, ConnectionId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Writes in the order in which they leave, each with its cost.
trait Line: Default {
    type Item;
    fn next_cost(&self) -> Option<u64>;
    fn take(&mut self) -> Option<(u64, Self::Item)>;
}

impl<T> Line for VecDeque<(u64, T)> {
    type Item = T;

    fn next_cost(&self) -> Option<u64> {
        self.front().map(|(cost, _)| *cost)
    }

    fn take(&mut self) -> Option<(u64, T)> {
        self.pop_front()
    }
}

#[derive(Debug)]
struct Party<L> {
    /// The virtual time at which it began to wait for its next write.
    since: u64,
    line: L,
}

impl<L: Line> Party<L> {
    fn due(&self) -> Option<u64> {
        Some(self.since + self.line.next_cost()?)
    }
}

/// One level. It keeps only parties that have writes.
#[derive(Debug)]
struct Level<K, L> {
    now: u64,
    parties: BTreeMap<K, Party<L>>,
    by_due: BTreeSet<(u64, K)>,
}

impl<K, L> Default for Level<K, L> {
    fn default() -> Self {
        Self {
            now: 0,
            parties: BTreeMap::new(),
            by_due: BTreeSet::new(),
        }
    }
}

impl<K: Copy + Ord, L: Line> Level<K, L> {
    /// Lets `add` put a write into the line of a party.
    fn join(&mut self, key: K, add: impl FnOnce(&mut L)) {
        let party = self.parties.entry(key).or_insert_with(|| Party {
            since: self.now,
            line: L::default(),
        });
        let before = party.due();
        add(&mut party.line);
        let after = party.due();
        if before != after {
            if let Some(due) = before {
                self.by_due.remove(&(due, key));
            }
            self.by_due.extend(after.map(|due| (due, key)));
        }
    }
}

impl<K: Copy + Ord, L: Line> Line for Level<K, L> {
    type Item = L::Item;

    fn next_cost(&self) -> Option<u64> {
        let (_, key) = self.by_due.first()?;
        self.parties.get(key)?.line.next_cost()
    }

    fn take(&mut self) -> Option<(u64, L::Item)> {
        let (due, key) = self.by_due.pop_first()?;
        self.now = self.now.max(due);
        let party = self.parties.get_mut(&key)?;
        let taken = party.line.take();
        party.since = due;
        match party.due() {
            Some(next) => drop(self.by_due.insert((next, key))),
            None => drop(self.parties.remove(&key)),
        }
        taken
    }
}

type Connections<T> = Level<ConnectionId, VecDeque<(u64, T)>>;

/// See the module.
#[derive(Debug)]
pub(super) struct Queue<T> {
    clients: Level<ClientId, Connections<T>>,
    len: usize,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self {
            clients: Level::default(),
            len: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether a write of this connection waits.
    pub(super) fn has(&self, key: ClientKey) -> bool {
        let client = self.clients.parties.get(&key.client);
        client.is_some_and(|client| client.line.parties.contains_key(&key.connection))
    }

    /// If writes of this connection wait: how many, and by what the whole is divided for its fair share.
    pub(super) fn share_of(&self, key: ClientKey) -> Option<(u64, u64)> {
        let connections = &self.clients.parties.get(&key.client)?.line.parties;
        let waiting = connections.get(&key.connection)?.line.len();
        let divisor = self.clients.parties.len() * connections.len();
        Some((waiting as u64, divisor as u64))
    }

    pub(super) fn push(&mut self, key: ClientKey, cost: u64, item: T) {
        self.len += 1;
        self.clients.join(key.client, |connections| {
            connections.join(key.connection, |line| line.push_back((cost, item)));
        });
    }

    /// The next write and its cost.
    pub(super) fn pop(&mut self) -> Option<(u64, T)> {
        let taken = self.clients.take()?;
        self.len -= 1;
        Some(taken)
    }
}
