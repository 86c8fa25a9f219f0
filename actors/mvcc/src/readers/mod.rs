//! Readers: threads that answer what would occupy a gRPC thread for too long.
//!
//! ```text
//!   Read (a large range, a hash, ...) --> turns --> reader-0, reader-1, ...
//!   History (of the watch hub) -------------------> history, history-1, ...
//!   a compaction to be hashed --------------------> compaction-hash
//! ```
//!
//! The readers take reads in turns, a slice of each at a time ([`turns`](crate::turns)). History has
//! threads of its own, as large reads must not hold up watchers. All but history have a lower
//! priority than other threads.
#![allow(clippy::disallowed_methods)]

pub(crate) mod compaction_hash;
mod history;
mod history_parts;
#[allow(unsafe_code)] // Setting the priority of a thread is a call of the C library.
pub(crate) mod priority;

pub use history::{history, spawn_history};
pub use priority::lower_priority;

use crate::turns::{READS_PER_CONNECTION_MAX, Turn, Turns};
use rusd_messages::reader::Read;
use rusd_messages::{Delivery, MemoryBudget, Overload, Port};
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Clients' large reads that may run. More wait in [`Port::send_for`], which gives a connection a quarter of these.
const READS_MAX: usize = 4 * READS_PER_CONNECTION_MAX;
/// What a slice may cost, in nominal nanoseconds: short enough for others to wait for, and long enough for the change
/// between reads to cost nothing beside it.
const SLICE_NS: u64 = 1_000_000;
/// A reader that was started on demand exits after so long without work, which frees its heap.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the smallest number of readers in `threads`. While all are busy, it starts more, up to the largest. An
/// error if the operating system gives no thread.
pub fn spawn_readers(
    threads: RangeInclusive<usize>,
    budget: &MemoryBudget,
) -> io::Result<Port<Read>> {
    Pool::start(threads, IDLE_TIMEOUT, budget).map(|(port, _)| port)
}

struct Pool {
    queue: flume::Receiver<Delivery<Read>>,
    state: Mutex<State>,
    threads: RangeInclusive<usize>,
    idle_timeout: Duration,
}

struct State {
    turns: Turns<Delivery<Read>>,
    threads: usize,
    /// Threads that have a turn.
    busy: usize,
}

impl Pool {
    fn start(
        threads: RangeInclusive<usize>,
        idle_timeout: Duration,
        budget: &MemoryBudget,
    ) -> io::Result<(Port<Read>, Arc<Self>)> {
        let (port, queue) = Port::<Read>::to_thread("reader", READS_MAX);
        let state = Mutex::new(State {
            turns: Turns::new(budget),
            threads: *threads.start(),
            busy: 0,
        });
        let pool = Arc::new(Self {
            queue,
            state,
            threads,
            idle_timeout,
        });
        (0..*pool.threads.start()).try_for_each(|number| pool.spawn(number))?;
        Ok((port, pool))
    }

    /// Starts a thread that is counted already.
    fn spawn(self: &Arc<Self>, number: usize) -> io::Result<()> {
        let pool = self.clone();
        let serve = move || {
            priority::lower_priority();
            pool.serve(number < *pool.threads.start());
            locked(&pool.state).threads -= 1;
        };
        let thread = std::thread::Builder::new().name(format!("reader-{number}"));
        thread.spawn(serve).map(drop)
    }

    /// The last idle thread that takes a turn starts another one, so that the next read does not wait.
    fn take_turn(self: &Arc<Self>) -> Option<Turn<Delivery<Read>>> {
        let mut state = locked(&self.state);
        self.queue
            .try_iter()
            .for_each(|read| add(&mut state.turns, read));
        let turn = state.turns.take()?;
        state.busy += 1;
        let number = state.threads;
        if state.busy == number && number < *self.threads.end() {
            state.threads += 1;
            drop(state);
            if let Err(error) = self.spawn(number) {
                tracing::debug!(%error, "failed to start another reader thread");
                locked(&self.state).threads -= 1;
            }
        }
        Some(turn)
    }

    /// Until every port is gone and nothing is left to do, or until the idle timeout.
    fn serve(self: &Arc<Self>, is_permanent: bool) {
        loop {
            while let Some(mut turn) = self.take_turn() {
                let held_bytes = turn.read.message_mut().go_on(SLICE_NS);
                let mut state = locked(&self.state);
                state.busy -= 1;
                match held_bytes {
                    Some(held_bytes) => state.turns.again(turn, held_bytes),
                    None => state.turns.ended(turn),
                }
            }
            // A new read wakes one of the threads that wait here, so that none waits while there are reads for it.
            let read = match is_permanent {
                true => self.queue.recv().ok(),
                false => self.queue.recv_timeout(self.idle_timeout).ok(),
            };
            let Some(read) = read else { return };
            add(&mut locked(&self.state).turns, read);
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
    fn readers_start_while_all_are_busy_and_exit_when_idle() {
        let (port, pool) =
            Pool::start(1..=5, Duration::from_millis(1), &MemoryBudget::AMPLE).unwrap();
        let threads = || locked(&pool.state).threads;
        assert_eq!(threads(), 1);
        let ((begin, begun), (release, released)) = (flume::unbounded(), flume::unbounded::<()>());
        // The pool sees all reads at once.
        let state = locked(&pool.state);
        let reads = [(); 8].map(|()| {
            let ((reply, pending), begin, released) =
                (Reply::channel(), begin.clone(), released.clone());
            let slice = move |_| {
                begin.send(()).unwrap();
                Slice::Done(Ok(released.recv().is_err()))
            };
            port.tell(Read::new(ReaderId(1), reply, slice)).unwrap();
            pending
        });
        drop(state);
        assert_eq!((begun.iter().take(5).count(), threads()), (5, 5));
        drop(release);
        assert!(reads.into_iter().all(|it| it.wait() == Ok(Ok(true))));
        while threads() > 1 {
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_short_read_does_not_wait_for_the_long_ones_of_another_connection() {
        let port = spawn_readers(1..=1, &MemoryBudget::AMPLE).unwrap();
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
