//! What an operator does to whole directories with `tar`, `cp` and `touch`.

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use std::collections::BTreeMap;
use std::fs::{self, File, FileTimes};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Extracts a `.tar.gz` archive into a directory.
pub fn extract(archive: &Path, directory: &Path) -> io::Result<()> {
    let decoder = flate2::read::GzDecoder::new(File::open(archive)?);
    tar::Archive::new(decoder).unpack(directory)
}

/// Copies a file or a directory like `cp -a FROM/. TO`. It keeps permissions, times and hard links. An existing file
/// is overwritten in place, so a process that has it open sees the new content.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    copy_with_links(from, to, &mut BTreeMap::new())
}

/// `copies` maps the inode of each file that has been copied to its copy.
fn copy_with_links(from: &Path, to: &Path, copies: &mut BTreeMap<u64, PathBuf>) -> io::Result<()> {
    let original = fs::metadata(from)?;
    if original.is_dir() {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_with_links(&from.join(&name), &to.join(&name), copies)?;
        }
        fs::set_permissions(to, original.permissions())?;
    } else if let Some(first) = copies.get(&original.ino()) {
        if to.exists() {
            fs::remove_file(to)?;
        }
        return fs::hard_link(first, to);
    } else {
        fs::copy(from, to)?;
        if original.nlink() > 1 {
            copies.insert(original.ino(), to.to_owned());
        }
    }
    let times = FileTimes::new()
        .set_accessed(original.accessed()?)
        .set_modified(original.modified()?);
    File::open(to)?.set_times(times)
}

/// Sets the times of a directory, and of everything below it, to the present.
pub fn touch(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            touch(&entry?.path())?;
        }
    }
    // The kernel stamps writes with a coarse clock. `SystemTime::now` could be later than the next write's time.
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    utimensat(CWD, path, &times, AtFlags::empty()).map_err(io::Error::from)
}
