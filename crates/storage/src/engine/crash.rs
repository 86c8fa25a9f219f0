//! Where a test may end the process: before every change of a file or a directory that is made here.
//!
//! A test says how many points are passed; the next one fails, and so does every one after it, as nothing more is done
//! by a process that was killed. What is on the disk then is what a kill at that point leaves. Syncs are noted too,
//! so that a test can take away what a power loss could. Outside of unit tests all of this is nothing.

#[cfg(not(test))]
#[inline]
pub(super) fn point() -> std::io::Result<()> {
    Ok(())
}

#[cfg(not(test))]
#[inline]
pub(super) fn syncing(_: &std::fs::File) {}

#[cfg(not(test))]
#[inline]
pub(super) fn syncing_dir(_: &std::path::Path) {}

#[cfg(test)]
pub(super) use self::{
    counted::point,
    power::{syncing, syncing_dir},
};

/// What is durable of files that are only appended to. A reused name can make more look durable, never less.
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(super) mod power {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fs::{self, File};
    use std::os::unix::fs::MetadataExt;
    use std::path::{Path, PathBuf};

    use parking_lot::Mutex;
    use rand::RngExt;

    /// By inode.
    static LENGTHS: Mutex<BTreeMap<u64, u64>> = Mutex::new(BTreeMap::new());
    static NAMES: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

    fn paths(dir: &Path) -> BTreeSet<PathBuf> {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect()
    }

    pub(crate) fn syncing(file: &File) {
        let metadata = file.metadata().unwrap();
        LENGTHS.lock().insert(metadata.ino(), metadata.len());
    }

    pub(crate) fn syncing_dir(dir: &Path) {
        NAMES.lock().append(&mut paths(dir));
    }

    /// Removes some files whose names are not durable, and tears the others where their last sync ended.
    pub(crate) fn lose(dir: &Path, random: &mut impl RngExt) {
        for path in paths(dir) {
            if !NAMES.lock().contains(&path) && random.random() {
                fs::remove_file(&path).unwrap();
                continue;
            }
            let (mut bytes, inode) = (fs::read(&path).unwrap(), path.metadata().unwrap().ino());
            let durable = LENGTHS
                .lock()
                .get(&inode)
                .map_or(0, |bytes| *bytes as usize);
            let kept = random.random_range(durable.min(bytes.len())..=bytes.len());
            match random.random() {
                true => bytes.truncate(kept),
                false => bytes[kept..].fill(0),
            }
            fs::write(&path, bytes).unwrap();
        }
    }
}

#[cfg(test)]
pub(super) mod counted {
    use std::cell::Cell;
    use std::io;

    thread_local! {
        static LEFT: Cell<Option<u64>> = const { Cell::new(None) };
    }

    pub(crate) fn point() -> io::Result<()> {
        match LEFT.get() {
            Some(0) => Err(io::Error::other("the process was killed")),
            Some(left) => {
                LEFT.set(Some(left - 1));
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Runs `run` and kills it at its point `at`. True if it got to the end before.
    pub(crate) fn survives<T, E>(at: u64, run: impl FnOnce() -> Result<T, E>) -> bool {
        LEFT.set(Some(at));
        let result = run();
        LEFT.set(None);
        result.is_ok()
    }
}
