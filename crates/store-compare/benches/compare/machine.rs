//! What Linux tells about the disk and this process. What it does not tell is NaN, and left out of the table.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SECTOR_BYTES: f64 = 512.0;

/// Sectors that the device of `dir` has moved, for anybody. A process's own count has whole folios in it.
fn device_bytes(dir: &Path, column: usize) -> f64 {
    let device = rustix::fs::stat(dir).unwrap().st_dev;
    let wanted = [rustix::fs::major(device), rustix::fs::minor(device)].map(|n| n.to_string());
    let stats = fs::read_to_string("/proc/diskstats").unwrap_or_default();
    let sectors = stats.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields[..2] == wanted).then(|| fields[column].parse().unwrap())
    });
    sectors.unwrap_or(f64::NAN) * SECTOR_BYTES
}

pub fn read_bytes(dir: &Path) -> f64 {
    device_bytes(dir, 5)
}

pub fn written_bytes(dir: &Path) -> f64 {
    device_bytes(dir, 9)
}

/// The most that was ever resident, mapped files included.
pub fn peak_resident_bytes() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut from_name = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    from_name
        .nth(1)
        .map_or(f64::NAN, |kib| kib.parse().unwrap())
        * 1024.0
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

/// Holes do not count.
pub fn disk_bytes(dir: &Path) -> f64 {
    let files = files(dir).into_iter().flat_map(fs::metadata);
    files.map(|file| file.blocks() as f64 * SECTOR_BYTES).sum()
}

/// Has the file system finish what the engine before has left it to do.
pub fn settle(dir: &Path) {
    fs::File::open(dir).unwrap().sync_all().unwrap();
}

/// The median time of a small synced write. It shows whether a shared disk is being throttled just now.
pub fn sync_time(dir: &Path) -> Duration {
    let file = tempfile::tempfile_in(dir).unwrap();
    let mut times = [(); 15].map(|()| {
        let began = Instant::now();
        file.write_all_at(b"probe", 0).unwrap();
        file.sync_data().unwrap();
        began.elapsed()
    });
    times.sort();
    times[times.len() / 2]
}

/// Takes the files out of the kernel's cache, but for pages that are mapped.
pub fn evict(dir: &Path) {
    for file in files(dir).into_iter().flat_map(fs::File::open) {
        file.sync_data().unwrap();
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
}
