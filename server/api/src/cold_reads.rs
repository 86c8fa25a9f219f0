//! Small reads while the data is not cached.
//!
//! A small read runs on its request's task, which the other calls of its connection may share. That is the fastest way
//! for a cache hit, but it would make the misses of a connection wait for each other.
//!
//! * `store` gives a read up at a miss, and has the disk fetch the pages. The read is repeated after other calls have
//!   had their turn. Under load the pages have arrived by then, and no thread is woken. After a few attempts the read
//!   waits on tokio's blocking pool.
//! * redb cannot give up. So after a miss, small reads run on that pool, concurrently. They return to their tasks after
//!   a run of hits.
//!
//! A read never queues for the pool, because it may be a hit: while all turns are taken, it runs on its task.

use super::context::reply_or_fatal;
use rusd_proto::EtcdError;
use rusd_state::KvError;
use rusd_storage::Views;
use rusd_storage::engine::{missed_recently, without_waiting};
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The hits in a row that end the detour. Together their detours cost about as much as one read of a fast disk.
const HITS_TO_RETURN: u32 = 16;
/// How often a read that was given up is repeated on its task. An attempt costs a fraction of a change of thread.
const RETRIES: u32 = 8;
/// Reads on the pool at one time.
const READS_MAX: usize = 64;

/// For the whole process, like the disk that it describes.
static READS: ColdReads = ColdReads::new();

/// Runs a read that is small enough to be answered at once.
pub(super) async fn read<R: Clone + Send + Sync + 'static, T: Send + 'static>(
    views: &Views,
    request: &R,
    read: fn(&Views, &R) -> Result<T, KvError>,
) -> Result<T, EtcdError> {
    if let Some(turn) = READS.turn() {
        let (views, request) = (views.clone(), request.clone());
        let work = move || (read(&views, &request), missed_recently());
        return Box::pin(READS.on_the_pool(turn, work))
            .await?
            .map_err(reply_or_fatal);
    }
    let Some(answer) = without_waiting(|| read(views, request)) else {
        let (views, request) = (views.clone(), request.clone());
        return Box::pin(READS.repeat(move || read(&views, &request)))
            .await?
            .map_err(reply_or_fatal);
    };
    if missed_recently() {
        READS.note(true);
    }
    answer.map_err(reply_or_fatal)
}

struct ColdReads {
    /// How many more hits end the detour.
    hits_left: AtomicU32,
    turns: Semaphore,
}

impl ColdReads {
    const fn new() -> Self {
        Self {
            hits_left: AtomicU32::new(0),
            turns: Semaphore::const_new(READS_MAX),
        }
    }

    fn is_cold(&self) -> bool {
        self.hits_left.load(Ordering::Relaxed) > 0
    }

    /// A turn on the pool, if reads are cold and one is free.
    fn turn(&self) -> Option<SemaphorePermit<'_>> {
        if !self.is_cold() {
            return None;
        }
        self.turns.try_acquire().ok()
    }

    fn note(&self, missed: bool) {
        let next = |left: u32| {
            if missed {
                Some(HITS_TO_RETURN)
            } else {
                left.checked_sub(1)
            }
        };
        let _was_zero = self
            .hits_left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    /// Repeats a read that was given up. Its misses start no detour.
    async fn repeat<T: Send + 'static>(
        &'static self,
        read: impl Fn() -> T + Send + Sync + 'static,
    ) -> Result<T, EtcdError> {
        for _ in 0..RETRIES {
            tokio::task::yield_now().await;
            if let Some(answer) = without_waiting(&read) {
                return Ok(answer);
            }
        }
        let waiting = move || {
            let answer = read();
            missed_recently();
            (answer, false)
        };
        match self.turns.try_acquire() {
            Ok(turn) => self.on_the_pool(turn, waiting).await,
            Err(_) => Ok(waiting().0),
        }
    }

    /// `work` returns its answer, and whether it has waited for the disk.
    async fn on_the_pool<T: Send + 'static>(
        &'static self,
        turn: SemaphorePermit<'static>,
        work: impl FnOnce() -> (T, bool) + Send + 'static,
    ) -> Result<T, EtcdError> {
        let done = tokio::task::spawn_blocking(move || {
            // Held here, so that reads whose callers have gone still count.
            let _turn = turn;
            let (answer, missed) = work();
            self.note(missed);
            answer
        });
        done.await.map_err(|_shutdown| EtcdError::Stopped)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::sync::{Arc, Barrier};

    /// Neither read can end unless both wait at the same time.
    #[tokio::test]
    async fn the_misses_of_one_task_wait_together_and_a_run_of_hits_ends_the_detour() {
        static READS: ColdReads = ColdReads::new();
        let disk = Arc::new(Barrier::new(2));
        READS.note(true);
        let miss = |disk: Arc<Barrier>| {
            READS.on_the_pool(READS.turn().unwrap(), move || (disk.wait(), true))
        };
        tokio::try_join!(miss(disk.clone()), miss(disk)).unwrap();
        for _ in 0..HITS_TO_RETURN {
            let turn = READS.turn().unwrap();
            READS.on_the_pool(turn, || ((), false)).await.unwrap();
        }
        assert!(READS.turn().is_none());
    }

    #[test]
    fn a_read_does_not_queue_behind_the_misses_of_others() {
        let reads = ColdReads::new();
        reads.note(true);
        let mut turns: Vec<_> = (0..READS_MAX).map(|_| reads.turn().unwrap()).collect();
        assert!(reads.turn().is_none());
        turns.pop();
        assert!(reads.turn().is_some());
    }
}
