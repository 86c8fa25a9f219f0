//! Accepts a ClientHello whose server name (SNI) is not a valid DNS name, such as `etcd:2379` or `etcd.1`.
//!
//! A member has one certificate per port and never uses the name. Go accepts any name. rustls 0.23 aborts the
//! handshake and has no option for it, so the extension is hidden from rustls:
//!
//! 1. [`HidingIo`] swaps the extension's type with a private one, which rustls ignores.
//! 2. The transcript hash of [`cipher_suites`] swaps the types back. So does the verifier for a TLS 1.2 client
//!    signature, which covers the transcript itself.
//!
//! The swap is its own inverse, so both sides authenticate the bytes that the client sent. If the two steps ever
//! disagree, the handshake fails. A connection with a valid name or with none is not changed, and uses rustls' own
//! cipher suites. Delete the swap when rustls can ignore an invalid name.
//!
//! rustls does not list the extensions of a ClientHello, so [`HidingIo`] also notes whether they are a browser's.

use super::attempt::Attempt;
use rustls::crypto::hash::{self, Hash, HashAlgorithm};
use rustls::crypto::{CipherSuiteCommon, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const RECORD_HEADER_BYTES: usize = 5;
/// The longest record that is not encrypted (RFC 8446, 5.1).
const RECORD_BYTES_MAX: usize = 1 << 14;
const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type from the range for private use.
const HIDDEN: [u8; 2] = [0xff, 0x5e];
const ENCRYPTED_CLIENT_HELLO: [u8; 2] = [0xfe, 0x0d];

/// Splits off a field that begins with its length in `width` bytes.
fn field(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(
        length
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
    )
}

/// The offset of each extension in the ClientHello that `messages` begins with. None if there is no complete one.
fn extensions(messages: &[u8]) -> Option<Vec<usize>> {
    let (hello, later) = field(messages.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    let version_and_random = 34;
    let (_session, rest) = field(hello.get(version_and_random..)?, 1)?;
    let (_cipher_suites, rest) = field(rest, 2)?;
    let (_compression, rest) = field(rest, 1)?;
    let (mut list, []) = field(rest, 2)? else {
        return None;
    };
    let mut offsets = Vec::new();
    while !list.is_empty() {
        offsets.push(messages.len() - later.len() - list.len());
        (_, list) = field(list.get(SERVER_NAME.len()..)?, 2)?;
    }
    Some(offsets)
}

/// The server name of a ClientHello, if rustls would reject it.
fn invalid_name(hello: &[u8]) -> Option<&[u8]> {
    let mut offsets = extensions(hello)?.into_iter();
    let extension = offsets.find_map(|offset| hello.get(offset..)?.strip_prefix(&SERVER_NAME))?;
    let (names, _) = field(field(extension, 2)?.0, 2)?;
    let host_name_type = [0];
    let (name, _) = field(names.strip_prefix(&host_name_type)?, 2)?;
    ServerName::try_from(name).is_err().then_some(name)
}

/// Browsers send placeholder extensions: GREASE (RFC 8701), or an encrypted ClientHello. HTTP libraries send neither
/// by default. Any client can, so the result must never grant access.
fn is_of_browser(hello: &[u8]) -> bool {
    let offsets = extensions(hello).unwrap_or_default().into_iter();
    offsets
        .filter_map(|offset| hello.get(offset..)?.first_chunk().copied())
        .any(|[high, low]| {
            [high, low] == ENCRYPTED_CLIENT_HELLO || (high == low && low & 0xf == 0xa)
        })
}

/// Handshake messages with the two extension types swapped, if the first message is a ClientHello.
pub(super) fn swapped(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut messages = Cow::Borrowed(messages);
    for offset in extensions(&messages).unwrap_or_default() {
        let extension = messages.to_mut().get_mut(offset..);
        match extension.and_then(<[u8]>::first_chunk_mut) {
            Some(kind) if *kind == SERVER_NAME => *kind = HIDDEN,
            Some(kind) if *kind == HIDDEN => *kind = SERVER_NAME,
            _ => {}
        }
    }
    messages
}

/// A client's connection, with an invalid server name hidden. A ClientHello that spans records is left as it is.
pub(super) struct HidingIo<S> {
    io: S,
    attempt: Arc<Attempt>,
    /// The record that is being read or, once `is_complete`, the part of it that is not passed on yet.
    record: Vec<u8>,
    is_complete: bool,
    /// At zero, reads go straight to `io`.
    records_left: u8,
}

impl<S: AsyncRead + Unpin> HidingIo<S> {
    pub(super) fn new(io: S, attempt: Arc<Attempt>) -> Self {
        Self {
            io,
            attempt,
            record: Vec::new(),
            is_complete: false,
            // After a HelloRetryRequest the client sends ChangeCipherSpec and a second ClientHello.
            records_left: 3,
        }
    }

    /// Bytes that `record` still lacks. Zero for anything that is not a plain-text record: rustls judges that.
    fn missing(&self) -> usize {
        let length = match *self.record.as_slice() {
            [HANDSHAKE | CHANGE_CIPHER_SPEC, 3, _, high, low, ..] => {
                usize::from(u16::from_be_bytes([high, low]))
            }
            [] | [HANDSHAKE | CHANGE_CIPHER_SPEC, ..] => 0,
            _ => return 0,
        };
        match length {
            ..=RECORD_BYTES_MAX => RECORD_HEADER_BYTES + length - self.record.len(),
            _ => 0,
        }
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; 2048];
        while let missing @ 1.. = self.missing() {
            let mut part = ReadBuf::new(&mut bytes[..missing.min(2048)]);
            ready!(Pin::new(&mut self.io).poll_read(cx, &mut part))?;
            if part.filled().is_empty() {
                break;
            }
            self.record.extend_from_slice(part.filled());
        }
        if let [HANDSHAKE, _, _, _, _, messages @ ..] = self.record.as_mut_slice() {
            if is_of_browser(messages) {
                self.attempt.note_browser();
            }
            if let Some(name) = invalid_name(messages) {
                self.attempt.hide_server_name(name);
            }
            if self.attempt.hides_server_name() {
                let hidden = swapped(messages).into_owned();
                messages.copy_from_slice(&hidden);
            }
        }
        // The first record decides, because the transcript hash is chosen then.
        self.records_left = match self.attempt.hides_server_name() {
            true => self.records_left - 1,
            false => 0,
        };
        self.is_complete = true;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HidingIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_complete {
            if self.records_left == 0 {
                return Pin::new(&mut self.io).poll_read(cx, buf);
            }
            ready!(self.poll_record(cx))?;
        }
        let length = buf.remaining().min(self.record.len());
        let rest = self.record.split_off(length);
        buf.put_slice(&self.record);
        self.is_complete = !rest.is_empty();
        self.record = rest;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HidingIo<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The default cipher suites, with a transcript hash that undoes the swap.
pub(super) fn cipher_suites() -> Vec<SupportedCipherSuite> {
    // rustls wants static references. They are leaked once per process.
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
        let common = |own: &CipherSuiteCommon| CipherSuiteCommon {
            hash_provider: Box::leak(Box::new(Restoring(own.hash_provider))),
            ..*own
        };
        let wrap = |suite: &SupportedCipherSuite| match *suite {
            SupportedCipherSuite::Tls12(own) => {
                let common = common(&own.common);
                SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                    common,
                    ..*own
                })))
            }
            SupportedCipherSuite::Tls13(own) => {
                let common = common(&own.common);
                SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                    common,
                    ..*own
                })))
            }
        };
        aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().map(wrap).collect()
    });
    SUITES.clone()
}

/// A hash function or a running hash. rustls feeds it whole handshake messages.
struct Restoring<T>(T);

impl Hash for Restoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn hash::Context> {
        Box::new(Restoring(self.0.start()))
    }

    fn hash(&self, messages: &[u8]) -> hash::Output {
        self.0.hash(&swapped(messages))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl hash::Context for Restoring<Box<dyn hash::Context>> {
    fn fork_finish(&self) -> hash::Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn hash::Context> {
        Box::new(Restoring(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> hash::Output {
        self.0.finish()
    }

    fn update(&mut self, messages: &[u8]) {
        self.0.update(&swapped(messages));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn prefixed(width: usize, bytes: &[u8]) -> Vec<u8> {
        [&(bytes.len() as u32).to_be_bytes()[4 - width..], bytes].concat()
    }

    /// A record with a ClientHello that has one extension.
    fn record(kind: [u8; 2], name: &str) -> Vec<u8> {
        let names = prefixed(2, &[vec![0], prefixed(2, name.as_bytes())].concat());
        let list = prefixed(2, &[kind.to_vec(), prefixed(2, &names)].concat());
        let body = [&[3; 34][..], &[0, 0, 2, 0x13, 1, 1, 0], &list].concat();
        let hello = [vec![CLIENT_HELLO], prefixed(3, &body)].concat();
        [vec![HANDSHAKE, 3, 1], prefixed(2, &hello)].concat()
    }

    /// What rustls reads of `sent`, which arrives in pieces of `piece` bytes.
    fn passed_on(sent: &[u8], piece: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(piece);
        let (mut io, mut read) = (HidingIo::new(server, Arc::default()), Vec::new());
        let write = async move { client.write_all(sent).await };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let both = async { tokio::try_join!(write, io.read_to_end(&mut read)) };
        runtime.block_on(both).unwrap();
        read
    }

    #[test]
    fn only_an_invalid_name_is_hidden_and_in_both_hellos() {
        let flights = |kind, name| {
            let change_cipher_spec = vec![CHANGE_CIPHER_SPEC, 3, 3, 0, 1, 1];
            [
                record(kind, name),
                change_cipher_spec,
                record(kind, name),
                b"more".to_vec(),
            ]
            .concat()
        };
        for (name, kind) in [
            ("a:1", HIDDEN),
            ("a.1", HIDDEN),
            ("a.b", SERVER_NAME),
            ("10.0.0.1", SERVER_NAME),
        ] {
            for piece in [1, 7, 4096] {
                assert_eq!(
                    passed_on(&flights(SERVER_NAME, name), piece),
                    flights(kind, name),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn a_browser_is_recognized_by_a_placeholder_extension() {
        for (kind, is_browser) in [
            ([0x0a, 0x0a], true),
            ([0xfa, 0xfa], true),
            (ENCRYPTED_CLIENT_HELLO, true),
            ([0x1a, 0x2a], false),
            ([0x00, 0x0a], false),
            (SERVER_NAME, false),
        ] {
            let hello = &record(kind, "a.b")[RECORD_HEADER_BYTES..];
            assert_eq!(is_of_browser(hello), is_browser, "{kind:x?}");
            assert!(!is_of_browser(&hello[..hello.len() - 1]));
        }
    }

    proptest! {
        #[test]
        fn the_hash_sees_what_was_sent_also_of_a_damaged_hello(at in 0..64_usize, byte: u8, length in 5..100_usize) {
            let mut sent = record(SERVER_NAME, "etcd:2379");
            sent[at] = byte;
            sent.truncate(length);
            let read = passed_on(&sent, 16);
            prop_assert!(read == sent || swapped(&read[5..]) == &sent[5..]);
        }
    }
}
