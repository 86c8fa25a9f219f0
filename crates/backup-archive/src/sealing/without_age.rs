//! A build without the feature `encryption` refuses every key and every encrypted object.

use crate::{ArchiveError, Result};
use std::io::{self, Read, Write};
use std::path::Path;

/// The public keys that objects are encrypted to. This build never has any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recipients(());

/// The private keys that objects are decrypted with. This build never has any.
#[derive(Default)]
pub struct Identities(());

pub(crate) struct Plain<W>(W);

fn refusal(action: &str) -> ArchiveError {
    ArchiveError::not_built(action, "encryption")
}

impl Recipients {
    /// Fails if there is a key.
    pub fn parse(keys: &[String]) -> Result<Self> {
        match keys {
            [] => Ok(Self(())),
            _ => Err(refusal("encrypt a backup")),
        }
    }

    /// Always true.
    pub fn is_empty(&self) -> bool {
        true
    }

    /// Always 0.
    pub fn fingerprint(&self) -> u32 {
        0
    }

    pub(crate) fn encrypt<W: Write>(&self, output: W) -> io::Result<Plain<W>> {
        Ok(Plain(output))
    }
}

impl<W> Plain<W> {
    pub(crate) fn finish(self) -> io::Result<W> {
        Ok(self.0)
    }
}

impl<W: Write> Write for Plain<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Identities {
    /// Fails if there is a path.
    pub fn read(path: Option<&Path>) -> Result<Self> {
        match path.map(Path::display) {
            None => Ok(Self(())),
            Some(path) => Err(refusal(&format!("use --backup-identity {path}"))),
        }
    }

    /// Fails if there is a path.
    pub fn read_all(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Result<Self> {
        Self::read(paths.into_iter().next().as_ref().map(AsRef::as_ref))
    }

    /// Whether they read what is written for these recipients.
    pub fn can_read(&self, recipients: &Recipients) -> bool {
        recipients.is_empty()
    }

    pub(crate) fn decrypt<'a>(
        &self,
        name: &str,
        is_encrypted: bool,
        input: impl Read + 'a,
    ) -> Result<Box<dyn Read + 'a>> {
        match is_encrypted {
            true => Err(refusal(&format!("decrypt the object {name}"))),
            false => Ok(Box::new(input)),
        }
    }
}
