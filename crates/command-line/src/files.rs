//! Reads the files that flags and variables name, each up to the limit of its kind.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// What a file holds. That sets its size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// One password.
    Password,
    /// A key for tokens or backups, or a credential.
    Key,
    /// A configuration.
    Configuration,
    /// Certificates, their key, or a revocation list.
    Tls,
}

impl FileKind {
    fn bytes_max(self) -> u64 {
        match self {
            Self::Password => 4096,
            Self::Key | Self::Configuration => 1 << 20,
            // Enough for a million revoked certificates.
            Self::Tls => 64 << 20,
        }
    }

    fn check(self, bytes: u64) -> io::Result<()> {
        let max = self.bytes_max();
        if bytes <= max {
            return Ok(());
        }
        let text =
            format!("it is longer than {max} bytes, the limit for such a file: check the path");
        Err(io::Error::new(ErrorKind::FileTooLarge, text))
    }

    /// Refuses a regular file that is too large, without opening it. A missing file passes.
    pub fn check_size(self, path: impl AsRef<Path>) -> io::Result<()> {
        let found = path.as_ref().metadata().ok().filter(|it| it.is_file());
        self.check(found.map_or(0, |it| it.len()))
    }

    /// The content of a file, a pipe or a device. An error does not name the path.
    pub fn read(self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        self.check_size(&path)?;
        self.read_from(File::open(path)?)
    }

    /// As [`read`](Self::read), for UTF-8.
    pub fn read_text(self, path: impl AsRef<Path>) -> io::Result<String> {
        io::read_to_string(&self.read(path)?[..])
    }

    fn read_from(self, source: impl Read) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        source
            .take(self.bytes_max() + 1)
            .read_to_end(&mut content)?;
        self.check(content.len() as u64).map(|()| content)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::fd::AsRawFd;

    #[test]
    fn one_byte_past_the_limit_is_read() {
        let mut source = io::repeat(0).take(10_000);
        let error = FileKind::Password.read_from(&mut source).unwrap_err();
        assert!(error.to_string().contains("longer than 4096 bytes"));
        assert_eq!(source.limit(), 10_000 - 4097);
        let longest = FileKind::Password.read_from(io::repeat(0).take(4096));
        assert_eq!(longest.unwrap().len(), 4096);
    }

    #[test]
    fn a_regular_file_is_refused_by_its_size() {
        let program = std::env::current_exe().unwrap();
        let error = FileKind::Password.check_size(program).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_pipe_is_read() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"secret").unwrap();
        drop(writer);
        let path = format!("/dev/fd/{}", reader.as_raw_fd());
        assert_eq!(FileKind::Key.read_text(path).unwrap(), "secret");
    }
}
