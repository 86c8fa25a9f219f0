//! gRPC messages with their five-byte prefix.

use bytes::{BufMut, Bytes};
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::ResponseHeader;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

pub const PREFIX_BYTES: usize = 5;
/// A request up to this size needs no share of the memory for requests.
const SMALL_BYTES: usize = 16 << 10;
/// How long a larger one may take to get its share and to arrive.
const LARGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Any response whose first field is its header.
#[derive(prost::Message)]
pub(crate) struct AnyResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}

pub fn status(error: EtcdError) -> Status {
    Status::new((error.code() as i32).into(), error.to_string())
}

pub fn is(status: &Status, error: EtcdError) -> bool {
    status.message() == error.to_string()
}

pub fn put_prefix(buffer: &mut Vec<u8>, length: usize) {
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut buffer = Vec::with_capacity(PREFIX_BYTES + length);
    put_prefix(&mut buffer, length);
    message.encode_raw(&mut buffer);
    buffer.into()
}

pub fn decode<M: Message + Default>(message: &Bytes) -> Result<M, Status> {
    unmarshal(message.slice(PREFIX_BYTES.min(message.len())..))
}

/// Decodes a message that has no prefix.
pub(crate) fn unmarshal<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| match error.to_string() {
        why if rusd_proto::txn_parts::is_too_deep(&why) => status(EtcdError::TooManyOps),
        why => Status::internal(format!("grpc: error unmarshalling message: {why}")),
    })
}

/// Cuts chunks into messages. A message that lies within one chunk is not copied.
#[derive(Default)]
pub struct Splitter {
    chunk: Bytes,
    partial: Vec<u8>,
}

fn length(message: &[u8]) -> Option<usize> {
    let [_, length @ ..] = message.first_chunk::<PREFIX_BYTES>()?;
    Some(u32::from_be_bytes(*length) as usize)
}

impl Splitter {
    /// Takes the next chunk, after [`pop`](Self::pop) has returned None.
    pub fn push(&mut self, chunk: Bytes) {
        self.chunk = chunk;
    }

    /// The next whole message. Fails with its length if that exceeds `bytes_max`.
    pub fn pop(&mut self, bytes_max: usize) -> Result<Option<Bytes>, usize> {
        if self.partial.is_empty()
            && let Some(length) = length(&self.chunk)
            && length <= bytes_max.min(self.chunk.len() - PREFIX_BYTES)
        {
            return Ok(Some(self.chunk.split_to(PREFIX_BYTES + length)));
        }
        self.fill(PREFIX_BYTES);
        match length(&self.partial) {
            Some(length) if length > bytes_max => Err(length),
            Some(length) if self.fill(PREFIX_BYTES + length) => {
                Ok(Some(std::mem::take(&mut self.partial).into()))
            }
            _ => Ok(None),
        }
    }

    /// Moves bytes to the partial message. True when it has `wanted` of them.
    fn fill(&mut self, wanted: usize) -> bool {
        let missing = wanted.saturating_sub(self.partial.len());
        let taken = self.chunk.split_to(missing.min(self.chunk.len()));
        self.partial.extend_from_slice(&taken);
        taken.len() == missing
    }
}

/// The messages of a client on one call.
pub struct Requests {
    body: Incoming,
    splitter: Splitter,
    bytes_max: usize,
    /// The bytes that large requests of all calls may hold.
    memory: Arc<Semaphore>,
}

/// A large request with its share of the memory.
struct Charged {
    message: Bytes,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl Requests {
    pub fn new(body: Incoming, bytes_max: usize, memory: Arc<Semaphore>) -> Self {
        Self {
            body,
            splitter: Splitter::default(),
            bytes_max,
            memory,
        }
    }

    /// The request of a call that has only one.
    pub async fn only(mut self) -> Result<Bytes, Status> {
        self.next()
            .await?
            .ok_or_else(|| Status::internal("the call has no request message"))
    }

    pub fn into_stream(self) -> BoxStream<'static, Result<Bytes, Status>> {
        stream::try_unfold(self, |mut this| async move {
            Ok::<_, Status>(this.next().await?.map(|it| (it, this)))
        })
        .boxed()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let message = match self.read(SMALL_BYTES.min(self.bytes_max)).await {
            Ok(message) => message,
            Err(length) => {
                let read = Box::pin(tokio::time::timeout(LARGE_TIMEOUT, self.read_large(length)));
                read.await
                    .map_err(|_| status(EtcdError::TooManyRequests))??
            }
        };
        match message {
            Some(message) if message[0] != 0 => self.inflate(&message).map(Some),
            plain => Ok(plain),
        }
    }

    /// None at the end of the body. If the body fails, the call is dropped.
    async fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, usize> {
        loop {
            if let Some(message) = self.splitter.pop(bytes_max)? {
                return Ok(Some(message));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.splitter.push(frame.into_data().unwrap_or_default()),
                _ => return Ok(None),
            }
        }
    }

    async fn read_large(&mut self, length: usize) -> Result<Option<Bytes>, Status> {
        let bytes = self.admit(length)?;
        let share = self.memory.clone().acquire_many_owned(bytes).await;
        let _share = share.map_err(|_| status(EtcdError::Stopped))?;
        let message = self.read(length).await.unwrap_or_default();
        Ok(message.map(|message| Bytes::from_owner(Charged { message, _share })))
    }

    fn admit(&self, length: usize) -> Result<u32, Status> {
        let max = self.bytes_max;
        u32::try_from(length)
            .ok()
            .filter(|_| length <= max)
            .ok_or_else(|| {
                Status::resource_exhausted(format!(
                    "trying to send message larger than max ({length} vs. {max})"
                ))
            })
    }

    fn inflate(&self, compressed: &[u8]) -> Result<Bytes, Status> {
        let mut plain = vec![0; PREFIX_BYTES];
        let length = flate2::read::GzDecoder::new(&compressed[PREFIX_BYTES..])
            .take(self.bytes_max as u64 + 1)
            .read_to_end(&mut plain)
            .map_err(|error| {
                Status::internal(format!("cannot decompress the request with gzip: {error}"))
            })?;
        let length = self.admit(length)?;
        plain[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        let share = self.memory.clone().try_acquire_many_owned(length);
        let _share = share.map_err(|_| status(EtcdError::TooManyRequests))?;
        Ok(Bytes::from_owner(Charged {
            message: plain.into(),
            _share,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_survive_every_chunk_size_until_one_is_too_large() {
        let sent = [0, 1, 18, 0, 7, 19].map(|bytes| encode(&"x".repeat(bytes)));
        let all = sent.concat();
        for size in 1..=all.len() {
            let (mut splitter, mut received) = (Splitter::default(), Vec::new());
            let ended = all.chunks(size).try_for_each(|chunk| {
                splitter.push(Bytes::copy_from_slice(chunk));
                while let Some(message) = splitter.pop(20)? {
                    received.push(message);
                }
                Ok::<_, usize>(())
            });
            assert_eq!((&received[..], ended), (&sent[..5], Err(21)));
        }
    }
}
