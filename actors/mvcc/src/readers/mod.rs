//! Readers: threads that answer what would occupy a gRPC thread for too long.
//!
//! ```text
//!   Read (a large range, a hash, ...) --> turns --> reader-0, reader-1, ...
//!   History (of the watch hub) -------------------> history
//!   a compaction to be hashed --------------------> compaction-hash
//! ```
//!
//! The readers take reads in turns, a slice of each at a time ([`turns`](crate::turns)). History has a
//! thread of its own, as large reads must not hold up watchers. All but history have a lower
//! priority than other threads.
#![allow(clippy::disallowed_methods)]

pub(crate) mod compaction_hash;
mod history;
#[allow(unsafe_code)] // Setting the priority of a thread is a call of the C library.
pub(crate) mod priority;

pub use history::{history, spawn_history, spawn_history_for};
pub use priority::lower_priority;

use crate::turns::Turns;
use rusd_messages::reader::Read;
use rusd_messages::{Delivery, MemoryBudget, Overload, Port};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Large reads that may wait or be under way; a handler that finds no room answers `too many requests`.
const READS_MAX: usize = 4096;
/// What a slice may cost, in nominal nanoseconds: short enough for others to wait for, and long enough for the change
/// between reads to cost nothing beside it.
const SLICE_NS: u64 = 1_000_000;

/// Starts so many readers. An error if the operating system gives no thread.
pub fn spawn_readers(threads: usize) -> io::Result<Port<Read>> {
    let (port, queue) = Port::<Read>::to_thread("reader", READS_MAX);
    let turns = Arc::new(Mutex::new(Turns::budgeted(MemoryBudget::of_process())));
    for n in 0..threads {
        let (queue, turns) = (queue.clone(), turns.clone());
        std::thread::Builder::new()
            .name(format!("reader-{n}"))
            .spawn(move || {
                priority::lower_priority();
                serve(&queue, &turns);
            })?;
    }
    Ok(port)
}

/// Until every port is gone, and nothing is left to do.
fn serve(queue: &flume::Receiver<Delivery<Read>>, turns: &Mutex<Turns<Delivery<Read>>>) {
    loop {
        let next = {
            let mut turns = locked(turns);
            queue.try_iter().for_each(|read| add(&mut turns, read));
            turns.take()
        };
        let Some(mut turn) = next else {
            // A new read wakes one of the threads that wait here, so that none waits while there are reads for it.
            let Ok(read) = queue.recv() else {
                return;
            };
            add(&mut locked(turns), read);
            continue;
        };
        match turn.read.message_mut().go_on(SLICE_NS) {
            Some(held_bytes) => locked(turns).again(turn, held_bytes),
            None => locked(turns).ended(turn),
        }
    }
}

/// A thread that panics ends the process, so that nobody finds a poisoned lock.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn add(turns: &mut Turns<Delivery<Read>>, read: Delivery<Read>) {
    if let Err(refused) = turns.add(read) {
        refused.open().refuse(Overload::Reads.refuse());
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_messages::reader::{History, ReaderId, Slice};
    use rusd_messages::{LeaseId, Reply};
    use rusd_storage::engine::{Engine, Memory};
    use rusd_storage::{LogPosition, MvccOptions, MvccStore, Views};
    use std::sync::Arc;

    /// A store of one key, which is read from its engine; and a stop has closed that.
    fn closed() -> Views {
        let engine = Arc::new(Memory::new());
        let open = || MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        let mut store = open();
        let mut txn = store.begin();
        txn.put(b"k", b"v", LeaseId::NONE);
        txn.end();
        store.seal(LogPosition { index: 1, term: 1 });
        engine.write(&store.take_sealed().unwrap().batch).unwrap();
        let mut store = open();
        store.publish();
        engine.close().unwrap();
        store.views()
    }

    #[test]
    fn a_read_that_a_stop_overtakes_is_no_failure_of_the_disk() {
        let views = closed();
        let page = History {
            token: 0,
            from_revision: 2,
            through_revision: 2,
            max_bytes: 1,
            with_previous: false,
            reply: Port::probe(1).0,
        };
        assert!(history::history(&views, &page).is_none());
    }

    #[test]
    fn a_short_read_does_not_wait_for_the_long_ones_of_another_connection() {
        let port = spawn_readers(1).unwrap();
        let ask = |reader, slices: usize| {
            let (reply, pending) = Reply::channel();
            let mut left = slices;
            let read = Read::new(ReaderId(reader), reply, move |_| {
                left -= 1;
                match left {
                    0 => Slice::Done(Ok(())),
                    _ => Slice::More { held_bytes: 0 },
                }
            });
            port.tell(read).unwrap();
            pending
        };
        let mut long: Vec<_> = (0..100).map(|_| ask(1, 10_000_000)).collect();
        assert_eq!(ask(2, 3).wait(), Ok(Ok(())));
        assert!(long.iter_mut().all(|pending| pending.now().is_none()));
    }
}
