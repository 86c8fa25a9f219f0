//! Relays the calls that a handler makes for its client.

use super::{Link, Relay, Requests, Responses, refuse};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use rusd_api::relaying::Detour;
use rusd_api::{Caller, Peer, Rpc};
use rusd_proto::EtcdError;
use std::sync::{Arc, PoisonError, Weak};

impl Detour for Relay {
    fn call(
        self: Arc<Self>,
        rpc: Rpc,
        caller: Caller,
        request: Bytes,
    ) -> BoxStream<'static, Result<Bytes, EtcdError>> {
        let link = self.shared_link(&caller.peer);
        let opened = async move {
            let tunnel = link.tunnel(rpc, &[]).await.ok_or_else(refuse)?;
            let responses = link
                .call(tunnel, rpc, &caller, Requests::One(request))
                .await?;
            Ok::<_, EtcdError>(stream::try_unfold((responses, link), next_message))
        };
        stream::once(opened).try_flatten().boxed()
    }
}

impl Relay {
    /// One link for all handlers of a client connection, so that its waiters need one tunnel.
    fn shared_link(self: &Arc<Self>, client: &Arc<Peer>) -> Arc<Link> {
        let mut links = self.detours.lock().unwrap_or_else(PoisonError::into_inner);
        let mut live = links.iter().filter_map(Weak::upgrade);
        if let Some(link) = live.find(|it| Arc::ptr_eq(&it.client, client)) {
            return link;
        }
        let link = self.link(client.clone());
        links.retain(|it| it.strong_count() > 0);
        links.push(Arc::downgrade(&link));
        link
    }
}

/// A call keeps its link, which further calls then find.
type OpenCall = (Responses, Arc<Link>);

async fn next_message(
    (mut responses, link): OpenCall,
) -> Result<Option<(Bytes, OpenCall)>, EtcdError> {
    let Some(start) = responses.begin().await? else {
        return Ok(None);
    };
    // The handler's client cannot delay this part, so the memory is always freed.
    // A whole message is then the handler's, as the result of a local read is.
    let share = &link.relay.detour_memory;
    let _reserved = match responses.rest_bytes() {
        0 => None,
        rest_bytes => share.clone().hold(start.len() + rest_bytes).await,
    };
    let message = responses.complete(start, share).await?;
    Ok(Some((message.into(), (responses, link))))
}
