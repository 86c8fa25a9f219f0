//! Creates an object once on a store that ignores conditional writes, and has consistent listings.
//!
//! The writers agree on the bytes first, in rounds of an adopt-commit protocol. No step relies on a timeout, and any
//! writer can finish the work of one that has crashed.
//!
//! ```text
//!   .rusd/ballot/NAME/value-ID           the bytes that a writer proposes
//!                     ROUND-vote-ID      a writer prefers that value
//!                     ROUND-sole-ID      it then listed no other vote
//! ```
//!
//! Of two different votes, one writer sees both. So a round has at most one sole value. That is decided if a second
//! listing still has no other vote. Any other vote is then later than the sole mark, so its writer adopts the value.

use super::PRIVATE;
use crate::{ArchiveError, Kind, Result};
use bytes::Bytes;

const ROUNDS_MAX: u32 = 64;

/// What the protocol needs of a store.
pub(super) trait Registers {
    fn set(&self, name: &str, bytes: Bytes) -> Result<()>;
    fn get(&self, name: &str) -> Result<Option<Bytes>>;
    /// The last parts of the names in a folder.
    fn names(&self, folder: &str) -> Result<Vec<String>>;
    fn remove(&self, names: &[String]) -> Result<()>;
}

/// Fails with [`Kind::Exists`] if the object has other bytes. `id` is unique to this call.
pub(super) fn create(store: &impl Registers, name: &str, bytes: &Bytes, id: u64) -> Result<()> {
    let exists = || ArchiveError::new(Kind::Exists, format!("cannot write {name}: it exists"));
    if store.get(name)?.is_some() {
        return Err(exists());
    }
    let (folder, id) = (format!("{PRIVATE}/ballot/{name}"), format!("{id:016x}"));
    store.set(&format!("{folder}/value-{id}"), bytes.clone())?;
    let winner = decide(store, &folder, id)?;
    let decided = store.get(&format!("{folder}/value-{winner}"))?;
    // Ballots are deleted only when the object exists. If it is still absent, the decision has seen all of them.
    let stored = match (store.get(name)?, decided) {
        (Some(stored), _) => stored,
        (None, Some(decided)) => store.set(name, decided.clone()).map(|()| decided)?,
        (None, None) => return Err(undecided(&folder)),
    };
    if let Ok(names) = store.names(&folder) {
        let names: Vec<_> = names.iter().map(|it| format!("{folder}/{it}")).collect();
        let _kept = store.remove(&names);
    }
    (stored == bytes).then_some(()).ok_or_else(exists)
}

fn decide(store: &impl Registers, folder: &str, mut preferred: String) -> Result<String> {
    for round in 0..ROUNDS_MAX {
        let mark = |kind| {
            store.set(
                &format!("{folder}/{round}-{kind}-{preferred}"),
                Bytes::new(),
            )
        };
        let marked = |names: &[String], kind| -> Vec<String> {
            let prefix = format!("{round}-{kind}-");
            names
                .iter()
                .filter_map(|it| it.strip_prefix(&prefix))
                .map(str::to_owned)
                .collect()
        };
        mark("vote")?;
        let is_sole = marked(&store.names(folder)?, "vote") == [preferred.as_str()];
        if is_sole {
            mark("sole")?;
        }
        let names = store.names(folder)?;
        let votes = marked(&names, "vote");
        if is_sole && votes == [preferred.as_str()] {
            return Ok(preferred);
        }
        preferred = marked(&names, "sole")
            .pop()
            .or(votes.into_iter().min())
            .unwrap_or(preferred);
    }
    Err(undecided(folder))
}

fn undecided(folder: &str) -> ArchiveError {
    let text = format!(
        "the ballots in {folder} give no result: if this lasts, stop all writers and delete them"
    );
    ArchiveError::new(Kind::Unavailable, text)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::collections::BTreeMap;
    use std::sync::Mutex;

    type Contents = Mutex<BTreeMap<String, Bytes>>;

    /// Each request waits for the scheduler, which may fail it.
    struct Writer<'a>(&'a Contents, flume::Sender<()>, flume::Receiver<bool>);

    impl Writer<'_> {
        fn step<T>(&self, request: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T) -> Result<T> {
            self.1.send(()).unwrap();
            match self.2.recv().unwrap() {
                true => Ok(request(&mut self.0.lock().unwrap())),
                false => Err(ArchiveError::local("crashed")),
            }
        }
    }

    impl Registers for Writer<'_> {
        fn set(&self, name: &str, bytes: Bytes) -> Result<()> {
            let old = self.step(|it| it.insert(name.to_owned(), bytes.clone()))?;
            assert!(old.is_none_or(|old| old == bytes), "{name} was replaced");
            Ok(())
        }

        fn get(&self, name: &str) -> Result<Option<Bytes>> {
            self.step(|it| it.get(name).cloned())
        }

        /// A listing is not atomic.
        fn names(&self, folder: &str) -> Result<Vec<String>> {
            let mut names = Vec::new();
            for is_vote in [false, true] {
                let all = self.step(|it| it.clone())?;
                let inside = all
                    .keys()
                    .filter_map(|it| it.strip_prefix(folder)?.strip_prefix('/'));
                names.extend(
                    inside
                        .filter(|it| it.contains("vote") == is_vote)
                        .map(str::to_owned),
                );
            }
            Ok(names)
        }

        fn remove(&self, names: &[String]) -> Result<()> {
            names
                .iter()
                .try_for_each(|name| self.step(|it| it.remove(name)).map(drop))
        }
    }

    #[test]
    fn one_writer_wins_in_any_order_and_after_any_crash() {
        for seed in 0..500 {
            let (mut random, contents) = (StdRng::seed_from_u64(seed), Contents::default());
            let results = std::thread::scope(|scope| {
                let mut running = Vec::new();
                let threads = [0, 1, 2].map(|id: u8| {
                    let ((ask, asked), (permit, permitted)) =
                        (flume::bounded(1), flume::bounded(1));
                    let writer = Writer(&contents, ask, permitted);
                    let thread =
                        scope.spawn(move || create(&writer, "claim", &vec![id].into(), id.into()));
                    asked.recv().unwrap();
                    running.push((id, asked, permit));
                    thread
                });
                let mut next = 0;
                while !running.is_empty() {
                    if next >= running.len() || random.random_ratio(1, 4) {
                        next = random.random_range(0..running.len());
                    }
                    let (id, asked, permit) = &running[next];
                    permit
                        .send(*id == 1 || random.random_ratio(39, 40))
                        .unwrap();
                    if asked.recv().is_err() {
                        running.remove(next);
                    }
                }
                threads.map(|it| it.join().unwrap().map_err(|it| it.kind))
            });
            let winner = usize::from(contents.lock().unwrap()["claim"][0]);
            for (id, result) in results.into_iter().enumerate() {
                let expected = (id == winner).then_some(()).ok_or(Kind::Exists);
                assert!(
                    [expected, Err(Kind::Local)].contains(&result),
                    "seed {seed}: {results:?}"
                );
            }
        }
    }
}
