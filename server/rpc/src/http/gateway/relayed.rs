//! A call of the gateway that another member answers. This member still translates the JSON.

use super::before;
use super::replies::{Answer, reserve};
use super::requests::Requests;
use crate::grpc::relay::{self, Link, Responses, Tunnel};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use rusd_api::marshalled::Reply;
use rusd_api::{CallType, Caller, Part, PartMemory, REPLY_COPIES_MAX, Rpc, check_reply};
use rusd_net::listen::memory::{Call, Share};
use rusd_proto::EtcdError;
use std::sync::Arc;

/// A response as the other member has encoded it.
struct Encoded(Vec<u8>);

impl Reply for Encoded {
    fn size_bytes(&self) -> usize {
        self.0.len()
    }

    fn marshal(self: Box<Self>) -> Bytes {
        self.0.into()
    }
}

pub(super) async fn answer(
    (link, tunnel): (&Arc<Link>, Arc<Tunnel>),
    rpc: Rpc,
    caller: &Caller,
    call: &Call,
    requests: Requests,
) -> Result<Answer, EtcdError> {
    let (requests, _held) = match rpc.kind() {
        CallType::BidiStream => (relay::Requests::Many(requests.all_encoded()), None),
        _ => {
            let (request, held) = before(caller.deadline, requests.one_encoded()).await??;
            (relay::Requests::One(request), held)
        }
    };
    match link.call(tunnel, rpc, caller, requests).await {
        Ok(responses) if rpc.kind() == CallType::Unary => match one(responses, call).await {
            // It would claim that a write was not applied.
            Err(error) if error == EtcdError::TooManyRequests && rpc != Rpc::Range => {
                Err(EtcdError::Timeout)
            }
            answer => answer,
        },
        Ok(responses) => Ok(many(responses, call.share().clone())),
        Err(error) => refused(rpc, error),
    }
}

/// The error of a stream is its first line.
pub(super) fn refused(rpc: Rpc, error: EtcdError) -> Result<Answer, EtcdError> {
    match rpc.kind() {
        CallType::Unary => Err(error),
        _ => Ok(Answer::Many(stream::iter([Err(error)]).boxed())),
    }
}

async fn one(mut responses: Responses, call: &Call) -> Result<Answer, EtcdError> {
    let start = responses.begin().await?.ok_or(EtcdError::Timeout)?;
    let bytes = checked_size(&start, &responses)?;
    let held = reserve(call, bytes).await?;
    let reply = Box::new(Encoded(responses.complete(start, call.share()).await?));
    // Reads the status.
    responses.begin().await?;
    Ok(Answer::One(reply, held))
}

fn many(responses: Responses, share: Arc<Share>) -> Answer {
    let parts = stream::try_unfold((responses, share), |(mut responses, share)| async move {
        let Some(start) = responses.begin().await? else {
            return Ok(None);
        };
        let bytes = checked_size(&start, &responses)?;
        let reserved = match bytes > start.len() {
            true => share.clone().hold(bytes * REPLY_COPIES_MAX).await,
            false => None,
        };
        let reply: Box<dyn Reply> = Box::new(Encoded(responses.complete(start, &share).await?));
        let memory = reserved.map_or(PartMemory::Own, PartMemory::Reserved);
        Ok(Some((Part::whole(reply, memory), (responses, share))))
    });
    Answer::Many(parts.boxed())
}

/// The size of the current message, if it fits in memory with its text.
fn checked_size(start: &[u8], responses: &Responses) -> Result<usize, EtcdError> {
    let bytes = start.len() + responses.rest_bytes();
    check_reply(bytes as u64, bytes as u64 * REPLY_COPIES_MAX as u64).map(|()| bytes)
}
