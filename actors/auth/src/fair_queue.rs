//! A bounded queue in which hosts take turns, and the connections of a host among themselves. Whoever floods it waits
//! behind itself, and is the one who loses a place when there is none left.

use std::collections::VecDeque;

/// Parties with what each has waiting, the next one first. None has nothing.
type Round<K, T> = VecDeque<(K, VecDeque<T>)>;

/// See the module. It is searched from end to end, which is nothing beside the work that an item stands for.
pub(crate) struct FairQueue<H, T> {
    hosts: Round<H, (u64, VecDeque<T>)>,
    room: usize,
}

impl<H: PartialEq, T> FairQueue<H, T> {
    pub(crate) fn new(room: usize) -> Self {
        Self {
            hosts: Round::new(),
            room,
        }
    }

    /// Adds an item. If that is one too many, returns the newest of whoever has most.
    pub(crate) fn push(&mut self, host: H, connection: u64, item: T) -> Option<T> {
        join(join(&mut self.hosts, host), connection).push_back(item);
        if self.room > 0 {
            self.room -= 1;
            return None;
        }
        let waiting =
            |host: &Round<u64, T>| host.iter().map(|(_, items)| items.len()).sum::<usize>();
        let (_, host) = self
            .hosts
            .iter_mut()
            .max_by_key(|(_, host)| waiting(host))?;
        let (_, items) = host.iter_mut().max_by_key(|(_, items)| items.len())?;
        let displaced = items.pop_back();
        host.retain(|(_, items)| !items.is_empty());
        self.hosts.retain(|(_, host)| !host.is_empty());
        displaced
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let item = take_turn(&mut self.hosts, |host| take_turn(host, VecDeque::pop_front))?;
        self.room += 1;
        Some(item)
    }
}

fn join<K: PartialEq, T>(round: &mut Round<K, T>, party: K) -> &mut VecDeque<T> {
    let place = round.iter().position(|(known, _)| *known == party);
    let place = place.unwrap_or_else(|| {
        round.push_back((party, VecDeque::new()));
        round.len() - 1
    });
    &mut round[place].1
}

fn take_turn<K, T, R>(
    round: &mut Round<K, T>,
    take: impl FnOnce(&mut VecDeque<T>) -> Option<R>,
) -> Option<R> {
    let (party, mut waiting) = round.pop_front()?;
    let taken = take(&mut waiting);
    if !waiting.is_empty() {
        round.push_back((party, waiting));
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_waits_behind_itself_and_loses_its_own_places() {
        let mut queue = FairQueue::new(5);
        let displaced: Vec<_> = (0..7).filter_map(|n| queue.push("evil", 1, n)).collect();
        assert_eq!(displaced, [5, 6]);
        assert_eq!(queue.push("evil", 2, 20), Some(4));
        assert_eq!(queue.push("good", 3, 30), Some(3));
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [0, 30, 20, 1, 2]);
        assert_eq!((queue.room, queue.hosts.len()), (5, 0));
    }

    #[test]
    fn many_connections_give_a_host_no_more_turns() {
        let mut queue = FairQueue::new(100);
        for connection in 0..1000 {
            queue.push("evil", connection, false);
        }
        assert_eq!(queue.push("good", 0, true), Some(false));
        assert_eq!([queue.pop(), queue.pop()], [Some(false), Some(true)]);
    }
}
