//! Whose read goes on next: pure, so that turns can be tested without threads.
//!
//! ```text
//!             clients in turn --->  X       Y       one slice of a1, one of c1, one of b1, one of c1,
//!                                   | \     |       one of a2, ...
//!   their connections in turn --->  A   B   C
//!                                   |   |   |
//!         their reads in turn --->  a1  b1  c1
//!                                   a2
//! ```
//!
//! So a read waits for no more than a slice of everybody else's for each slice of its own, whatever somebody has asked
//! for, and however often.
//!
//! # Memory
//!
//! A read holds what it has read until its reply is complete. Once all of them together hold more than
//! [`HELD_BYTES_MAX`], or less under a memory limit, those that hold more than a little pause, but for one, until that
//! one is done.

use rusd_messages::reader::{Read, ReaderId};
use rusd_messages::{Delivery, MemoryBudget};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

/// Reads of one connection that may run. A client's further reads wait at the port, and do not arrive here.
pub(crate) const READS_PER_CONNECTION_MAX: usize = 1024;
/// What replies in the making may hold together before large ones wait for each other.
pub const HELD_BYTES_MAX: u64 = MemoryBudget::AMPLE.clients.reads as u64;
/// Reads that hold less never wait for memory.
pub const SMALL_BYTES: u64 = 1 << 20;

/// A read, and what was noted of it.
#[derive(Debug)]
pub struct Turn<R> {
    /// The read.
    pub read: R,
    /// The memory that it holds.
    held_bytes: u64,
}

/// What turns need to know of a read.
pub(crate) trait InTurns {
    /// Whose turn it takes.
    fn reader(&self) -> ReaderId;
    /// The client that the reader belongs to.
    fn client(&self) -> u64 {
        0
    }
    /// Whether anybody waits for it.
    fn is_wanted(&self) -> bool;
}

impl InTurns for Delivery<Read> {
    fn reader(&self) -> ReaderId {
        self.message().reader
    }

    fn client(&self) -> u64 {
        self.message().client()
    }

    fn is_wanted(&self) -> bool {
        self.message().is_wanted()
    }
}

/// The reads that wait for a thread.
#[derive(Debug)]
pub(crate) struct Turns<R> {
    /// Those with an entry in `readers`, the next one first.
    clients: VecDeque<u64>,
    /// For each client, its connections with a read in `reads`, the next one first.
    readers: HashMap<u64, VecDeque<ReaderId>>,
    reads: HashMap<(u64, ReaderId), VecDeque<Turn<R>>>,
    /// Reads that wait for memory.
    paused: VecDeque<Turn<R>>,
    /// What all of them hold, those at work with a thread included.
    held_bytes: u64,
    held_bytes_max: u64,
    /// How many that hold more than a little are not paused.
    large_running: usize,
}

impl<R> Turns<R> {
    /// Without reads.
    pub fn new(budget: &MemoryBudget) -> Self {
        Self {
            clients: VecDeque::new(),
            readers: HashMap::new(),
            reads: HashMap::new(),
            paused: VecDeque::new(),
            held_bytes: 0,
            held_bytes_max: budget.clients.reads as u64,
            large_running: 0,
        }
    }
}

impl<R: InTurns> Turns<R> {
    /// A new read. It comes back if its connection has too many.
    pub fn add(&mut self, read: R) -> Result<(), R> {
        let waiting = self.reads.get(&(read.client(), read.reader()));
        if waiting.map_or(0, VecDeque::len) >= READS_PER_CONNECTION_MAX {
            return Err(read);
        }
        self.line_up(Turn {
            read,
            held_bytes: 0,
        });
        Ok(())
    }

    /// The read that is to go on now. Those that nobody waits for are dropped on the way.
    pub fn take(&mut self) -> Option<Turn<R>> {
        while let Some(turn) = self.next_in_line() {
            if turn.read.is_wanted() {
                return Some(turn);
            }
            self.ended(turn);
        }
        None
    }

    /// Takes the first read of the first connection of the first client, and moves those two to the back.
    fn next_in_line(&mut self) -> Option<Turn<R>> {
        let client = self.clients.pop_front()?;
        let readers = self.readers.get_mut(&client)?;
        let reader = readers.pop_front()?;
        let Entry::Occupied(mut reads) = self.reads.entry((client, reader)) else {
            return None;
        };
        let next = reads.get_mut().pop_front();
        if reads.get().is_empty() {
            reads.remove();
        } else {
            readers.push_back(reader);
        }
        if readers.is_empty() {
            self.readers.remove(&client);
        } else {
            self.clients.push_back(client);
        }
        next
    }

    /// A read has had its turn, holds so much now, and is to go on.
    pub fn again(&mut self, mut turn: Turn<R>, held_bytes: u64) {
        self.release(&turn);
        turn.held_bytes = held_bytes;
        self.held_bytes += held_bytes;
        if held_bytes > SMALL_BYTES {
            if self.held_bytes > self.held_bytes_max && self.large_running > 0 {
                self.forget_unwanted();
                return self.paused.push_back(turn);
            }
            self.large_running += 1;
        }
        self.line_up(turn);
    }

    /// A read is done, or given up. What it held may let another one go on.
    pub fn ended(&mut self, turn: Turn<R>) {
        self.release(&turn);
        drop(turn);
        while self.large_running == 0 || self.held_bytes <= self.held_bytes_max {
            let Some(turn) = self.paused.pop_front() else {
                return;
            };
            if turn.read.is_wanted() {
                self.large_running += 1;
                self.line_up(turn);
            } else {
                self.held_bytes -= turn.held_bytes;
            }
        }
    }

    /// Drops the paused reads that nobody waits for.
    fn forget_unwanted(&mut self) {
        let held_bytes = &mut self.held_bytes;
        self.paused.retain(|turn| {
            let wanted = turn.read.is_wanted();
            *held_bytes -= if wanted { 0 } else { turn.held_bytes };
            wanted
        });
    }

    /// Forgets what a read that is not paused held.
    fn release(&mut self, turn: &Turn<R>) {
        self.held_bytes -= turn.held_bytes;
        self.large_running -= usize::from(turn.held_bytes > SMALL_BYTES);
    }

    fn line_up(&mut self, turn: Turn<R>) {
        let (client, reader) = (turn.read.client(), turn.read.reader());
        let reads = self.reads.entry((client, reader)).or_default();
        if reads.is_empty() {
            let readers = self.readers.entry(client).or_default();
            if readers.is_empty() {
                self.clients.push_back(client);
            }
            readers.push_back(reader);
        }
        reads.push_back(turn);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::rc::Rc;

    /// A read by the number of its connection and its name. The tens of that number are its client.
    #[derive(Debug, Clone)]
    struct Asked(u64, &'static str, Rc<Cell<bool>>);

    impl InTurns for Asked {
        fn reader(&self) -> ReaderId {
            ReaderId(self.0)
        }

        fn client(&self) -> u64 {
            self.0 / 10
        }

        fn is_wanted(&self) -> bool {
            self.2.get()
        }
    }

    fn asked(reader: u64, name: &'static str) -> Asked {
        Asked(reader, name, Rc::new(Cell::new(true)))
    }

    fn of(reads: &[&Asked]) -> Turns<Asked> {
        let mut turns = Turns::new(&MemoryBudget::AMPLE);
        for read in reads {
            turns.add((*read).clone()).unwrap();
        }
        turns
    }

    /// Gives so many slices, after each of which a read holds `held_bytes`.
    fn slices(turns: &mut Turns<Asked>, count: usize, held_bytes: u64) -> Vec<&'static str> {
        let mut given = Vec::new();
        for _ in 0..count {
            let Some(turn) = turns.take() else { break };
            given.push(turn.read.1);
            turns.again(turn, held_bytes);
        }
        given
    }

    #[test]
    fn connections_take_turns_and_so_do_the_reads_of_each() {
        let reads = [
            asked(1, "a1"),
            asked(1, "a2"),
            asked(1, "a3"),
            asked(2, "b"),
        ];
        let mut turns = of(&reads.each_ref());
        let given = slices(&mut turns, 8, 0);
        assert_eq!(given, ["a1", "b", "a2", "b", "a3", "b", "a1", "b"]);
    }

    #[test]
    fn many_connections_give_a_client_no_more_turns() {
        let reads = [asked(1, "a"), asked(2, "b"), asked(3, "c"), asked(11, "y")];
        let mut turns = of(&reads.each_ref());
        assert_eq!(
            slices(&mut turns, 7, 0),
            ["a", "y", "b", "y", "c", "y", "a"]
        );
    }

    #[test]
    fn what_nobody_waits_for_is_neither_begun_nor_continued() {
        let (gone, there) = (asked(1, "gone"), asked(1, "there"));
        let mut turns = of(&[&gone, &there]);
        assert_eq!(slices(&mut turns, 2, 5), ["gone", "there"]);
        gone.2.set(false);
        assert_eq!(slices(&mut turns, 3, 5), ["there", "there", "there"]);
        assert_eq!(turns.held_bytes, 5);
        there.2.set(false);
        assert!(turns.take().is_none());
        assert_eq!((turns.held_bytes, turns.reads.len()), (0, 0));
    }

    #[test]
    fn beyond_the_bound_of_memory_one_large_read_goes_on_and_small_ones_do() {
        let reads = [asked(1, "a"), asked(2, "b"), asked(3, "c")];
        let mut turns = of(&reads.each_ref());
        assert_eq!(slices(&mut turns, 3, HELD_BYTES_MAX / 2), ["a", "b", "c"]);
        // The third was too much.
        turns.add(asked(4, "small")).unwrap();
        let given = slices(&mut turns, 2, HELD_BYTES_MAX / 2);
        assert_eq!(given, ["a", "b"]);
        assert!(turns.held_bytes <= 2 * HELD_BYTES_MAX);
        let turn = turns.take().unwrap();
        assert_eq!(turn.read.1, "small");
        turns.again(turn, SMALL_BYTES);
        // When one is done the paused one has its turn again.
        while let Some(turn) = turns.take() {
            turns.ended(turn);
        }
        assert_eq!((turns.held_bytes, turns.large_running), (0, 0));
        assert!(turns.paused.is_empty());
    }

    #[test]
    fn a_connection_has_so_many_reads_and_others_have_theirs() {
        let mut turns = Turns::new(&MemoryBudget::AMPLE);
        for _ in 0..READS_PER_CONNECTION_MAX {
            turns.add(asked(1, "many")).unwrap();
        }
        assert!(turns.add(asked(1, "too many")).is_err());
        assert!(turns.add(asked(2, "one")).is_ok());
    }
}
