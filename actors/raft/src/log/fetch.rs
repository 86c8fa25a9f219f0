//! Reads a range of entries while a purge may move them.
//!
//! raft-engine 0.4.2 looks up the positions of a range, releases its index, and then reads. If a purge removes a
//! segment in between, it reports corruption. Its read of a single entry holds the index, so no purge overtakes that.

use super::{Engine, REGION};
use raft_engine::{Error, MessageExt, Result};
use std::ops::Range;

/// The entries of `range`. With `bytes_max`, it is a prefix of at least one entry.
pub(super) fn fetch<M: MessageExt>(
    engine: &Engine,
    range: Range<u64>,
    bytes_max: Option<usize>,
) -> Result<Vec<M::Entry>> {
    let mut entries = Vec::new();
    let next = |entries: &[M::Entry]| range.start + entries.len() as u64;
    // Each round adds an entry.
    while next(&entries) < range.end {
        match engine.fetch_entries_to::<M>(
            REGION,
            next(&entries),
            range.end,
            bytes_max,
            &mut entries,
        ) {
            // Real damage fails the second read too.
            Err(error @ Error::Corruption(_)) => {
                let entry = engine.get_entry::<M>(REGION, next(&entries))?;
                entries.push(entry.ok_or(error)?);
            }
            fetched => return fetched.map(|_count| entries),
        }
        if bytes_max.is_some() {
            break;
        }
    }
    Ok(entries)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log::{Append, Log, LogConfig, LogWriter};
    use raft::eraftpb::Entry;
    use std::cell::Cell;

    thread_local!(static PURGER: Cell<Option<LogWriter>> = const { Cell::new(None) });

    /// raft-engine asks for the index of each entry that it has read. The first such call purges.
    struct Purging;

    impl MessageExt for Purging {
        type Entry = Entry;

        fn index(entry: &Entry) -> u64 {
            if let Some(writer) = PURGER.take() {
                writer.purge().unwrap();
            }
            entry.index
        }
    }

    fn overtaken<T>(read: impl FnOnce(&Engine) -> T) -> T {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            segment_bytes: 1024,
            purge_threshold_bytes: 0,
            ..LogConfig::new(dir.path())
        };
        let log = Log::open(config).unwrap();
        for index in 1..=20 {
            let entries = vec![Entry {
                index,
                data: vec![7; 1024].into(),
                ..Entry::default()
            }];
            log.writer()
                .write(&Append {
                    entries,
                    ..Append::default()
                })
                .unwrap();
        }
        PURGER.set(Some(log.writer()));
        read(&log.engine)
    }

    #[test]
    fn a_read_that_a_purge_overtakes_returns_its_entries() {
        let unguarded =
            overtaken(|it| it.fetch_entries_to::<Purging>(REGION, 1, 21, None, &mut Vec::new()));
        assert!(
            unguarded
                .unwrap_err()
                .to_string()
                .contains("file seqno out of range")
        );
        for (bytes_max, last) in [(None, 20), (Some(1 << 20), 2)] {
            let entries = overtaken(|it| fetch::<Purging>(it, 1..21, bytes_max)).unwrap();
            assert!(entries.iter().map(|it| it.index).eq(1..=last));
        }
    }
}
