//! Keeps serializable reads from going back in time when they reach different members.

use crate::cluster::{Call, Cluster, Request};
use crate::methods::{DELETE_RANGE, PUT, RANGE, RANGE_STREAM, TXN};
use crate::wire::{self, AnyResponse};
use bytes::Bytes;
use rusd_proto::etcdserverpb::request_op::Request::RequestRange;
use rusd_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use std::sync::atomic::{AtomicI64, Ordering};
use tonic::Status;

#[derive(Default)]
pub(crate) struct ReadOrder {
    /// The highest revision in a response so far, or 0.
    newest: AtomicI64,
}

impl ReadOrder {
    pub fn covers(path: &str) -> bool {
        [RANGE, RANGE_STREAM, PUT, DELETE_RANGE, TXN].contains(&path)
    }

    /// Repeats a stale read on the other members, and then as a linearizable read. The first read is linearizable
    /// too, because clients may have seen any revision before the proxy started.
    pub async fn call(
        &self,
        cluster: &Cluster,
        mut request: Request,
    ) -> Result<(Option<Bytes>, Call), Status> {
        // A stream has its revision in its last response, which is too late to repeat it.
        let is_unary = request.path != RANGE_STREAM;
        let floor = self.newest.load(Ordering::Relaxed);
        if let Some(linearizable) = linearized(request.path.as_str(), &request.message)? {
            for turn in cluster.turns().filter(|_| floor > 0 && is_unary) {
                let mut call = cluster.forward_from(turn, &request).await?;
                let first = call.message().await?;
                if self.observe(first.as_ref())? >= floor {
                    return Ok((first, call));
                }
            }
            request.message = linearizable;
        }
        let mut call = cluster.forward(&request).await?;
        let first = call.message().await?;
        self.observe(first.as_ref().filter(|_| is_unary))?;
        Ok((first, call))
    }

    fn observe(&self, response: Option<&Bytes>) -> Result<i64, Status> {
        let response: Option<AnyResponse> = response.map(wire::decode).transpose()?;
        let revision = response
            .and_then(|it| it.header)
            .map_or(0, |it| it.revision);
        self.newest.fetch_max(revision, Ordering::Relaxed);
        Ok(revision)
    }
}

/// The linearizable form of a serializable read. None for any other request.
fn linearized(path: &str, request: &Bytes) -> Result<Option<Bytes>, Status> {
    Ok(match path {
        RANGE | RANGE_STREAM => {
            let mut range: RangeRequest = wire::decode(request)?;
            std::mem::take(&mut range.serializable).then(|| wire::encode(&range))
        }
        TXN => {
            let mut txn: TxnRequest = wire::decode(request)?;
            let linearize = |op: &mut RequestOp| match &mut op.request {
                Some(RequestRange(range)) => std::mem::take(&mut range.serializable),
                _ => false,
            };
            let is_serializable = txn
                .success
                .iter_mut()
                .chain(&mut txn.failure)
                .all(linearize);
            is_serializable.then(|| wire::encode(&txn))
        }
        _ => None,
    })
}
