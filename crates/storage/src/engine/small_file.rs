//! A small text file that steers recovery, and its copy with a checksum.
//!
//! ```text
//!   NAME       the text
//!   NAME.crc   the text | "crc32c " | 8 hexadecimal digits | "\n"        the CRC-32C of NAME and the text
//! ```
//!
//! The checksum is in a second file so that damage to either one loses nothing, and so that earlier releases can still
//! read `NAME`. They change `NAME` only, so a reader must be prepared for a copy that is valid and stale.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::{EngineError, files};

/// No such file is longer.
const BYTES_MAX: u64 = 1 << 20;
const TRAILER_BYTES: usize = "crc32c 00000000\n".len();

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct SmallFile<'a> {
    dir: &'a Path,
    name: &'a str,
}

/// What a [`SmallFile`] holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Copies {
    /// The text of `NAME.crc`, if its checksum is right.
    pub checked: Option<String>,
    /// The text of `NAME`, if that exists.
    pub plain: Option<String>,
}

impl Copies {
    /// The texts, the checked one first.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.checked.iter().chain(&self.plain).map(String::as_str)
    }

    /// The text of a file that names a format. A well-formed mark of another format is never overruled by the copy,
    /// unless it differs from the copy in a single bit.
    pub fn format_mark(&self, is_mark: impl Fn(&str) -> bool) -> Option<&str> {
        match (&self.checked, &self.plain) {
            (Some(checked), Some(plain))
                if plain.is_ascii() && is_mark(plain) && !is_one_bit_apart(checked, plain) =>
            {
                Some(plain)
            }
            _ => self.texts().next(),
        }
    }
}

fn is_one_bit_apart(one: &str, other: &str) -> bool {
    let bits = one.bytes().zip(other.bytes());
    one.len() == other.len() && bits.map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() == 1
}

fn read_text(path: &Path) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

impl<'a> SmallFile<'a> {
    /// The file `name` in `dir`.
    pub fn new(dir: &'a Path, name: &'a str) -> Self {
        Self { dir, name }
    }

    /// The path of `NAME`.
    pub fn path(self) -> PathBuf {
        self.with("")
    }

    fn with(self, suffix: &str) -> PathBuf {
        self.dir.join(format!("{}{suffix}", self.name))
    }

    fn sealed(self, text: &str) -> String {
        let crc = crc32c::crc32c_append(crc32c::crc32c(self.name.as_bytes()), text.as_bytes());
        format!("{text}crc32c {crc:08x}\n")
    }

    /// Whether either copy exists. One that cannot be examined counts as existing.
    pub fn exists(self) -> bool {
        self.try_exists().unwrap_or(true)
    }

    /// Whether either copy exists.
    pub fn try_exists(self) -> Result<bool, EngineError> {
        let exists = |path: PathBuf| match files::examine(&path) {
            Ok(found) => Ok(found.is_some()),
            Err(error) => Err(EngineError::io("storage", &path, "examine", &error)),
        };
        Ok(exists(self.path())? || exists(self.with(".crc"))?)
    }

    fn unsealed(self, sealed: &str) -> Option<String> {
        let text = sealed.get(..sealed.len().checked_sub(TRAILER_BYTES)?)?;
        (self.sealed(text) == sealed).then(|| text.to_owned())
    }

    /// Reads both copies. It fails only if `NAME` cannot be read and there is no valid copy.
    pub fn read(self) -> io::Result<Copies> {
        let sealed = read_text(&self.with(".crc")).ok().flatten();
        let checked = sealed.and_then(|sealed| self.unsealed(&sealed));
        let plain = match read_text(&self.path()) {
            Err(_) if checked.is_some() => None,
            plain => plain?,
        };
        Ok(Copies { checked, plain })
    }

    /// Whether the copies contradict each other, or the checksum is wrong. A file of an earlier release has no copy,
    /// and is not damaged. Neither is one whose replacement was interrupted.
    pub fn is_damaged(self) -> bool {
        self.try_is_damaged().unwrap_or(true)
    }

    /// As [`is_damaged`](Self::is_damaged), but a copy that cannot be read is an error.
    pub fn try_is_damaged(self) -> io::Result<bool> {
        let plain = read_text(&self.path())?;
        let Some(sealed) = read_text(&self.with(".crc"))? else {
            return Ok(false);
        };
        let checked = self.unsealed(&sealed);
        Ok(checked.is_none() || checked != plain && read_text(&self.with(".tmp"))? != checked)
    }

    /// Replaces both copies durably. After a crash each has the old text or the new one.
    pub fn write(self, text: &str) -> io::Result<()> {
        let (checked, plain) = (self.with(".crc.tmp"), self.with(".tmp"));
        files::write_synced(&checked, self.sealed(text).as_bytes())?;
        files::write_synced(&plain, text.as_bytes())?;
        files::rename(&checked, &self.with(".crc"))?;
        files::rename(&plain, &self.path())?;
        files::sync_dir(self.dir)
    }

    /// Writes `text` unless both copies have it. A failure is only logged: the member works without the repair.
    pub fn repair(self, text: &str) {
        let copies = self.read().unwrap_or_default();
        if copies.texts().filter(|found| *found == text).count() == 2 {
            return;
        }
        let (was_damaged, path) = (self.is_damaged(), self.path());
        let path = path.display();
        match self.write(text) {
            Ok(()) if was_damaged => {
                tracing::warn!(%path, "repaired a file that did not match its checksummed copy");
            }
            Ok(()) => {}
            Err(error) => tracing::warn!(%path, %error, "cannot write the file; check the disk"),
        }
    }

    /// Removes both copies durably.
    pub fn remove(self) -> io::Result<()> {
        files::remove_if_there(&self.with(".crc"))?;
        files::remove_if_there(&self.path())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn any_damage_to_one_copy_is_noticed_and_leaves_the_text() {
        const TEXT: &str = "rusd data format 2\n";
        let dir = tempfile::tempdir().unwrap();
        let file = SmallFile::new(dir.path(), "FORMAT");
        file.write(TEXT).unwrap();
        for path in [file.path(), file.with(".crc")] {
            let whole = std::fs::read(&path).unwrap();
            let flipped = (0..whole.len() * 8).map(|bit| {
                let mut bytes = whole.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                bytes
            });
            let cut = (0..whole.len() - 1).map(|length| whole[..length].to_vec());
            for bytes in flipped.chain(cut) {
                std::fs::write(&path, &bytes).unwrap();
                let is_mark = |text: &str| text.starts_with("rusd") && text.ends_with('\n');
                assert_eq!(file.read().unwrap().format_mark(is_mark), Some(TEXT));
                assert!(file.is_damaged(), "{bytes:?}");
            }
            file.repair(TEXT);
            assert!(!file.is_damaged());
        }
        std::fs::write(file.path(), "rusd data format 9\n").unwrap();
        let copies = file.read().unwrap();
        assert_eq!(copies.format_mark(|_| true), Some("rusd data format 9\n"));
    }
}
