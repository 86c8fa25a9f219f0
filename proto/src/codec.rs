//! The codec of the gRPC services: prost's, and it counts bytes as etcd does (P-13): of messages, as they are before
//! compression, without the frames around them.

use crate::etcdserverpb::TxnRequest;
use crate::{EtcdError, txn_parts};
use prost::Message;
use std::any::TypeId;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

static RECEIVED_BYTES: AtomicU64 = AtomicU64::new(0);
static SENT_BYTES: AtomicU64 = AtomicU64::new(0);

/// The bytes of all messages received so far.
pub fn received_bytes() -> u64 {
    RECEIVED_BYTES.load(Ordering::Relaxed)
}

/// The bytes of all messages sent so far.
pub fn sent_bytes() -> u64 {
    SENT_BYTES.load(Ordering::Relaxed)
}

/// Counts a message that is sent past the codec.
pub fn count_sent(bytes: usize) {
    SENT_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
}

/// Counts a message that is received past the codec.
pub fn count_received(bytes: usize) {
    RECEIVED_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
}

/// prost's codec, with a count.
#[derive(Debug)]
pub struct CountingCodec<T, U>(ProstCodec<T, U>);

impl<T, U> Default for CountingCodec<T, U> {
    fn default() -> Self {
        Self(ProstCodec::default())
    }
}

impl<T, U> Codec for CountingCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = CountingEncoder<T>;
    type Decoder = CountingDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        CountingEncoder(self.0.encoder())
    }

    fn decoder(&mut self) -> Self::Decoder {
        CountingDecoder(
            self.0.decoder(),
            TypeId::of::<U>() == TypeId::of::<TxnRequest>(),
        )
    }
}

/// Encodes and counts.
#[derive(Debug)]
pub struct CountingEncoder<T>(ProstEncoder<T>);

impl<T: Message> Encoder for CountingEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let room = bytes::BufMut::remaining_mut(buffer);
        self.0.encode(message, buffer)?;
        count_sent(room.saturating_sub(bytes::BufMut::remaining_mut(buffer)));
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Counts and decodes. The flag says that the message is a transaction.
#[derive(Debug)]
pub struct CountingDecoder<U>(ProstDecoder<U>, bool);

impl<U: Message + Default> Decoder for CountingDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        count_received(bytes::Buf::remaining(buffer));
        let too_many = || Err(Status::invalid_argument(EtcdError::TooManyOps.to_string()));
        if self.1 && txn_parts::are_too_many(bytes::Buf::chunk(buffer)) {
            return too_many();
        }
        match self.0.decode(buffer) {
            Err(error) if self.1 && txn_parts::is_too_deep(error.message()) => too_many(),
            decoded => decoded,
        }
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}
