//! Keeps serializable reads from going back in time when they reach different members.

use crate::cluster::{Call, Cluster};
use crate::methods::{DELETE_RANGE, PUT, RANGE, RANGE_STREAM, TXN};
use crate::wire;
use bytes::Bytes;
use http::HeaderMap;
use http::uri::PathAndQuery;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tonic::Status;

/// Any unary response of the KV service.
#[derive(prost::Message)]
struct AnyResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

pub struct ReadOrder {
    cluster: Arc<Cluster>,
    /// The highest revision in a response so far, or 0.
    newest: AtomicI64,
}

impl ReadOrder {
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            newest: AtomicI64::new(0),
        }
    }

    pub fn covers(path: &str) -> bool {
        [RANGE, RANGE_STREAM, PUT, DELETE_RANGE, TXN].contains(&path)
    }

    /// Repeats a stale read on the other members, and then as a linearizable read. The first read is linearizable
    /// too, because clients may have seen any revision before the proxy started.
    pub async fn call(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        mut request: Bytes,
    ) -> Result<(Option<Bytes>, Call), Status> {
        // A stream has its revision in its last response, which is too late to repeat it.
        let is_unary = path != RANGE_STREAM;
        let floor = self.newest.load(Ordering::Relaxed);
        let (path, headers) = (&path, &headers);
        let attempt = |turn, request| async move {
            let call = self
                .cluster
                .start(turn, path.clone(), headers.clone(), request);
            let mut call = call.await?;
            Ok::<_, Status>((call.message().await?, call))
        };
        if let Some(linearizable) = linearized(path.as_str(), &request)? {
            for turn in self.cluster.turns().filter(|_| floor > 0 && is_unary) {
                let started = attempt(turn, request.clone()).await?;
                if self.observe(started.0.as_ref())? >= floor {
                    return Ok(started);
                }
            }
            request = linearizable;
        }
        let started = attempt(self.cluster.turn(), request).await?;
        self.observe(started.0.as_ref().filter(|_| is_unary))?;
        Ok(started)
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
                Some(Request::RequestRange(range)) => std::mem::take(&mut range.serializable),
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
