//! The places of a port for callers that can wait.
//!
//! One connection may hold a quarter of them. A freed place goes to the next client that waits, then to that client's
//! next connection, then to that connection's oldest caller. A caller that gives up leaves nothing behind, so the limit
//! on open calls bounds the queue.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// A connection may hold this fraction of the places.
const SHARE_DIVISOR: usize = 4;

#[derive(Debug)]
pub(super) struct Places {
    share: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Zero while anybody is in `clients`.
    free: usize,
    /// For each connection that has callers: their number, and its share.
    shares: HashMap<u64, (usize, Arc<Semaphore>)>,
    clients: BTreeMap<u64, Client>,
    last_client: u64,
    last_ticket: u64,
}

/// A client that waits.
#[derive(Debug, Default)]
struct Client {
    /// By connection and ticket. Dropping the sender tells the caller that it has a place.
    callers: BTreeMap<(u64, u64), oneshot::Sender<()>>,
    last_connection: u64,
}

/// A place, or the claim to one. Dropping it gives up either.
#[derive(Debug)]
pub(super) struct Place {
    places: Arc<Places>,
    client: u64,
    connection: u64,
    share: Option<OwnedSemaphorePermit>,
    /// None while it waits for its connection's share.
    ticket: Option<u64>,
}

impl Places {
    pub(super) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self {
            share: count.div_ceil(SHARE_DIVISOR).min(Semaphore::MAX_PERMITS),
            state: Mutex::new(State {
                free: count,
                ..State::default()
            }),
        })
    }

    /// Waits for a place. A caller that is not polled blocks only the place that it was given.
    pub(super) async fn take(self: Arc<Self>, client: u64, connection: u64) -> Place {
        let share = self.state().join(connection, self.share);
        let mut place = Place {
            places: self,
            client,
            connection,
            share: None,
            ticket: None,
        };
        place.share = share.acquire_owned().await.ok();
        let (ticket, waiting) = place.places.state().line_up(client, connection);
        place.ticket = Some(ticket);
        if let Some(waiting) = waiting {
            let _granted = waiting.await;
        }
        place
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn join(&mut self, connection: u64, share: usize) -> Arc<Semaphore> {
        let entry = self.shares.entry(connection);
        let (callers, share) = entry.or_insert_with(|| (0, Arc::new(Semaphore::new(share))));
        *callers += 1;
        share.clone()
    }

    fn leave(&mut self, connection: u64) {
        match self.shares.get_mut(&connection) {
            Some((callers @ 2.., _)) => *callers -= 1,
            _ => drop(self.shares.remove(&connection)),
        }
    }

    /// Returns a ticket, and what to wait for if no place is free.
    fn line_up(&mut self, client: u64, connection: u64) -> (u64, Option<oneshot::Receiver<()>>) {
        self.last_ticket += 1;
        if self.free > 0 {
            self.free -= 1;
            return (self.last_ticket, None);
        }
        let (grant, granted) = oneshot::channel();
        let callers = &mut self.clients.entry(client).or_default().callers;
        callers.insert((connection, self.last_ticket), grant);
        (self.last_ticket, Some(granted))
    }

    fn remove(&mut self, client: u64, caller: (u64, u64)) -> Option<oneshot::Sender<()>> {
        let callers = &mut self.clients.get_mut(&client)?.callers;
        let grant = callers.remove(&caller);
        if callers.is_empty() {
            self.clients.remove(&client);
        }
        grant
    }

    fn remove_next(&mut self) -> Option<oneshot::Sender<()>> {
        self.last_client = key_after(&self.clients, self.last_client)?;
        let client = self.clients.get_mut(&self.last_client)?;
        let caller = key_after(&client.callers, (client.last_connection, u64::MAX))?;
        client.last_connection = caller.0;
        self.remove(self.last_client, caller)
    }
}

/// The next key in cyclic order.
fn key_after<K: Ord + Copy, V>(map: &BTreeMap<K, V>, last: K) -> Option<K> {
    let next = map.range((Excluded(last), Unbounded)).next();
    next.or(map.first_key_value()).map(|(key, _)| *key)
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.places.state();
        state.leave(self.connection);
        let Some(ticket) = self.ticket else { return };
        let own = state.remove(self.client, (self.connection, ticket));
        let grant = own.or_else(|| state.remove_next());
        state.free += usize::from(grant.is_none());
        // The next caller is woken outside the lock.
        drop(state);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    type Taking = Pin<Box<dyn Future<Output = Place>>>;

    /// The tens of a connection's number are its client.
    fn callers(places: &Arc<Places>, connections: &[u64]) -> Vec<Taking> {
        let take = |it: &u64| Box::pin(places.clone().take(it / 10, *it)) as Taking;
        connections.iter().map(take).collect()
    }

    fn served(callers: &mut Vec<Taking>) -> Vec<Place> {
        let (mut served, mut task) = (Vec::new(), Context::from_waker(Waker::noop()));
        callers.retain_mut(|caller| {
            let polled: Poll<()> = caller.as_mut().poll(&mut task).map(|it| served.push(it));
            polled.is_pending()
        });
        served
    }

    #[test]
    fn clients_take_turns_and_so_do_the_connections_of_each() {
        let places = Places::new(8);
        let mut held = served(&mut callers(&places, &[1, 2, 3, 4, 5, 6, 7, 8]));
        let mut waiting = callers(&places, &[11, 11, 12, 12, 21, 21, 31]);
        assert!(served(&mut waiting).is_empty());
        for expected in [11, 21, 31, 12, 21, 11, 12] {
            held.pop();
            held.extend(served(&mut waiting));
            assert_eq!((held.len(), held[7].connection), (8, expected));
        }
    }

    #[test]
    fn a_connection_holds_a_quarter_and_others_pass_its_queue() {
        let places = Places::new(8);
        let mut waiting = callers(&places, &[1, 1, 1, 1, 1, 2]);
        for expected in [&[1, 1, 2][..], &[1, 1], &[1]] {
            let held = served(&mut waiting);
            assert!(held.iter().map(|it| &it.connection).eq(expected));
        }
    }

    #[test]
    fn a_caller_that_gives_up_at_any_stage_leaves_nothing() {
        let places = Places::new(1);
        let mut waiting = callers(&places, &[1, 1, 2, 3, 4]);
        let held = served(&mut waiting);
        // One waits for its share, and one for a place.
        waiting.drain(..2);
        assert!(served(&mut waiting).is_empty());
        drop(held);
        // This one was given the place, and has not seen it.
        waiting.drain(..1);
        assert_eq!(served(&mut waiting).pop().unwrap().connection, 4);
        let state = places.state();
        assert_eq!(
            (state.free, state.shares.len(), state.clients.len()),
            (1, 0, 0)
        );
    }
}
