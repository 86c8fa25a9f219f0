//! The flow control accounts of one connection's large messages. No clock and no I/O.

use crate::listen::frames::{
    DATA, END_STREAM_FLAG, FrameHeader, FrameScanner, HEADER_BYTES, HEADERS, PADDED_FLAG,
    RST_STREAM, WINDOW_UPDATE,
};
use crate::listen::keepalive::PREFACE;
use crate::listen::memory::SMALL_BYTES;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The length of a WINDOW_UPDATE frame.
pub(super) const UPDATE_BYTES: usize = HEADER_BYTES + 4;
/// The window that a stream has at least: HTTP/2's default, which applies until the client has read our settings.
const INITIAL_WINDOW: u64 = 65_535;
/// The prefix of a gRPC message: the compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// A window must stay below 2 GiB.
const GRANT_MAX: u64 = 1 << 30;
/// Streams that are tracked in each of the two stages. Further ones keep the small window.
const STREAMS_MAX: usize = 4096;

/// A stream whose first message exceeds the initial window. The counts are bytes since the start of the stream.
#[derive(Debug, Default)]
struct Account {
    /// What the message needs beyond the initial window.
    needed: u64,
    received: u64,
    /// The sum of the updates that `h2` has written.
    released: u64,
    /// The sum of the updates that the client has been sent.
    granted: u64,
    /// The client's last frame has begun.
    has_ended: bool,
}

impl Account {
    /// Whether the client has used a grant that `h2` has not made yet.
    fn is_ahead(&self) -> bool {
        self.received > INITIAL_WINDOW + self.released && self.granted > self.released
    }

    fn is_settled(&self) -> bool {
        self.released >= self.needed || self.has_ended && !self.is_ahead()
    }

    /// Books an update of `h2`. Returns the increment for the client.
    fn release(&mut self, increment: u32) -> u32 {
        self.released += u64::from(increment);
        // A message that waits for memory has released only its first frame.
        let is_admitted = self.released > SMALL_BYTES as u64;
        let total = self.released.max(if is_admitted { self.needed } else { 0 });
        let increment = total - std::mem::replace(&mut self.granted, total);
        u32::try_from(increment).unwrap_or(0)
    }
}

/// The start of a stream's first DATA frame, while it is being read.
#[derive(Debug)]
struct Prefix {
    stream: u32,
    frame_bytes: usize,
    bytes: [u8; PREFIX_BYTES],
    len: usize,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// How much of the HTTP/2 preface has matched.
    preface: usize,
    is_http1: bool,
    incoming: FrameScanner,
    outgoing: FrameScanner,
    newest_stream: u32,
    /// Streams that have had no DATA yet, in ascending order.
    fresh: VecDeque<u32>,
    prefix: Option<Prefix>,
    accounts: BTreeMap<u32, Account>,
    /// The stream whose frame waits for an update of `h2`.
    paused: Option<u32>,
    /// The RST_STREAM frames that were sent since the last read.
    pub(super) resets: u32,
}

impl Ledger {
    /// Whether nothing may be read now.
    pub(super) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Lets the waiting frame pass without an update.
    pub(super) fn give_up(&mut self) {
        if let Some(stream) = self.paused {
            self.forget(stream);
        }
    }

    /// Books bytes from the client. Returns how many may pass: all, or those through the header of a frame that waits.
    pub(super) fn received(&mut self, bytes: &[u8]) -> usize {
        let expected = &PREFACE[self.preface..];
        let (head, mut rest) = bytes.split_at(expected.len().min(bytes.len()));
        self.is_http1 |= !expected.starts_with(head);
        if self.is_http1 {
            return bytes.len();
        }
        self.preface += head.len();
        while !self.is_paused() {
            self.read_prefix(rest);
            match self.incoming.next(&mut rest) {
                Some(frame) => self.frame_received(frame),
                None => break,
            }
        }
        bytes.len() - rest.len()
    }

    fn frame_received(&mut self, frame: FrameHeader) {
        let (stream, ends) = (frame.stream, frame.flags & END_STREAM_FLAG != 0);
        match frame.kind {
            HEADERS if stream > self.newest_stream => {
                self.newest_stream = stream;
                if self.fresh.len() == STREAMS_MAX {
                    self.fresh.pop_front();
                }
                self.fresh.extend((!ends).then_some(stream));
            }
            HEADERS | RST_STREAM => self.forget(stream),
            DATA => {
                let frame_bytes = self.incoming.payload_left();
                if let Some(account) = self.accounts.get_mut(&stream) {
                    account.received += frame_bytes as u64;
                    account.has_ended = ends;
                    self.paused = account.is_ahead().then_some(stream);
                    self.settle(stream);
                } else if self.take_fresh(stream)
                    && frame.flags & (END_STREAM_FLAG | PADDED_FLAG) == 0
                    && frame_bytes >= PREFIX_BYTES
                {
                    self.prefix = Some(Prefix {
                        stream,
                        frame_bytes,
                        bytes: [0; PREFIX_BYTES],
                        len: 0,
                    });
                }
            }
            _ => {}
        }
    }

    /// Opens an account if the prefix announces a large gRPC message.
    fn read_prefix(&mut self, payload: &[u8]) {
        let Some(prefix) = &mut self.prefix else {
            return;
        };
        let taken = payload.len().min(PREFIX_BYTES - prefix.len);
        prefix.bytes[prefix.len..][..taken].copy_from_slice(&payload[..taken]);
        prefix.len += taken;
        let Some(prefix) = self.prefix.take_if(|prefix| prefix.len == PREFIX_BYTES) else {
            return;
        };
        let [is_compressed, length @ ..] = prefix.bytes;
        let end = PREFIX_BYTES as u64 + u64::from(u32::from_be_bytes(length));
        if is_compressed <= 1 && end > INITIAL_WINDOW && self.accounts.len() < STREAMS_MAX {
            let account = Account {
                needed: GRANT_MAX.min(end - INITIAL_WINDOW),
                received: prefix.frame_bytes as u64,
                ..Account::default()
            };
            self.accounts.insert(prefix.stream, account);
        }
    }

    /// If the bytes to be written begin with an update for a stream with an account, books it and returns the bytes
    /// that replace it. `h2` writes a control frame in one piece.
    pub(super) fn edit_update(&mut self, bytes: &[u8]) -> Option<Bytes> {
        if self.accounts.is_empty() || !self.outgoing.at_boundary() {
            return None;
        }
        let mut payload = bytes;
        let frame = FrameScanner::default().next(&mut payload)?;
        if frame.kind != WINDOW_UPDATE {
            return None;
        }
        let account = self.accounts.get_mut(&frame.stream)?;
        let increment = account.release(u32::from_be_bytes(*payload.first_chunk()?));
        if !account.is_ahead() {
            self.paused.take_if(|paused| *paused == frame.stream);
        }
        self.settle(frame.stream);
        Some(match increment {
            0 => Bytes::new(),
            _ => [&bytes[..HEADER_BYTES], &increment.to_be_bytes()]
                .concat()
                .into(),
        })
    }

    /// How many of the bytes to be written come before the next update that is to be edited.
    pub(super) fn before_update(&self, bytes: &[u8]) -> usize {
        let (mut scanner, mut rest) = (self.outgoing.clone(), bytes);
        while !self.accounts.is_empty()
            && let Some(frame) = scanner.next(&mut rest)
        {
            let start = (bytes.len() - rest.len()).saturating_sub(HEADER_BYTES);
            if frame.kind == WINDOW_UPDATE && start > 0 && self.accounts.contains_key(&frame.stream)
            {
                return start;
            }
        }
        bytes.len()
    }

    /// Books bytes that were written unedited.
    pub(super) fn sent(&mut self, mut bytes: &[u8]) {
        while !self.is_http1
            && let Some(frame) = self.outgoing.next(&mut bytes)
        {
            if frame.kind == RST_STREAM {
                self.resets = self.resets.saturating_add(1);
                self.forget(frame.stream);
            }
        }
    }

    fn take_fresh(&mut self, stream: u32) -> bool {
        let at = self.fresh.binary_search(&stream);
        at.is_ok_and(|at| self.fresh.remove(at).is_some())
    }

    fn settle(&mut self, stream: u32) {
        if self.accounts.get(&stream).is_some_and(Account::is_settled) {
            self.forget(stream);
        }
    }

    fn forget(&mut self, stream: u32) {
        self.take_fresh(stream);
        self.prefix.take_if(|prefix| prefix.stream == stream);
        self.accounts.remove(&stream);
        self.paused.take_if(|paused| *paused == stream);
    }
}
