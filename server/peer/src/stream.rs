//! The streams between members. The one who receives dials, and the other writes frames into its answer for as long as
//! the connection holds (PP-12).

use super::compression::{Compressor, Decompressor, Progress, Window};
use super::frame::{Frame, FrameError};
use super::{appends, messages, metrics};
use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame as BodyFrame};
use prometheus::IntCounter;
use rusd_messages::MemberId;
use rusd_messages::cells::outbox::{Link, LinkReader};
use rusd_net::listen::eager::{self, Poller};
use rusd_proto::raftpb::Message;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tracing::warn;

/// How often a link shows that it lives, whatever else it carries. Members of etcd give up after 5 s of silence.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5000 / 3);
/// What is written before the queue is looked at again, so that what is urgent need not wait for more.
const CHUNK_BYTES: usize = 64 * 1024;
/// The largest message that is taken from another member: entries of a megabyte, and one request of the largest size
/// that anybody configures.
const MESSAGE_BYTES_MAX: usize = 512 << 20;

/// What a stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// All but appended entries.
    Messages,
    /// Appended entries.
    Appends,
}

impl Kind {
    /// Both, as every pair of members has them.
    pub const ALL: [Self; 2] = [Self::Messages, Self::Appends];

    /// Its name in paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::Messages => "message",
            Self::Appends => "msgapp",
        }
    }

    /// The stream of a name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The end of the queue that it drains.
    pub fn link(self) -> Link {
        match self {
            Self::Messages => Link::Messages,
            Self::Appends => Link::Appends,
        }
    }
}

/// Writes the frames of one connection. Each method returns the bytes of its frame before compression.
#[derive(Debug)]
pub(super) struct Encoder {
    /// None on the stream of [`Kind::Messages`].
    appends: Option<appends::Encoder>,
    compressor: Option<Compressor>,
}

impl Encoder {
    pub(super) fn new(kind: Kind, compressor: Option<Compressor>) -> Self {
        Self {
            appends: (kind == Kind::Appends).then(appends::Encoder::default),
            compressor,
        }
    }

    pub(super) fn message(
        &mut self,
        mut message: Message,
        out: &mut BytesMut,
    ) -> std::io::Result<usize> {
        let packed = match &mut self.compressor {
            Some(compressor) => compressor.pack(&mut message, out)?,
            None => 0,
        };
        let start = out.len();
        match &mut self.appends {
            None => messages::encode(&message, out),
            Some(encoder) => encoder.message(&message, out),
        }
        Ok(packed + out.len() - start)
    }

    pub(super) fn heartbeat(&mut self, out: &mut BytesMut) -> usize {
        if let Some(compressor) = &self.compressor {
            compressor.skip(out);
        }
        let start = out.len();
        match &mut self.appends {
            None => messages::encode_heartbeat(out),
            Some(encoder) => encoder.heartbeat(out),
        }
        out.len() - start
    }
}

/// The body of an answer that never ends: what the queue of a member holds for this stream.
#[derive(Debug)]
pub struct Outgoing {
    reader: LinkReader,
    poller: Option<Arc<Poller>>,
    encoder: Encoder,
    heartbeat: Interval,
    sent_bytes: IntCounter,
    /// The receiver. None once this member has ended the stream itself.
    to: Option<MemberId>,
}

impl Outgoing {
    /// A stream that drains the queue of the member that asked for it.
    pub(super) fn new(encoder: Encoder, to: MemberId, reader: LinkReader) -> Self {
        let poller = eager::poller();
        if let Some(poller) = &poller {
            reader.flush_with(poller.clone().into());
        }
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            reader,
            poller,
            encoder,
            heartbeat,
            sent_bytes: metrics::SENT_BYTES.with_label_values(&[&to.to_string()]),
            to: Some(to),
        }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if let Some(to) = self.to {
            metrics::send_failed(to);
        }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        if let Some(poller) = &this.poller {
            poller.register(context.waker());
        }
        let (mut out, mut plain_bytes) = (BytesMut::new(), 0);
        while this.heartbeat.poll_tick(context).is_ready() {
            plain_bytes += this.encoder.heartbeat(&mut out);
        }
        while plain_bytes < CHUNK_BYTES {
            match this.reader.poll_next(context) {
                Poll::Ready(Some(message)) => match this.encoder.message(message, &mut out) {
                    Ok(bytes) => plain_bytes += bytes,
                    Err(error) => {
                        warn!(%error, "cannot compress entries; the peer will dial the stream again");
                        return Poll::Ready(None);
                    }
                },
                Poll::Ready(None) if out.is_empty() => {
                    this.to = None;
                    return Poll::Ready(None);
                }
                _ => break,
            }
        }
        if out.is_empty() {
            return Poll::Pending;
        }
        this.sent_bytes.inc_by(plain_bytes as u64);
        Poll::Ready(Some(Ok(BodyFrame::data(out.freeze()))))
    }
}

/// Reads what another member writes on a stream.
#[derive(Debug)]
pub struct Incoming {
    buffer: BytesMut,
    decoder: Decoder,
    decompressor: Option<Decompressor>,
    /// The bytes that were decoded and are not yet counted, as they were before compression.
    pub(super) plain_bytes: usize,
}

/// What the reader of a stream does next.
#[derive(Debug)]
pub(super) enum Next {
    Frame(Frame),
    /// It lets other tasks run, and asks again.
    Yield,
    /// It waits for more bytes.
    Wait,
}

#[derive(Debug)]
enum Decoder {
    Messages,
    Appends(appends::Decoder),
}

impl Incoming {
    /// A new stream between two members.
    pub fn new(kind: Kind, from: MemberId, to: MemberId) -> Self {
        Self::with_window(kind, from, to, None)
    }

    /// A new stream whose sender compresses entries, with any window that a member offers.
    pub fn compressed(kind: Kind, from: MemberId, to: MemberId) -> Self {
        Self::with_window(kind, from, to, Some(Window::MAX))
    }

    pub(super) fn with_window(
        kind: Kind,
        from: MemberId,
        to: MemberId,
        window: Option<Window>,
    ) -> Self {
        let decoder = match kind {
            Kind::Messages => Decoder::Messages,
            Kind::Appends => Decoder::Appends(appends::Decoder::new(from, to, MESSAGE_BYTES_MAX)),
        };
        Self {
            buffer: BytesMut::new(),
            decoder,
            decompressor: window.map(Decompressor::new),
            plain_bytes: 0,
        }
    }

    /// More bytes have arrived.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next frame that has arrived whole.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            match self.advance()? {
                Next::Frame(frame) => return Ok(Some(frame)),
                Next::Yield => {}
                Next::Wait => return Ok(None),
            }
        }
    }

    /// As [`next_frame`](Self::next_frame), but it decompresses only a bounded amount.
    pub(super) fn advance(&mut self) -> Result<Next, FrameError> {
        if let Some(decompressor) = &mut self.decompressor {
            match decompressor.advance(&mut self.buffer)? {
                Progress::Incomplete => return Ok(Next::Wait),
                Progress::Pause => return Ok(Next::Yield),
                Progress::Done => {}
            }
        }
        let buffered = self.buffer.len();
        let frame = match &mut self.decoder {
            Decoder::Messages => messages::decode(&mut self.buffer, MESSAGE_BYTES_MAX)?,
            Decoder::Appends(decoder) => decoder.decode(&mut self.buffer)?,
        };
        self.plain_bytes += buffered - self.buffer.len();
        let Some(mut frame) = frame else {
            return Ok(Next::Wait);
        };
        if let Some(decompressor) = &mut self.decompressor {
            self.plain_bytes += decompressor.restore(&mut frame)?;
        }
        Ok(Next::Frame(frame))
    }
}
