//! Reads the engine's file into the kernel's page cache after a start.
//!
//! A start from the stored key index reads no records. Without this, the first get of each page would wait for the
//! disk. A sequential read fetches them many times faster.
#![allow(clippy::disallowed_methods)]

use super::scrub::{Stopped, pause};
use rusd_storage::engine::EngineDir;
use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 1 << 20;
/// The scrub reads a smaller file within seconds.
const FILE_BYTES_MIN: u64 = 64 << 20;

/// Reads nothing if the file exceeds `bytes_max`. It would evict the pages that clients use.
pub(super) fn run(engines: &EngineDir, bytes_max: u64, stopped: &Stopped) {
    let (dir, started) = (engines.engine_dir(), Instant::now());
    // The pause leaves the disk to the log for half of the time. A replaced file keeps its space while it is open.
    let continues = |took| pause(stopped, took) && engines.engine_dir() == dir;
    match read_largest(&dir, FILE_BYTES_MIN..=bytes_max, continues) {
        Ok(0) => {}
        Ok(bytes) => {
            let took_ms = started.elapsed().as_millis() as u64;
            tracing::info!(bytes, took_ms, "read the storage into the page cache");
        }
        Err(error) => {
            let path = dir.display();
            tracing::warn!(%path, %error, "cannot read the storage into the page cache; check the disk");
        }
    }
}

/// Reads the largest file of `dir`, if it has one of the `sizes`, and returns the bytes read. `continues` is given the
/// time that each chunk took.
fn read_largest(
    dir: &Path,
    sizes: RangeInclusive<u64>,
    continues: impl Fn(Duration) -> bool,
) -> io::Result<u64> {
    let files = dir.read_dir()?.flatten().filter_map(|entry| {
        let metadata = entry.metadata().ok().filter(|it| it.is_file())?;
        Some((metadata.len(), entry.path()))
    });
    let Some((bytes, path)) = files.max().filter(|(bytes, _)| sizes.contains(bytes)) else {
        return Ok(0);
    };
    let (mut file, mut chunk) = (File::open(path)?.take(bytes), vec![0; CHUNK_BYTES]);
    loop {
        let began = Instant::now();
        if file.read(&mut chunk)? == 0 || !continues(began.elapsed()) {
            return Ok(bytes - file.limit());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_file_is_read_if_it_fits_and_until_the_member_stops() {
        const CHUNK: u64 = CHUNK_BYTES as u64;
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in [("data", 3 * CHUNK), ("marker", 10)] {
            File::create(dir.path().join(name))
                .unwrap()
                .set_len(bytes)
                .unwrap();
        }
        let read =
            |bytes_max, continues| read_largest(dir.path(), 1..=bytes_max, |_| continues).unwrap();
        assert_eq!(read(3 * CHUNK, true), 3 * CHUNK);
        assert_eq!(read(3 * CHUNK - 1, true), 0);
        assert_eq!(read(3 * CHUNK, false), CHUNK);
    }
}
