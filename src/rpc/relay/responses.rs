//! Reads the responses of a relayed call. Only the header of each message is decoded.

use super::{LOST, Tunnel};
use crate::api::Rpc;
use crate::api::relaying::AnyRpc;
use crate::listen::memory::{SMALL_BYTES, Share};
use crate::rpc::status::error;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::ResponseHeader;
use std::sync::{Arc, OnceLock};
use tonic::{Code, Status};

/// The key of field 1, if that is a message.
const FIRST_FIELD: u8 = 0x0a;

/// See the module. Dropping it cancels the call.
pub(crate) struct Responses {
    tunnel: Arc<Tunnel>,
    rpc: AnyRpc,
    body: Incoming,
    /// Why a request of the client could not be read. That resets the call.
    unreadable: Arc<OnceLock<EtcdError>>,
    unread: Bytes,
    rest_bytes: usize,
}

impl Responses {
    pub(super) fn new(
        tunnel: Arc<Tunnel>,
        rpc: AnyRpc,
        body: Incoming,
        unreadable: Arc<OnceLock<EtcdError>>,
    ) -> Self {
        Self {
            tunnel,
            rpc,
            body,
            unreadable,
            unread: Bytes::new(),
            rest_bytes: 0,
        }
    }

    /// The start of the next message, with this member's ID in its header. None if the call has succeeded.
    pub(crate) async fn begin(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        if !self.await_message().await? {
            return Ok(None);
        }
        let [0, a, b, c, d] = self.exactly(5).await?[..] else {
            return Err(LOST);
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let start = self.exactly(length.min(SMALL_BYTES)).await?;
        self.rest_bytes = length - start.len();
        let (relay, peer) = (&self.tunnel.relay, self.tunnel.member.0);
        let depth = usize::from(self.rpc == AnyRpc::Etcd(Rpc::RangeStream));
        let Some((start, revision)) =
            replace_member(&start, depth, peer, relay.api.context().member.0)
        else {
            return Ok(Some(start));
        };
        relay.raise_floor(revision);
        Ok(Some(start))
    }

    /// What is left of the current message.
    pub(crate) fn rest_bytes(&self) -> usize {
        self.rest_bytes
    }

    /// The next piece of that.
    pub(crate) async fn piece(&mut self) -> Result<Bytes, EtcdError> {
        let piece = self.up_to(self.rest_bytes).await?;
        self.rest_bytes -= piece.len();
        Ok(piece)
    }

    /// The whole message that began with `start`. Each piece counts as progress of `share`.
    pub(crate) async fn complete(
        &mut self,
        mut start: Vec<u8>,
        share: &Share,
    ) -> Result<Vec<u8>, EtcdError> {
        start.reserve_exact(self.rest_bytes);
        while self.rest_bytes > 0 {
            start.extend_from_slice(&self.piece().await?);
            share.moved();
        }
        Ok(start)
    }

    async fn exactly(&mut self, bytes: usize) -> Result<Vec<u8>, EtcdError> {
        let mut all = Vec::with_capacity(bytes);
        while all.len() < bytes {
            let piece = self.up_to(bytes - all.len()).await?;
            all.extend_from_slice(&piece);
        }
        Ok(all)
    }

    async fn up_to(&mut self, bytes: usize) -> Result<Bytes, EtcdError> {
        match self.fill().await? {
            true => Ok(self.unread.split_to(bytes.min(self.unread.len()))),
            false => Err(LOST),
        }
    }

    /// Ends an idle stream that clients resume, once its peer may be frozen. Pings take longer than a short lease.
    async fn await_message(&mut self) -> Result<bool, EtcdError> {
        if !matches!(self.rpc, AnyRpc::Etcd(Rpc::Watch | Rpc::LeaseKeepAlive)) {
            return self.fill().await;
        }
        let interval = self.tunnel.relay.api.context().limits.election_timeout / 2;
        loop {
            match tokio::time::timeout(interval, self.fill()).await {
                Ok(filled) => return filled,
                Err(_) if self.tunnel.has_leader_changed() => return Err(LOST),
                Err(_) => {}
            }
        }
    }

    /// Waits for unread data. False if the call has succeeded.
    async fn fill(&mut self) -> Result<bool, EtcdError> {
        while self.unread.is_empty() {
            let Some(Ok(frame)) = self.body.frame().await else {
                return Err(self.unreadable.get().cloned().unwrap_or(LOST));
            };
            match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() == Code::Ok => return Ok(false),
                Some(status) => return Err(error(status)),
                None => self.unread = frame.into_data().map_err(|_| LOST)?,
            }
        }
        Ok(true)
    }
}

/// Replaces the member in the header at the start of a message, and returns the header's revision too. The header is
/// nested in `depth` other messages. None if there is no header of `old`.
fn replace_member(start: &[u8], depth: usize, old: u64, new: u64) -> Option<(Vec<u8>, i64)> {
    let mut content = start.strip_prefix(&[FIRST_FIELD])?;
    let length = usize::try_from(decode_varint(&mut content).ok()?).ok()?;
    let (replaced, revision) = match depth.checked_sub(1) {
        Some(depth) => replace_member(content, depth, old, new)?,
        None => {
            let (header, rest) = content.split_at_checked(length)?;
            let mut header = ResponseHeader::decode(header)
                .ok()
                .filter(|it| it.member_id == old)?;
            header.member_id = new;
            ([&header.encode_to_vec(), rest].concat(), header.revision)
        }
    };
    let length = length
        .checked_add(replaced.len())?
        .checked_sub(content.len())?;
    let mut field = vec![FIRST_FIELD];
    encode_varint(length as u64, &mut field);
    field.extend(replaced);
    Some((field, revision))
}
