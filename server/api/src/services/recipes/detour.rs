//! The steps of a call that began before its member started relaying. A peer answers them, as calls of the same client.

use super::{Agent, failure};
use crate::{Rpc, refusal};
use futures_util::stream::{self, BoxStream, StreamExt};
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::{Code, EtcdError};

pub(super) type Replies<T> = BoxStream<'static, Result<T, EtcdError>>;

impl Agent {
    /// None if the step has not run, and is left to this member.
    pub(super) async fn at_peer<T: Message + Default + 'static>(
        &self,
        rpc: Rpc,
        request: &impl Message,
    ) -> Option<Result<T, EtcdError>> {
        let mut replies = self.relay(rpc, request);
        match replies.next().await? {
            // The peer does not know that the caller was proven before its token expired.
            Err(error) if error == refusal() || error.code() == Code::Unauthenticated => None,
            reply => {
                let _status = replies.next().await;
                Some(reply)
            }
        }
    }

    /// None unless a peer has created the watch.
    pub(super) async fn watch_at_peer(
        &self,
        request: &pb::WatchRequest,
    ) -> Option<Replies<pb::WatchResponse>> {
        let mut replies = self.relay::<pb::WatchResponse>(Rpc::Watch, request);
        let created = replies.next().await?.ok()?;
        (!created.canceled).then_some(replies)
    }

    /// Empty while this member follows the log.
    fn relay<T: Message + Default + 'static>(
        &self,
        rpc: Rpc,
        request: &impl Message,
    ) -> Replies<T> {
        let Some(detour) = self.api.detour() else {
            return stream::empty().boxed();
        };
        detour
            .call(rpc, self.caller.clone(), request.encode_to_vec().into())
            .map(|reply| T::decode(reply?).map_err(failure))
            .boxed()
    }
}
