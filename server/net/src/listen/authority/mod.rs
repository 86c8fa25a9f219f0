//! Any text is an `:authority`.
//!
//! To gRPC it is the client's business what it calls the server: servers in Go take anything, and clients send the path
//! of a socket, a list of addresses, a whole URL, or nothing. The `h2` crate resets such a call before anybody sees it.
//! So this wrapper around a connection reads the header blocks of HTTP/2 that go by and puts `x` in the place of an
//! `:authority` that `h2` would not take (in `blocks`). Nobody needs the text: what HTTP/1 requests say is untouched.
//!
//! Frames pass where they lie in the reader's buffer. Only from a header block that is cut off or has to be changed on
//! are bytes kept here.

mod blocks;

use super::keepalive::PREFACE;
use blocks::Blocks;
use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// What comes before the block in a frame with [`PRIORITY`].
const PRIORITY_BYTES: usize = 5;
/// The largest frame that a server takes which has not said otherwise.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// Header blocks longer than this pass as they are.
const KEPT_BYTES_MAX: usize = 128 << 10;

/// A connection whose `:authority` fields are ones that `h2` takes.
#[derive(Debug)]
pub(crate) struct AuthorityIo<I> {
    io: I,
    frames: Frames,
    /// To be read before anything else.
    ready: Vec<u8>,
    /// How much of it has been.
    given: usize,
}

impl<I> AuthorityIo<I> {
    /// Wraps a fresh connection.
    pub fn new(io: I) -> Self {
        Self {
            io,
            frames: Frames::default(),
            ready: Vec::new(),
            given: 0,
        }
    }

    fn give(&mut self, buffer: &mut ReadBuf<'_>) {
        let rest = &self.ready[self.given..];
        let taken = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..taken]);
        self.given += taken;
        if self.given == self.ready.len() {
            (self.ready, self.given) = (Vec::new(), 0);
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for AuthorityIo<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if !this.ready.is_empty() {
                this.give(buffer);
                return Poll::Ready(Ok(()));
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.io).poll_read(context, buffer))?;
            let read = &buffer.filled()[before..];
            if read.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let passed = this.frames.take(read, &mut this.ready);
            buffer.set_filled(before + passed);
            if passed > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for AuthorityIo<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(context)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    /// The bytes so far are the beginning of the preface.
    Undecided,
    Http2,
    /// HTTP/1, or header blocks that are too long: nothing is looked at.
    Unguarded,
}

/// What a client sends: bytes in, bytes out. Public for the fuzz target.
#[derive(Debug)]
pub struct Frames {
    protocol: Protocol,
    blocks: Blocks,
    /// What is left of the payload of a frame that passes.
    payload_left: usize,
    /// The beginning of the preface, of a frame header, or of a header block.
    kept: Vec<u8>,
}

impl Default for Frames {
    fn default() -> Self {
        Self {
            protocol: Protocol::Undecided,
            blocks: Blocks::default(),
            payload_left: 0,
            kept: Vec::new(),
        }
    }
}

/// What the bytes at some place are.
enum Next {
    /// So many may pass.
    Pass(usize),
    /// So many are a header block that becomes this.
    Replace(usize, Vec<u8>),
    /// Too few to tell.
    Incomplete,
}

impl Frames {
    /// Takes what was read. As much of its beginning as it says may be used where it is; what comes after that has been
    /// added to `out`, or is still to come.
    pub fn take(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> usize {
        if !self.kept.is_empty() {
            let mut kept = std::mem::take(&mut self.kept);
            kept.extend_from_slice(bytes);
            self.copy(&kept, out);
            return 0;
        }
        let mut passed = 0;
        while passed < bytes.len() {
            match self.next(&bytes[passed..]) {
                Next::Pass(length) => passed += length,
                Next::Replace(length, with) => {
                    out.extend_from_slice(&with);
                    self.copy(&bytes[passed + length..], out);
                    return passed;
                }
                Next::Incomplete => {
                    self.keep(&bytes[passed..], out);
                    return passed;
                }
            }
        }
        passed
    }

    /// The same, with everything added to `out`.
    fn copy(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) {
        while !bytes.is_empty() {
            let taken = match self.next(bytes) {
                Next::Pass(length) => {
                    out.extend_from_slice(&bytes[..length]);
                    length
                }
                Next::Replace(length, with) => {
                    out.extend_from_slice(&with);
                    length
                }
                Next::Incomplete => return self.keep(bytes, out),
            };
            bytes = &bytes[taken..];
        }
    }

    fn keep(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        if bytes.len() > KEPT_BYTES_MAX {
            self.protocol = Protocol::Unguarded;
            out.extend_from_slice(bytes);
        } else {
            self.kept = bytes.to_vec();
        }
    }

    fn next(&mut self, bytes: &[u8]) -> Next {
        match self.protocol {
            Protocol::Unguarded => return Next::Pass(bytes.len()),
            Protocol::Undecided => return self.preface(bytes),
            Protocol::Http2 => {}
        }
        if self.payload_left > 0 {
            let length = self.payload_left.min(bytes.len());
            self.payload_left -= length;
            return Next::Pass(length);
        }
        let Some(frame) = Frame::read(bytes) else {
            return Next::Incomplete;
        };
        if frame.kind != HEADERS {
            self.payload_left = frame.length;
            return Next::Pass(FRAME_HEADER_BYTES);
        }
        let Some((length, headers)) = Headers::read(frame, bytes) else {
            return Next::Incomplete;
        };
        let replaced = headers.and_then(|headers| {
            let block = self.blocks.replace(&headers.block)?.into();
            tracing::debug!("replaced an invalid :authority header from a client");
            Some(Headers { block, ..headers }.write())
        });
        match replaced {
            Some(frames) => Next::Replace(length, frames),
            None => Next::Pass(length),
        }
    }

    /// The preface passes whole, because hyper takes a part of it for a bad request in HTTP/1.
    fn preface(&mut self, bytes: &[u8]) -> Next {
        if bytes.starts_with(PREFACE) {
            self.protocol = Protocol::Http2;
            Next::Pass(PREFACE.len())
        } else if PREFACE.starts_with(bytes) {
            Next::Incomplete
        } else {
            self.protocol = Protocol::Unguarded;
            Next::Pass(bytes.len())
        }
    }
}

/// The head of a frame.
#[derive(Clone, Copy)]
struct Frame {
    length: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Frame {
    fn read(bytes: &[u8]) -> Option<Self> {
        let ([l0, l1, l2, kind, flags, stream @ ..], _) =
            bytes.split_first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(Self {
            length: usize::from(*l0) << 16 | usize::from(*l1) << 8 | usize::from(*l2),
            kind: *kind,
            flags: *flags,
            stream: *stream,
        })
    }
}

/// A header block, and the frames that it came in.
struct Headers<'a> {
    /// Those of the first frame.
    flags: u8,
    stream: [u8; 4],
    /// Dependency and weight, or nothing.
    priority: &'a [u8],
    block: Cow<'a, [u8]>,
}

impl<'a> Headers<'a> {
    /// Reads a HEADERS frame and those that continue it: their length, and what is in them unless they make no sense.
    /// `None` if there is not all of it.
    fn read(first: Frame, bytes: &'a [u8]) -> Option<(usize, Option<Self>)> {
        let mut length = FRAME_HEADER_BYTES + first.length;
        let payload = bytes.get(FRAME_HEADER_BYTES..length)?;
        let mut headers = Self::begin(first, payload);
        let mut flags = first.flags;
        while flags & END_HEADERS == 0 {
            let next = Frame::read(bytes.get(length..)?)?;
            if next.kind != CONTINUATION || next.stream != first.stream {
                return Some((length, None));
            }
            let start = length + FRAME_HEADER_BYTES;
            length = start + next.length;
            let payload = bytes.get(start..length)?;
            if let Some(headers) = &mut headers {
                headers.block.to_mut().extend_from_slice(payload);
            }
            flags = next.flags;
        }
        Some((length, headers))
    }

    fn begin(frame: Frame, mut payload: &'a [u8]) -> Option<Self> {
        let mut padding_bytes = 0;
        if frame.flags & PADDED != 0 {
            let (first, rest) = payload.split_first()?;
            (padding_bytes, payload) = (usize::from(*first), rest);
        }
        let priority_bytes = match frame.flags & PRIORITY {
            0 => 0,
            _ => PRIORITY_BYTES,
        };
        let (priority, rest) = payload.split_at_checked(priority_bytes)?;
        let block = rest.get(..rest.len().checked_sub(padding_bytes)?)?;
        Some(Self {
            flags: frame.flags,
            stream: frame.stream,
            priority,
            block: block.into(),
        })
    }

    /// Writes it again, without padding.
    fn write(&self) -> Vec<u8> {
        let mut frames = Vec::with_capacity(self.block.len() + 64);
        let mut rest = &self.block[..];
        let mut kind = HEADERS;
        let mut flags = self.flags & (END_STREAM | PRIORITY);
        let mut before = self.priority;
        loop {
            let taken = rest.len().min(FRAME_BYTES_MAX - before.len());
            let (part, left) = rest.split_at(taken);
            if left.is_empty() {
                flags |= END_HEADERS;
            }
            let length = (before.len() + part.len()) as u32;
            frames.extend_from_slice(&length.to_be_bytes()[1..]);
            frames.extend_from_slice(&[kind, flags]);
            frames.extend_from_slice(&self.stream);
            frames.extend_from_slice(before);
            frames.extend_from_slice(part);
            if left.is_empty() {
                return frames;
            }
            (rest, kind, flags, before) = (left, CONTINUATION, 0, &[]);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    const GOOD: &[u8] = b"\x83\x41\x04host";
    const BAD: &[u8] = b"\x83\x41\x03a/b";
    const MENDED: &[u8] = b"\x83\x41\x01x";

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
        bytes.extend([kind, flags, 0, 0, 0, 7]);
        bytes.extend(payload);
        bytes
    }

    /// What comes out of a connection whose bytes arrive in pieces of some size.
    fn passed(bytes: &[u8], size: usize) -> Vec<u8> {
        let mut frames = Frames::default();
        let mut all = Vec::new();
        for piece in bytes.chunks(size) {
            let mut out = Vec::new();
            let in_place = frames.take(piece, &mut out);
            all.extend_from_slice(&piece[..in_place]);
            all.extend(out);
        }
        all.extend(frames.kept);
        all
    }

    /// Checks all ways to cut it.
    fn becomes(bytes: &[u8], expected: &[u8]) {
        for size in 1..=bytes.len() {
            assert_eq!(passed(bytes, size), expected, "in pieces of {size}");
        }
    }

    fn connection(parts: &[Vec<u8>]) -> Vec<u8> {
        [&PREFACE[..], &frame(0x4, 0, b""), &parts.concat()].concat()
    }

    #[test]
    fn what_is_right_passes_however_it_is_cut() {
        let bytes = connection(&[
            frame(HEADERS, END_HEADERS, GOOD),
            frame(0x0, END_STREAM, BAD),
            frame(HEADERS, 0, &GOOD[..3]),
            frame(CONTINUATION, END_HEADERS, &GOOD[3..]),
            frame(HEADERS, END_HEADERS | PADDED, b"\xff\x83"),
        ]);
        becomes(&bytes, &bytes);
    }

    #[test]
    fn the_preface_passes_only_whole() {
        for cut in 1..PREFACE.len() {
            let (mut frames, mut out) = (Frames::default(), Vec::new());
            assert_eq!((frames.take(&PREFACE[..cut], &mut out), out.len()), (0, 0));
            assert_eq!(frames.take(&PREFACE[cut..], &mut out), 0);
            assert_eq!(out, PREFACE);
        }
    }

    #[test]
    fn an_authority_is_replaced_however_it_is_framed() {
        let mended = frame(HEADERS, END_HEADERS | END_STREAM, MENDED);
        let padded = [&[3][..], BAD, &[0; 3]].concat();
        for frames in [
            vec![frame(HEADERS, END_HEADERS | END_STREAM, BAD)],
            vec![frame(HEADERS, END_HEADERS | END_STREAM | PADDED, &padded)],
            vec![
                frame(HEADERS, END_STREAM, &BAD[..2]),
                frame(CONTINUATION, 0, b""),
                frame(CONTINUATION, END_HEADERS, &BAD[2..]),
            ],
        ] {
            let before = frame(0x0, 0, b"data");
            let after = frame(0x0, END_STREAM, BAD);
            let bytes = connection(&[vec![before.clone()], frames, vec![after.clone()]].concat());
            becomes(&bytes, &connection(&[before, mended.clone(), after]));
        }
    }

    #[test]
    fn the_priority_stays() {
        let flags = END_HEADERS | PRIORITY;
        let bytes = connection(&[frame(HEADERS, flags, &[b"\0\0\0\0\x10", BAD].concat())]);
        let expected = frame(HEADERS, flags, &[b"\0\0\0\0\x10", MENDED].concat());
        becomes(&bytes, &connection(&[expected]));
    }

    #[test]
    fn a_long_block_is_cut_into_frames_again() {
        let mut field = b"\x00\x01a\x7f".to_vec();
        // 127 and then 20,000 in groups of seven bits.
        field.extend([0xa0, 0x9c, 0x01]);
        field.extend(vec![b'v'; 20_127]);
        let bad = [&field[..], BAD].concat();
        let (first, second) = bad.split_at(FRAME_BYTES_MAX);
        let bytes = connection(&[
            frame(HEADERS, 0, first),
            frame(CONTINUATION, END_HEADERS, second),
        ]);
        let mended = [&field[..], MENDED].concat();
        let (first, second) = mended.split_at(FRAME_BYTES_MAX);
        let expected = connection(&[
            frame(HEADERS, 0, first),
            frame(CONTINUATION, END_HEADERS, second),
        ]);
        for size in [1, 1000, bytes.len()] {
            assert!(passed(&bytes, size) == expected);
        }
    }

    #[test]
    fn http_1_and_endless_blocks_pass() {
        let request = b"GET /health HTTP/1.1\r\nHost: a,b\r\n\r\n";
        becomes(request, request);
        let mut endless = connection(&[frame(HEADERS, 0, BAD)]);
        for _ in 0..KEPT_BYTES_MAX / 1000 + 2 {
            endless.extend(frame(CONTINUATION, 0, &[0x83; 1000]));
        }
        assert!(passed(&endless, 4096) == endless);
    }

    /// A literal that is inserted into the dynamic table, where it counts as its bytes and 32 more.
    fn inserted(name: &str, value: &str) -> Vec<u8> {
        let (name_bytes, value_bytes) = (name.len() as u8, value.len() as u8);
        [
            &[0x40, name_bytes],
            name.as_bytes(),
            &[value_bytes],
            value.as_bytes(),
        ]
        .concat()
    }

    /// What `h2` makes of requests with these header blocks: the host and the header `oldest` of each.
    async fn told(blocks: &[Vec<u8>]) -> Vec<String> {
        let (client, server) = tokio::io::duplex(1 << 20);
        let settings = (0, frame(0x4, 0, b""));
        let headers = blocks
            .iter()
            .map(|block| frame(HEADERS, END_HEADERS | END_STREAM, block));
        let mut sent = PREFACE.to_vec();
        for (stream, mut frame) in [settings].into_iter().chain((1..).step_by(2).zip(headers)) {
            frame[FRAME_HEADER_BYTES - 1] = stream;
            sent.extend(frame);
        }
        let (_read, mut write) = tokio::io::split(client);
        write.write_all(&sent).await.unwrap();
        let server = h2::server::handshake(AuthorityIo::new(server));
        let mut server = server.await.unwrap();
        let mut told = Vec::new();
        for _ in blocks {
            let (request, _) = server.accept().await.unwrap().unwrap();
            let oldest = request
                .headers()
                .get("oldest")
                .map(|value| value.to_str().unwrap());
            told.push(format!("{} {oldest:?}", request.uri().host().unwrap()));
        }
        told
    }

    #[tokio::test]
    async fn an_empty_authority_in_a_full_table_evicts_nothing_that_the_client_still_has() {
        const TABLE_BYTES: usize = 4096;
        const FILLERS: u8 = 41;
        let pseudo = [0x83, 0x86, 0x84];
        let first = [&pseudo[..], b"\x01\x01h", &inserted("oldest", "here")].concat();
        let mut second = [&pseudo[..], b"\x41\x00"].concat();
        let mut bytes_left = TABLE_BYTES - (32 + 6 + 4) - (32 + 10);
        for _ in 0..FILLERS {
            second.extend(inserted("n", &"v".repeat(63)));
            bytes_left -= 32 + 1 + 63;
        }
        second.extend(inserted("n", &"v".repeat(bytes_left - 32 - 1)));
        // The newest entry is number 62, and there is one more than those in the loop.
        let (authority, oldest) = (62 + FILLERS + 1, 62 + FILLERS + 2);
        let by_index = [&pseudo[..], &[0x80 | authority, 0x80 | oldest]].concat();
        let by_name = [
            &pseudo[..],
            &[0x0f, authority - 15, 1, b'h', 0x0f, oldest - 15, 1, b'2'],
        ];
        assert_eq!(
            told(&[first, second, by_index, by_name.concat()]).await,
            [
                r#"h Some("here")"#,
                "x None",
                r#"x Some("here")"#,
                r#"h Some("2")"#
            ]
        );
    }
}
