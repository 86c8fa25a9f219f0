//! Group commit: threads that write at the same time share one commit.

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
struct State {
    /// The threads that are staging a write, or waiting for a lock to do so.
    staging: usize,
    /// How many writes were staged.
    staged: u64,
    /// How many of them a commit has covered.
    committed: u64,
    is_committing: bool,
}

/// Lets the last of several writers commit for all of them.
///
/// A commit waits for the threads that are staging. A thread that has staged is blocked until the commit, so a group
/// has at most one write of each thread.
#[derive(Default)]
pub struct GroupCommit {
    state: Mutex<State>,
    changed: Condvar,
}

/// Ends a step also if it panics, so that the other threads do not wait for ever. The function returns whether
/// they must wake.
struct Step<'a>(&'a GroupCommit, fn(&mut State) -> bool);

impl Drop for Step<'_> {
    fn drop(&mut self) {
        if self.1(&mut self.0.state.lock()) {
            self.0.changed.notify_all();
        }
    }
}

impl GroupCommit {
    /// Runs `stage`, and returns once a `commit` that began afterwards has succeeded, in any thread.
    ///
    /// After a failed commit, each waiting thread runs its own. So `commit` must keep failing once it has lost a write.
    pub fn write<T, E>(
        &self,
        stage: impl FnOnce() -> Result<T, E>,
        commit: impl FnOnce() -> Result<(), E>,
    ) -> Result<T, E> {
        self.state.lock().staging += 1;
        let step = Step(self, |state| {
            state.staging -= 1;
            state.staging == 0
        });
        let result = stage()?;
        let number = {
            let mut state = self.state.lock();
            state.staged += 1;
            state.staged
        };
        drop(step);
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |it| {
            it.committed < number && (it.staging > 0 || it.is_committing)
        });
        if state.committed < number {
            let covered = state.staged;
            state.is_committing = true;
            drop(state);
            let _step = Step(self, |state| std::mem::take(&mut state.is_committing));
            commit()?;
            self.state.lock().committed = covered;
        }
        Ok(result)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    const THREADS: usize = 8;

    /// The results of threads that all stage at the same time, and the number of commits.
    fn together(
        stage: impl Fn(usize) -> Result<(), ()> + Sync,
        commit: Result<(), ()>,
    ) -> (Vec<Result<(), ()>>, usize) {
        let (group, barrier) = (GroupCommit::default(), Barrier::new(THREADS));
        let commits = AtomicUsize::new(0);
        let write = &|n| {
            let stage = || {
                barrier.wait();
                stage(n)
            };
            group.write(stage, || {
                commits.fetch_add(1, SeqCst);
                commit
            })
        };
        let results = std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..THREADS).map(|n| scope.spawn(move || write(n))));
            Vec::from_iter(threads.into_iter().map(|it| it.join().unwrap()))
        });
        (results, commits.into_inner())
    }

    #[test]
    fn concurrent_writes_share_one_commit_also_beside_a_refused_one() {
        let (results, commits) = together(|n| if n == 0 { Err(()) } else { Ok(()) }, Ok(()));
        assert_eq!((results[0], commits), (Err(()), 1));
        assert_eq!(results[1..], [Ok(()); THREADS - 1]);
    }

    #[test]
    fn a_failed_commit_acknowledges_no_write() {
        assert_eq!(together(|_| Ok(()), Err(())).0, [Err(()); THREADS]);
    }

    #[test]
    fn a_write_returns_only_after_a_commit_that_began_later() {
        let (group, staged, durable) = (
            GroupCommit::default(),
            AtomicUsize::new(0),
            AtomicUsize::new(0),
        );
        let commit = || {
            let covered = staged.load(SeqCst);
            std::thread::yield_now();
            durable.store(covered, SeqCst);
            Ok::<(), ()>(())
        };
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let earlier = group.write(|| Ok(staged.fetch_add(1, SeqCst)), commit);
                        assert!(durable.load(SeqCst) > earlier.unwrap());
                    }
                });
            }
        });
    }
}
