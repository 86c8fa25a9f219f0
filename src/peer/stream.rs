//! The streams between members. The one who receives dials, and the other writes frames into its answer for as long as
//! the connection holds (PP-12).

use super::frame::{Frame, FrameError};
use super::{appends, messages, metrics};
use crate::listen::eager::{self, Poller};
use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame as BodyFrame};
use prometheus::IntCounter;
use rusd_messages::MemberId;
use rusd_messages::cells::outbox::{Link, LinkReader};
use rusd_proto::raftpb::Message;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior, interval};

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

#[derive(Debug)]
enum Encoder {
    Messages,
    Appends(appends::Encoder),
}

impl Encoder {
    fn message(&mut self, message: &Message, out: &mut BytesMut) {
        match self {
            Self::Messages => messages::encode(message, out),
            Self::Appends(encoder) => encoder.message(message, out),
        }
    }

    fn heartbeat(&mut self, out: &mut BytesMut) {
        match self {
            Self::Messages => messages::encode_heartbeat(out),
            Self::Appends(encoder) => encoder.heartbeat(out),
        }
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
    pub fn new(kind: Kind, to: MemberId, reader: LinkReader) -> Self {
        let poller = eager::poller();
        if let Some(poller) = &poller {
            reader.flush_with(poller.clone().into());
        }
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            reader,
            poller,
            encoder: match kind {
                Kind::Messages => Encoder::Messages,
                Kind::Appends => Encoder::Appends(appends::Encoder::default()),
            },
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
        let mut out = BytesMut::new();
        while this.heartbeat.poll_tick(context).is_ready() {
            this.encoder.heartbeat(&mut out);
        }
        while out.len() < CHUNK_BYTES {
            match this.reader.poll_next(context) {
                Poll::Ready(Some(message)) => this.encoder.message(&message, &mut out),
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
        this.sent_bytes.inc_by(out.len() as u64);
        Poll::Ready(Some(Ok(BodyFrame::data(out.freeze()))))
    }
}

/// Reads what another member writes on a stream.
#[derive(Debug)]
pub struct Incoming {
    buffer: BytesMut,
    decoder: Decoder,
}

#[derive(Debug)]
enum Decoder {
    Messages,
    Appends(appends::Decoder),
}

impl Incoming {
    /// A new stream between two members.
    pub fn new(kind: Kind, from: MemberId, to: MemberId) -> Self {
        let decoder = match kind {
            Kind::Messages => Decoder::Messages,
            Kind::Appends => Decoder::Appends(appends::Decoder::new(from, to, MESSAGE_BYTES_MAX)),
        };
        Self {
            buffer: BytesMut::new(),
            decoder,
        }
    }

    /// More bytes have arrived.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next frame that has arrived whole.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        match &mut self.decoder {
            Decoder::Messages => messages::decode(&mut self.buffer, MESSAGE_BYTES_MAX),
            Decoder::Appends(decoder) => decoder.decode(&mut self.buffer),
        }
    }
}
