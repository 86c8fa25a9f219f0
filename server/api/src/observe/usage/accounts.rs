//! Exact counts of traffic, in two bounded tables: by connection, and by client for connections that have left the
//! first. A full table moves its least recently active rows on, so the sum over all rows never loses a request.

use super::window::{Epoch, Window};
use crate::{Client, ConnectionId, Peer};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Weak};

/// Rows of one shard of connections.
const CONNECTIONS_MAX: usize = 224;
const CLIENTS_MAX: usize = 1024;
/// Longer names are cut.
const NAME_CHARS_MAX: usize = 256;

/// What requests add up to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub requests: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub micros: u64,
    pub rejections: u64,
}

impl Traffic {
    pub(super) fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.micros += other.micros;
        self.rejections += other.rejections;
    }
}

/// Traffic in all, and in the window.
#[derive(Clone, Debug, Default)]
pub(super) struct Account {
    pub total: Traffic,
    window: Window<Traffic>,
    last_active: Epoch,
}

impl Account {
    fn add(&mut self, epoch: Epoch, traffic: &Traffic) {
        self.total.add(traffic);
        self.add_recent(epoch, traffic);
    }

    fn add_recent(&mut self, epoch: Epoch, traffic: &Traffic) {
        self.last_active = self.last_active.max(epoch);
        if let Some(sum) = self.window.at(epoch, |sum| *sum = Traffic::default()) {
            sum.add(traffic);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.total.add(&other.total);
        for (epoch, traffic) in other.window.recent(other.last_active) {
            self.add_recent(*epoch, traffic);
        }
    }

    /// The traffic in the window that ends in `now`.
    pub(super) fn recent(&self, now: Epoch) -> Traffic {
        let mut sum = Traffic::default();
        for (_, traffic) in self.window.recent(now) {
            sum.add(traffic);
        }
        sum
    }
}

/// A [`Client`] that owns its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ClientName {
    pub kind: &'static str,
    pub name: Arc<str>,
}

impl ClientName {
    pub(super) fn of(client: Client<'_>) -> Self {
        Self {
            kind: client.kind(),
            name: format!("{:.NAME_CHARS_MAX$}", client.to_string()).into(),
        }
    }

    /// The name, if it is that of a user.
    pub(super) fn user(&self) -> Option<&Arc<str>> {
        (self.kind == Client::User("").kind()).then_some(&self.name)
    }
}

/// A connection, and a number that stands for the credentials. One connection can carry several users.
pub(super) type RowKey = (ConnectionId, u64);

/// The traffic of one client on one connection.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub client: ClientName,
    /// It also keeps the connection's ID from being reused.
    pub peer: Weak<Peer>,
    pub account: Account,
    /// Credentials can become valid or expire, so their client is looked up again in each epoch.
    identified: Epoch,
}

/// Multiplies in the numbers of a key. A client can cause collisions, but only in a table of bounded size.
#[derive(Default)]
struct Multiplying(u64);

/// Spreads the bits of a number.
pub(super) fn mix(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26)
}

impl Hasher for Multiplying {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = mix(self.0 ^ number);
    }

    fn finish(&self) -> u64 {
        mix(self.0)
    }
}

/// One shard of the table of connections.
#[derive(Debug, Default)]
pub(super) struct Connections(HashMap<RowKey, Row, BuildHasherDefault<Multiplying>>);

impl Connections {
    /// Counts traffic, unless the client of the row has to be identified first.
    pub(super) fn add(&mut self, key: RowKey, epoch: Epoch, traffic: &Traffic) -> bool {
        let row = self.0.get_mut(&key).filter(|row| row.identified >= epoch);
        row.map(|row| row.account.add(epoch, traffic)).is_some()
    }

    /// Notes that a row still belongs to `client`, if it does.
    pub(super) fn confirm(&mut self, key: RowKey, client: &ClientName, epoch: Epoch) {
        if let Some(row) = self.0.get_mut(&key).filter(|row| row.client == *client) {
            row.identified = row.identified.max(epoch);
        }
    }

    /// Counts traffic of an identified client. Returns the rows that have left the table.
    pub(super) fn add_for(
        &mut self,
        (key, client, peer): (RowKey, ClientName, &Arc<Peer>),
        epoch: Epoch,
        traffic: &Traffic,
    ) -> Vec<Row> {
        // Reports show closed connections only by client. Their rows would fill the table as the member ages.
        let closed = self.0.extract_if(|_, row| row.peer.strong_count() == 0);
        let mut evicted: Vec<Row> = closed.map(|(_, row)| row).collect();
        evicted.extend(match self.0.get(&key) {
            Some(row) if row.client != client => Vec::from_iter(self.0.remove(&key)),
            None if self.0.len() >= CONNECTIONS_MAX => self.evict(),
            _ => Vec::new(),
        });
        let row = self.0.entry(key).or_insert_with(|| Row {
            client,
            peer: Arc::downgrade(peer),
            account: Account::default(),
            identified: epoch,
        });
        row.identified = row.identified.max(epoch);
        row.account.add(epoch, traffic);
        evicted
    }

    /// Removes the least recently active quarter of the rows.
    fn evict(&mut self) -> Vec<Row> {
        let rank = |row: &Row| row.account.last_active;
        let mut ranked: Vec<_> = self.0.iter().map(|(key, row)| (rank(row), *key)).collect();
        ranked.sort_unstable();
        let evicted = ranked.iter().take(CONNECTIONS_MAX / 4);
        evicted.filter_map(|(_, key)| self.0.remove(key)).collect()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (ConnectionId, &Row)> {
        self.0
            .iter()
            .map(|((connection, _), row)| (*connection, row))
    }
}

/// The traffic of the rows that have left [`Connections`].
#[derive(Debug, Default)]
pub(super) struct Clients {
    named: HashMap<ClientName, Account>,
    /// The clients that have left this table too.
    others: Option<Account>,
}

impl Clients {
    pub(super) fn take(&mut self, row: Row) {
        if self.named.len() >= CLIENTS_MAX && !self.named.contains_key(&row.client) {
            self.evict();
        }
        self.named
            .entry(row.client)
            .or_default()
            .merge(&row.account);
    }

    /// Removes a quarter of the clients: the idle ones first, then those with the fewest requests.
    fn evict(&mut self) {
        let mut ranked: Vec<_> = self.named.drain().collect();
        ranked.sort_unstable_by_key(|(_, account)| (account.last_active, account.total.requests));
        self.named.extend(ranked.drain(CLIENTS_MAX / 4..));
        for (_, account) in ranked {
            self.others.get_or_insert_default().merge(&account);
        }
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = (ClientName, &Account)> {
        let others = self.others.iter().map(|account| {
            let (kind, name) = ("other", Arc::default());
            (ClientName { kind, name }, account)
        });
        let named = self.named.iter();
        named
            .map(|(name, account)| (name.clone(), account))
            .chain(others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Caller;

    const ONE: Traffic = Traffic {
        requests: 1,
        bytes_in: 10,
        bytes_out: 100,
        micros: 5,
        rejections: 0,
    };

    #[test]
    fn endless_clients_lose_no_request_and_displace_no_open_connection() {
        let (mut connections, mut clients) = (Connections::default(), Clients::default());
        let open = Caller::member().peer;
        let steady = (ConnectionId(0), 0);
        connections.add_for(
            (steady, ClientName::of(Client::Member), &open),
            Epoch(0),
            &ONE,
        );
        for n in 1..=5000 {
            let name = ClientName::of(Client::User(&format!("{n:<1000}")));
            assert_eq!(name.name.len(), NAME_CHARS_MAX);
            let row = ((ConnectionId(n), 0), name, &Caller::member().peer);
            let evicted = connections.add_for(row, Epoch(n as u32 / 1000), &ONE);
            evicted.into_iter().for_each(|row| clients.take(row));
            assert!(connections.0.len() == 2 && clients.named.len() <= CLIENTS_MAX);
        }
        assert!(connections.0.contains_key(&steady));
        let mut all = Account::default();
        connections
            .rows()
            .for_each(|(_, row)| all.merge(&row.account));
        clients
            .accounts()
            .for_each(|(_, account)| all.merge(account));
        assert_eq!((all.total.requests, all.total.bytes_out), (5001, 500_100));
        assert_eq!(all.recent(Epoch(5)), all.total);
        assert_eq!(all.recent(Epoch(9)).requests, 1001);
    }

    #[test]
    fn the_users_of_one_open_connection_have_a_bounded_number_of_rows() {
        let (mut connections, peer, mut left) = (Connections::default(), Caller::member().peer, 0);
        for n in 1..1000 {
            let row = ((ConnectionId(1), n), ClientName::of(Client::Member), &peer);
            left += connections.add_for(row, Epoch(0), &ONE).len();
            assert!(connections.0.len() <= CONNECTIONS_MAX);
            assert_eq!((connections.0.len() + left) as u64, n);
        }
    }

    #[test]
    fn credentials_are_identified_again_in_each_epoch() {
        let (mut connections, peer) = (Connections::default(), Caller::member().peer);
        let key = (ConnectionId(1), 7);
        let named = |user| (key, ClientName::of(Client::User(user)), &peer);
        assert!(!connections.add(key, Epoch(0), &ONE));
        connections.add_for(named("a"), Epoch(0), &ONE);
        assert!(connections.add(key, Epoch(0), &ONE));
        assert!(!connections.add(key, Epoch(1), &ONE));
        for (user, is_same) in [("b", false), ("a", true)] {
            connections.confirm(key, &named(user).1, Epoch(1));
            assert_eq!(connections.add(key, Epoch(1), &ONE), is_same);
        }
        let left = connections.add_for(named("b"), Epoch(2), &ONE);
        assert_eq!(
            (&*left[0].client.name, left[0].account.total.requests),
            ("a", 3)
        );
    }
}
