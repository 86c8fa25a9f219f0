//! Keeps the secrets in a program's arguments from other users of the host, and reads the files that they name.
//! It also deletes the temporary files of a tool that a signal ends.
//!
//! `ps` reads the arguments from the memory of the process. [`hide_secrets`] overwrites the secrets there, and so also
//! in `std::env::args`. Programs therefore read their arguments with [`original`].
//!
//! A secret is the value of a flag for which `is_secret` holds, or the credentials in a URL.

mod files;
mod memory;
mod signals;

pub use files::FileKind;
pub use signals::{delete_at_signal, is_hangup_ignored};

use std::ffi::OsString;
use std::ops::Range;
use std::sync::LazyLock;

static ORIGINAL: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The program's name and its arguments, with their secrets.
pub fn original() -> &'static [OsString] {
    &ORIGINAL
}

/// Overwrites each byte of a secret with `*`, on Linux and macOS. `is_secret` gets a flag's name without dashes.
///
/// # Safety
///
/// The process must have no other thread, and must not have changed its arguments.
pub unsafe fn hide_secrets(is_secret: impl Fn(&str) -> bool) {
    let words = original();
    // SAFETY: The caller promises the same, so `words` are the arguments as they are in memory.
    unsafe { memory::overwrite(words, &secrets(words, is_secret)) }
}

/// The words with `***` in place of each secret.
pub fn without_secrets(words: &[OsString], is_secret: impl Fn(&str) -> bool) -> Vec<String> {
    let shown = |(word, secrets): (&OsString, Vec<Range<usize>>)| {
        let mut bytes = word.as_encoded_bytes().to_vec();
        for secret in secrets.into_iter().rev() {
            bytes.splice(secret, *b"***");
        }
        String::from_utf8_lossy(&bytes).into_owned()
    };
    words
        .iter()
        .zip(secrets(words, is_secret))
        .map(shown)
        .collect()
}

/// For each word, the positions of its secrets in ascending order. It does not know which flags take a value, so a
/// value that looks like a secret flag hides the next word too.
fn secrets(words: &[OsString], is_secret: impl Fn(&str) -> bool) -> Vec<Vec<Range<usize>>> {
    let mut follows_flag = false;
    let of_word = |word: &OsString| {
        let word = word.as_encoded_bytes();
        let name_end = flag_name(word)
            .filter(|(name, _)| is_secret(name))
            .map(|it| it.1);
        let is_value = std::mem::replace(&mut follows_flag, name_end == Some(word.len()));
        let start = if is_value {
            Some(0)
        } else {
            name_end.map(|end| end + 1)
        };
        match start {
            Some(start) => Vec::from_iter((start < word.len()).then_some(start..word.len())),
            None => url_credentials(word),
        }
    };
    words.iter().map(of_word).collect()
}

/// The name of a flag, and where it ends. Any separator ends it, so a mistyped `--password:x` is hidden too.
fn flag_name(word: &[u8]) -> Option<(&str, usize)> {
    let start = word
        .iter()
        .position(|byte| *byte != b'-')
        .filter(|dashes| *dashes > 0)?;
    let is_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'-';
    let end = start + word[start..].iter().take_while(is_name).count();
    Some((str::from_utf8(&word[start..end]).ok()?, end))
}

/// What stands between each `://` and the last `@` before the path.
fn url_credentials(word: &[u8]) -> Vec<Range<usize>> {
    let starts = (0..word.len()).filter(|at| word[..*at].ends_with(b"://"));
    let credentials = |start: usize| {
        let authority = word[start..].split(|byte| *byte == b'/').next()?;
        let length = authority.iter().rposition(|byte| *byte == b'@')?;
        (length > 0).then_some(start..start + length)
    };
    starts.filter_map(credentials).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt;

    #[test]
    fn every_spelling_of_a_secret_is_hidden() {
        for (line, expected) in [
            (
                "p --key=a=b -key c --name n",
                "p --key=*** -key *** --name n",
            ),
            ("p --key --key a b", "p --key *** *** b"),
            (
                "p ---key=a --key:a --key= a",
                "p ---key=*** --key:*** --key= a",
            ),
            (
                "p key a --key-file f --keys=a - -- --key",
                "p key a --key-file f --keys=a - -- --key",
            ),
            (
                "p --to=http://a:b@c@h:1,h:2,s3://d@b/e@f",
                "p --to=http://***@h:1,h:2,s3://***@b/e@f",
            ),
            ("p unix://@a file:///a@b", "p unix://@a file:///a@b"),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(
                without_secrets(&words, |name| name == "key").join(" "),
                expected
            );
        }
        let invalid = [OsString::from_vec(b"--key=a\xffb".to_vec())];
        assert_eq!(
            without_secrets(&invalid, |name| name == "key"),
            ["--key=***"]
        );
    }
}
