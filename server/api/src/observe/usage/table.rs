//! The open client connections. A listener enters each, and its streams record their watches and renewals. Unary
//! calls do not use this table: their users and rates are in the [accounts](super::accounts).

use super::Usage;
use super::meter::lock;
use super::renewed::Renewed;
use crate::{Caller, ConnectionId, Peer};
use rusd_net::listen::memory::Share;
use rusd_proto::etcdserverpb::LeaseKeepAliveResponse;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::Semaphore;

/// A connection keeps so many users whose rows have left the accounts.
const USERS_MAX: usize = 16;
/// So many issuers are counted by name. The others are counted together.
const ISSUERS_MAX: usize = 20;

/// See the module. The limit of client connections bounds it.
#[derive(Debug, Default)]
pub struct ConnectionTable {
    open: Mutex<HashMap<ConnectionId, Arc<Open>>>,
    entered: AtomicU64,
    leases: Arc<AtomicUsize>,
}

/// One connection.
#[derive(Debug)]
pub(super) struct Open {
    /// It counts from 1, and is never reused.
    pub number: u64,
    pub peer: Arc<Peer>,
    share: Arc<Share>,
    opened: Instant,
    /// The newest is last.
    users: Mutex<Vec<Arc<str>>>,
    watches: AtomicUsize,
    leases: Mutex<Renewed>,
    /// It has no permits, and is closed with the connection.
    gone: Semaphore,
}

/// Removes its connection from the table when it is dropped.
struct Entry(Arc<ConnectionTable>, Arc<Open>);

impl Drop for Entry {
    fn drop(&mut self) {
        let Self(table, open) = self;
        lock(&table.open).remove(&ConnectionId::of_peer(&open.peer));
        open.gone.close();
    }
}

impl ConnectionTable {
    /// Lists a connection until the result is dropped. [`Share::close`] must end the connection.
    pub fn enter(self: &Arc<Self>, peer: Arc<Peer>, share: Arc<Share>) -> impl Send + use<> {
        let open = Arc::new(Open {
            number: self.entered.fetch_add(1, Ordering::Relaxed) + 1,
            peer,
            share,
            opened: Instant::now(),
            users: Mutex::default(),
            watches: AtomicUsize::new(0),
            leases: Mutex::new(Renewed::new(self.leases.clone())),
            gone: Semaphore::new(0),
        });
        lock(&self.open).insert(ConnectionId::of_peer(&open.peer), open.clone());
        Entry(self.clone(), open)
    }

    pub(super) fn get(&self, peer: &Arc<Peer>) -> Option<Arc<Open>> {
        lock(&self.open).get(&ConnectionId::of_peer(peer)).cloned()
    }

    /// In no order.
    pub(super) fn all(&self) -> Vec<Arc<Open>> {
        lock(&self.open).values().cloned().collect()
    }

    /// The number of connections with a certificate, by its issuer.
    pub(crate) fn issuers(&self) -> BTreeMap<String, u64> {
        let (all, mut counts) = (self.all(), BTreeMap::new());
        for issuance in all.iter().filter_map(|it| it.peer.issuance.as_ref()) {
            let issuer = issuance.issuer.as_str();
            let fits = counts.len() < ISSUERS_MAX || counts.contains_key(issuer);
            let issuer = if fits { issuer } else { "further CAs" };
            *counts.entry(issuer).or_default() += 1;
        }
        let owned = |(issuer, count): (&str, u64)| (issuer.to_owned(), count);
        counts.into_iter().map(owned).collect()
    }
}

impl Open {
    pub(super) fn age_seconds(&self) -> u64 {
        self.opened.elapsed().as_secs()
    }

    /// Keeps a user whose row leaves the accounts, as that of an idle watcher does on a busy member.
    pub(super) fn remember(&self, user: &Arc<str>) {
        let mut users = lock(&self.users);
        users.retain(|it| it != user);
        if users.len() == USERS_MAX {
            users.remove(0);
        }
        users.push(user.clone());
    }

    pub(super) fn remembered(&self) -> Vec<Arc<str>> {
        lock(&self.users).clone()
    }

    pub(super) fn add_watches(&self, count: usize) {
        self.watches.fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn remove_watches(&self, count: usize) {
        self.watches.fetch_sub(count, Ordering::Relaxed);
    }

    pub(super) fn watches(&self) -> usize {
        self.watches.load(Ordering::Relaxed)
    }

    /// See [`Renewed::list`].
    pub(super) fn leases(&self) -> (Vec<i64>, bool) {
        lock(&self.leases).list(self.age_seconds())
    }

    pub(super) fn close(&self) {
        self.share.close();
    }

    /// Resolves when the connection has left the table.
    pub(super) async fn closed(&self) {
        let _closed = self.gone.acquire().await;
    }
}

impl Usage {
    /// None until the listeners have given their table. `--usage-tracking` does not affect it.
    pub(crate) fn connections(&self) -> Option<Arc<ConnectionTable>> {
        self.meter.table.get().cloned()
    }

    /// Records the responses of a new stream of renewals.
    pub(crate) fn renewals(&self, caller: &Caller) -> impl Fn(&LeaseKeepAliveResponse) + use<> {
        let open = self.meter.open(&caller.peer);
        move |response| {
            if let Some(open) = &open {
                lock(&open.leases).note(response.id, response.ttl, open.age_seconds());
            }
        }
    }
}
