//! Gets the password of a `--user` that has none: from the terminal, or from a line of standard input.

use crate::Result;
use std::fs::File;
use std::io::{self, IsTerminal, Read, stderr, stdin};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const PASSWORD_BYTES_MAX: usize = 4096;

/// Reads from the terminal itself, without an echo. Standard input stays free for data.
pub fn ask_password(prompt: &str) -> Result<String> {
    rpassword::prompt_password(prompt)
        .map_err(|error| format!("cannot ask for the password: {error}. Set ETCDCTL_PASSWORD"))
}

fn unbuffered_stdin() -> io::Result<File> {
    Ok(stdin().as_fd().try_clone_to_owned()?.into())
}

/// Whether reading this path reads standard input, as `-` and `/dev/stdin` do.
pub fn is_standard_input(path: &Path) -> bool {
    let identity = |it: std::fs::Metadata| (it.dev(), it.ino());
    let input = unbuffered_stdin().and_then(|it| it.metadata());
    let input = input.ok().map(identity);
    path == Path::new("-") || input.is_some() && path.metadata().ok().map(identity) == input
}

/// Reads no byte after the line, because the next command of a script may share the pipe.
fn first_line(mut input: impl Read) -> io::Result<String> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        if line.len() == PASSWORD_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the first line has over {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        line.extend(byte);
    }
    line.pop_if(|last| *last == b'\r');
    io::read_to_string(&line[..])
}

/// Returns the password, and whether it was typed. If `input_is_data`, standard input is left to the command.
pub(super) fn missing_password(user: &str, input_is_data: bool) -> Result<(String, bool)> {
    if !input_is_data && !stdin().is_terminal() {
        let line = unbuffered_stdin().and_then(first_line).map_err(|error| {
            format!("cannot read the password from standard input: {error}. Set ETCDCTL_PASSWORD")
        })?;
        if !line.is_empty() {
            return Ok((line, false));
        }
    }
    if stdin().is_terminal() || stderr().is_terminal() {
        return Ok((ask_password("Password: ")?, true));
    }
    let input = match input_is_data {
        true => "this command uses standard input for something else",
        false => "standard input has none",
    };
    Err(format!(
        "the user {user:?} needs a password, and {input}: set ETCDCTL_PASSWORD or --password"
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_piped_password_is_one_line_of_bounded_length() {
        let mut input = &b"a b\r\nc\nd"[..];
        for expected in ["a b", "c", "d", ""] {
            assert_eq!(first_line(&mut input).unwrap(), expected);
        }
        assert!(first_line(io::repeat(b'a')).is_err());
    }
}
