//! How tonic reads and writes the messages of one call.

use bytes::{Buf, BufMut, Bytes};
use rusd_api::marshalled::Reply;
use rusd_proto::codec::{count_received, count_sent};
use tonic::Status;
use tonic::codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::Grpc;

/// The limit and the compression of a call's messages.
#[derive(Clone, Copy)]
pub(super) struct Framing {
    /// The size of the largest request.
    pub(super) bytes_max: usize,
    pub(super) is_compressed: bool,
}

impl Framing {
    /// tonic's server for one call.
    pub(super) fn server<C: Codec>(self, codec: C) -> Grpc<C> {
        let server = Grpc::new(codec)
            .max_decoding_message_size(self.bytes_max)
            .max_encoding_message_size(i32::MAX as usize);
        match self.is_compressed {
            true => server
                .accept_compressed(CompressionEncoding::Gzip)
                .send_compressed(CompressionEncoding::Gzip),
            false => server,
        }
    }
}

/// The codec of the calls that have a [handler](rusd_api::Rpc::handler). It counts bytes as the typed codec does.
pub(super) struct Marshalled;

impl Codec for Marshalled {
    type Encode = Box<dyn Reply>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Marshalled {
    type Item = Box<dyn Reply>;
    type Error = Status;

    fn encode(&mut self, reply: Box<dyn Reply>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let message = reply.marshal();
        count_sent(message.len());
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Marshalled {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        count_received(buffer.remaining());
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
