//! Connections on which nobody has said yet who he is. Whoever reaches a port can make them by the thousand; others get
//! in all the same, as the oldest ones make room for new ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// All of them.
#[derive(Debug)]
pub struct Guests {
    waiting: Mutex<Waiting>,
    max: usize,
}

#[derive(Debug, Default)]
struct Waiting {
    newest: u64,
    /// By their age, each with what asks it to leave.
    guests: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One of them, for as long as its connection stands.
#[derive(Debug)]
pub struct Guest {
    number: u64,
    guests: Arc<Guests>,
    is_to_leave: Mutex<Option<oneshot::Receiver<()>>>,
}

impl Guests {
    /// Room for so many at a time.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            max,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new connection. The oldest one goes if there are too many.
    pub fn enter(self: &Arc<Self>) -> Guest {
        let (leave, is_to_leave) = oneshot::channel();
        let mut waiting = self.lock();
        waiting.newest += 1;
        let number = waiting.newest;
        waiting.guests.insert(number, leave);
        if waiting.guests.len() > self.max
            && let Some((_, oldest)) = waiting.guests.pop_first()
        {
            // It may have gone by itself.
            let _gone = oldest.send(());
        }
        Guest {
            number,
            guests: self.clone(),
            is_to_leave: Mutex::new(Some(is_to_leave)),
        }
    }
}

impl Guest {
    /// It is known now, and need not make room.
    pub fn stays(&self) {
        self.guests.lock().guests.remove(&self.number);
    }

    /// Resolves when it has to make room.
    pub fn leaves(&self) -> impl Future<Output = ()> + Send + use<> {
        let is_to_leave = self.is_to_leave.lock();
        let is_to_leave = is_to_leave.unwrap_or_else(PoisonError::into_inner).take();
        async move {
            let asked = match is_to_leave {
                Some(is_to_leave) => is_to_leave.await.is_ok(),
                None => false,
            };
            if !asked {
                std::future::pending().await
            }
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.stays();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const GUESTS_MAX: usize = 32;

    #[test]
    fn the_oldest_stranger_makes_room_and_members_stay() {
        let guests = Guests::new(GUESTS_MAX);
        let member = guests.enter();
        member.stays();
        let first = guests.enter();
        let mut others: Vec<Guest> = (1..GUESTS_MAX).map(|_| guests.enter()).collect();
        let mut leaves = Box::pin(first.leaves());
        assert!((&mut leaves).now_or_never().is_none());
        others.push(guests.enter());
        assert!(leaves.now_or_never().is_some());
        drop(others.split_off(1));
        others.push(guests.enter());
        assert!(others[0].leaves().now_or_never().is_none());
        assert!(member.leaves().now_or_never().is_none());
    }
}
