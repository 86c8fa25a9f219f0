//! Stored password hashes, read as leniently as etcd reads them.

const ALPHABET: &[u8; 64] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// The hash in the one form that the bcrypt crate accepts. etcd also accepts any minor version or none, unused bits
/// that are set in the salt, and trailing bytes, such as the newline that `htpasswd` writes.
pub(crate) fn normalize(stored: &[u8]) -> Option<String> {
    let ([b'$', ..=b'2', b'$', rest @ ..] | [b'$', ..=b'2', _, _, rest @ ..]) = stored else {
        return None;
    };
    let (cost, salt, digest) = (rest.get(..2)?, rest.get(3..25)?, rest.get(25..56)?);
    let (last, salt) = salt.split_last()?;
    let last = ALPHABET[ALPHABET.iter().position(|digit| digit == last)? & 0b11_0000];
    String::from_utf8([b"$2a$", cost, b"$", salt, &[last], digest].concat()).ok()
}
