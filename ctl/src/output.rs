//! Standard output for commands that print while they read.

use crate::{Result, text};
use std::io::{ErrorKind, IsTerminal, Write, stdout};

/// The error after the reader has closed the pipe. It ends the program without a message, as `head` expects.
pub const CLOSED: &str = "the reader has closed standard output";
const BUFFER_BYTES: usize = 64 << 10;

pub fn unwritable(error: std::io::Error) -> String {
    match error.kind() {
        ErrorKind::BrokenPipe => CLOSED.into(),
        _ => format!("cannot write to standard output: {error}"),
    }
}

pub struct Output {
    pub buffer: Vec<u8>,
    is_terminal: bool,
}

impl Output {
    pub fn new() -> Self {
        Self {
            buffer: Vec::new(),
            is_terminal: stdout().is_terminal(),
        }
    }

    pub fn text(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
    }

    /// Stored bytes and a line ending. A pipe gets the exact bytes, and a terminal no control characters.
    pub fn line(&mut self, stored: &[u8]) {
        match self.is_terminal {
            true => self.text(&text::value_text(stored)),
            false => self.buffer.extend_from_slice(stored),
        }
        self.buffer.push(b'\n');
    }

    /// As [`line`](Self::line), but a terminal also gets newlines and tabs. Neither can overwrite what it shows.
    pub fn lines(&mut self, stored: &[u8]) {
        if !self.is_terminal {
            return self.line(stored);
        }
        for line in stored.split(|it| *it == b'\n') {
            let cells = line.split(|it| *it == b'\t').map(text::value_text);
            self.text(&Vec::from_iter(cells).join("\t"));
            self.buffer.push(b'\n');
        }
    }

    pub fn flush_if_full(&mut self) -> Result<()> {
        match self.buffer.len() < BUFFER_BYTES {
            true => Ok(()),
            false => self.flush(),
        }
    }

    pub fn flush(&mut self) -> Result<()> {
        let mut out = stdout().lock();
        let written = out.write_all(&self.buffer).and_then(|()| out.flush());
        self.buffer.clear();
        written.map_err(unwritable)
    }
}
