//! Reads the responses of a relayed call. Only the header of each message is decoded.

use super::{LOST, Tunnel, refuse};
use crate::grpc::status::error;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, pending};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use rusd_api::relaying::core::finds_no_user;
use rusd_api::{Caller, Rpc};
use rusd_net::listen::memory::{SMALL_BYTES, Share};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use std::sync::{Arc, OnceLock};
use tonic::{Code, Status};

/// The key of field 1, if that is a message.
const FIRST_FIELD: u8 = 0x0a;

/// See the module. Dropping it cancels the call.
pub(crate) struct Responses {
    tunnel: Arc<Tunnel>,
    rpc: Rpc,
    body: Incoming,
    /// Why a request of the client could not be read. That resets the call.
    unreadable: Arc<OnceLock<EtcdError>>,
    /// The floor when the call began.
    floor: i64,
    hides_user: bool,
    /// What would end the same call at this member.
    local_end: BoxFuture<'static, EtcdError>,
    unread: Bytes,
    rest_bytes: usize,
}

impl Responses {
    pub(super) fn new(
        tunnel: Arc<Tunnel>,
        rpc: Rpc,
        caller: &Caller,
        body: Incoming,
        unreadable: Arc<OnceLock<EtcdError>>,
    ) -> Self {
        Self {
            floor: tunnel.relay.floor(),
            hides_user: tunnel.hides_user(caller),
            local_end: match rpc.is_open_ended() {
                true => tunnel
                    .relay
                    .api
                    .stream_end(caller.requires_leader)
                    .fuse()
                    .boxed(),
                false => pending().boxed(),
            },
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
        if self.hides_user && self.rpc == Rpc::Watch && refuses_for_no_user(&start) {
            return Err(refuse());
        }
        let (relay, peer) = (&self.tunnel.relay, self.tunnel.member.0);
        let depth = usize::from(self.rpc == Rpc::RangeStream);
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

    /// Between two messages, ends a stream that clients resume: once this member can serve it, or once it is idle and
    /// its peer may be frozen. Pings take longer than a short lease.
    async fn await_message(&mut self) -> Result<bool, EtcdError> {
        if !self.rpc.is_resumed() {
            return self.fill().await;
        }
        let (api, rpc, floor) = (self.tunnel.relay.api.clone(), self.rpc, self.floor);
        let interval = api.context().limits.election_timeout / 2;
        while !api.with_relaying(|core, facts| core.takes_back(rpc, floor, facts)) {
            match tokio::time::timeout(interval, self.fill()).await {
                Ok(filled) => return filled,
                Err(_) if self.tunnel.has_leader_changed() => return Err(LOST),
                Err(_) => {}
            }
        }
        Err(taken_back())
    }

    /// Waits for unread data. False if the call has succeeded.
    async fn fill(&mut self) -> Result<bool, EtcdError> {
        while self.unread.is_empty() {
            let frame = tokio::select! {
                biased;
                error = &mut self.local_end => return Err(error),
                frame = self.body.frame() => frame,
            };
            let Some(Ok(frame)) = frame else {
                return Err(self.unreadable.get().cloned().unwrap_or(LOST));
            };
            match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) => return self.outcome(status).map(|()| false),
                None => self.unread = frame.into_data().map_err(|_| LOST)?,
            }
        }
        Ok(true)
    }

    fn outcome(&self, status: Status) -> Result<(), EtcdError> {
        // As in etcd, an observer that may not read gets no error.
        let is_denied = self.rpc == Rpc::Observe && status.code() == Code::Ok;
        match status.code() {
            _ if self.hides_user && (is_denied || finds_no_user(status.message())) => Err(refuse()),
            Code::Ok => Ok(()),
            _ => Err(error(status)),
        }
    }
}

fn refuses_for_no_user(watch_response: &[u8]) -> bool {
    WatchResponse::decode(watch_response).is_ok_and(|it| finds_no_user(&it.cancel_reason))
}

/// The end of a relayed stream that this member can serve again.
fn taken_back() -> EtcdError {
    EtcdError::Unreadable {
        code: rusd_proto::Code::Unavailable,
        text: "rusd: this member has stopped relaying: open the stream again".to_owned(),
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
