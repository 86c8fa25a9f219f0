//! Encryption with age.

use crate::{ArchiveError, Kind, Result};
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, IdentityFile};
use rusd_command_line::FileKind;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::Path;

/// The public keys that objects are encrypted to. Without any, objects are not encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recipients(Vec<Recipient>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(deprecated)] // `age-keygen` makes classic keys unless it is given `-pq`.
enum Recipient {
    Classic(age::x25519::Recipient),
    PostQuantum(Box<age::pq::Recipient>),
}

/// The private keys that objects are decrypted with.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

/// A writer that encrypts if there are recipients.
pub(crate) enum Encrypting<W> {
    Plain(W),
    Age(StreamWriter<W>),
}

impl Recipients {
    /// Parses public keys. An error does not repeat the text, which may be a private key given by mistake.
    pub fn parse(keys: &[String]) -> Result<Self> {
        let parse = |(key, number): (&String, usize)| {
            let classic = key.trim().parse().map(Recipient::Classic);
            let post_quantum = |_| key.trim().parse().map(Box::new).map(Recipient::PostQuantum);
            classic.or_else(post_quantum).map_err(|_| {
                ArchiveError::settings(format!(
                    "key {number} is not an age public key (age1...): `age-keygen -y FILE` prints one"
                ))
            })
        };
        let parsed: Result<_> = keys.iter().zip(1..).map(parse).collect();
        let recipients = Self(parsed?);
        // age refuses to mix the two kinds.
        recipients
            .encrypt(io::sink())
            .map_err(ArchiveError::settings)?;
        Ok(recipients)
    }

    /// Whether objects are left unencrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Tells sets of keys apart, in any order. It is 0 exactly if there are none.
    pub fn fingerprint(&self) -> u32 {
        let text = |recipient: &Recipient| match recipient {
            Recipient::Classic(key) => key.to_string(),
            Recipient::PostQuantum(key) => key.to_string(),
        };
        let keys: BTreeSet<String> = self.0.iter().map(text).collect();
        let crc = crc32c::crc32c(String::from_iter(keys).as_bytes());
        crc.max(u32::from(!self.is_empty()))
    }

    pub(crate) fn encrypt<W: Write>(&self, output: W) -> io::Result<Encrypting<W>> {
        if self.is_empty() {
            return Ok(Encrypting::Plain(output));
        }
        let recipients = self.0.iter().map(|recipient| match recipient {
            Recipient::Classic(key) => key as &dyn age::Recipient,
            Recipient::PostQuantum(key) => &**key,
        });
        let encryptor = Encryptor::with_recipients(recipients);
        let encryptor = encryptor.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Encrypting::Age(encryptor.wrap_output(output)?))
    }
}

impl<W: Write> Encrypting<W> {
    pub(crate) fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(output) => Ok(output),
            Self::Age(writer) => writer.finish(),
        }
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(output) => output.write(bytes),
            Self::Age(writer) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.flush(),
            Self::Age(writer) => writer.flush(),
        }
    }
}

impl Identities {
    /// Reads a file in the format of `age-keygen`. Without a path there are no keys.
    pub fn read(path: Option<&Path>) -> Result<Self> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let failed = |reason: String| {
            let path = path.display();
            ArchiveError::settings(format!("cannot read --backup-identity {path}: {reason}"))
        };
        let text = FileKind::Key.read_text(path);
        // A pasted key may be indented, or have trailing spaces or a byte order mark.
        let file = text.and_then(|text| {
            let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
            IdentityFile::from_buffer(Vec::from_iter(lines).join("\n").as_bytes())
        });
        let file = file.map_err(|error| failed(error.to_string()))?;
        let keys = file.into_identities();
        match keys.map_err(|error| failed(error.to_string()))? {
            keys if keys.is_empty() => Err(failed("it contains no private key".to_owned())),
            keys => Ok(Self(keys)),
        }
    }

    /// The keys of all these files.
    pub fn read_all(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Result<Self> {
        let mut keys = Vec::new();
        for path in paths {
            keys.extend(Self::read(Some(path.as_ref()))?.0);
        }
        Ok(Self(keys))
    }

    /// Whether they decrypt what is encrypted to these recipients.
    pub fn can_read(&self, recipients: &Recipients) -> bool {
        let sealed = recipients.encrypt(Vec::new()).and_then(Encrypting::finish);
        sealed.is_ok_and(|it| self.decrypt("", !recipients.is_empty(), &it[..]).is_ok())
    }

    /// The plaintext of the object `name`.
    pub(crate) fn decrypt<'a>(
        &self,
        name: &str,
        is_encrypted: bool,
        input: impl Read + 'a,
    ) -> Result<Box<dyn Read + 'a>> {
        if !is_encrypted {
            return Ok(Box::new(input));
        }
        let no_key = |remedy| {
            let text = format!("the object {name} is encrypted{remedy}");
            ArchiveError::new(Kind::Settings, text)
        };
        if self.0.is_empty() {
            return Err(no_key(": give its private key with --backup-identity"));
        }
        let keys = self.0.iter().map(|key| &**key as &dyn age::Identity);
        match Decryptor::new(input).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(reader) => Ok(Box::new(reader)),
            Err(DecryptError::NoMatchingKeys) => Err(no_key(
                " to other keys than those of --backup-identity, or its header is damaged: give the matching key",
            )),
            Err(error) => Err(ArchiveError::damaged(name, error)),
        }
    }
}
