//! Root's first password: how it is read from a file's content, and how it is hashed.

use crate::stored_hash;
use rusd_messages::auth::Password;
use rusd_proto::text::saved_line;

/// The salt begins with these bytes. They tell root's first password from one that an operator has set.
const MARK: [u8; 6] = [0xb7, 0x0b, 0x9f, 0x92, 0x99, 0x2f];
/// [`MARK`] in bcrypt's base64.
const MARK_TEXT: &[u8] = b"rusdinit";
/// A hash begins with its version and cost, as in `$2a$10$`.
const SALT_START: usize = 7;

/// A password that a client can send, and that bcrypt reads whole.
#[derive(Clone, Debug)]
pub struct RootPassword(Password);

/// Whether [`RootPassword::hash`] has made this hash.
pub fn is_initial_hash(hash: &[u8]) -> bool {
    hash.get(SALT_START..)
        .is_some_and(|salt| salt.starts_with(MARK_TEXT))
}

impl RootPassword {
    /// Reads the content of a file. The error describes the file, and shows none of it.
    pub fn parse(content: &[u8]) -> Result<Self, &'static str> {
        let text = str::from_utf8(content).ok().filter(|it| !it.contains('\0'));
        let line = saved_line(text.ok_or("it is not UTF-8 text, and may be UTF-16")?);
        let password = Password::new(line);
        if line.trim().is_empty() {
            Err("it is empty")
        } else if line.contains(['\r', '\n']) {
            Err("it has more than one line")
        } else if line.contains(char::is_control) {
            Err("it has a tab or another control character")
        } else if password.check_length().is_err() {
            Err("it is longer than 72 bytes")
        } else {
            Ok(Self(password))
        }
    }

    /// A bcrypt hash. `random` is the rest of the salt.
    pub fn hash(&self, cost: u32, random: [u8; 10]) -> Result<String, String> {
        let mut salt = [0; 16];
        let (mark, rest) = salt.split_at_mut(MARK.len());
        mark.copy_from_slice(&MARK);
        rest.copy_from_slice(&random);
        bcrypt::hash_with_salt(self.0.as_bytes(), cost, salt)
            .map(|hash| hash.format_for_version(bcrypt::Version::TwoA))
            .map_err(|error| error.to_string())
    }

    /// Whether a stored hash is that of this password.
    pub fn matches(&self, hash: &[u8]) -> bool {
        let hash = stored_hash::normalize(hash).unwrap_or_default();
        bcrypt::verify(self.0.as_bytes(), &hash).unwrap_or(false)
    }
}
