//! The lease link: one long request on which a follower forwards renewals and TTL queries to its leader.
//!
//! Both bodies stay open. The follower writes queries as they come, and the leader writes each result when it is ready.
//! So no query waits for another. This file is the leader's end, `link` the follower's, and `wire` the format.

mod link;
mod wire;

pub(super) use link::Link;

use super::remote::Remote;
use super::responses::PeerBody;
use super::server::RequestBody;
use futures_util::StreamExt;
use http::header::CONNECTION;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use rusd_api::Api;
use rusd_messages::raft::Asker;
use rusd_messages::{MemberId, Term};
use rusd_proto::Incarnation;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use wire::{Outcome, Query};

pub(super) const PATH: &str = "/rusd/leases";
/// The records of one chunk.
const BATCH_MAX: usize = 256;
/// The leader closes a link without queries or pings.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Answers the queries of a follower. At its bound, it stops reading them. It takes none after `is_admitted` fails.
pub(super) fn serve(
    api: Arc<Api>,
    (remote, process): (&Remote, Option<Incarnation>),
    is_admitted: impl Fn() -> bool + Send + 'static,
    body: impl RequestBody,
) -> Response<PeerBody> {
    // The member's next link ends this one, and so does its removal.
    let (end, ended) = tokio::sync::oneshot::channel();
    *remote
        .lease_link
        .lock()
        .unwrap_or_else(PoisonError::into_inner) = Some(end);
    let renewals_max = api.context().budget.clients.renewals;
    let sender = process.map(|it| (remote.id, it));
    let frames = wire::read(body, SILENCE_MAX, Query::decode)
        .take_while(move |_| std::future::ready(is_admitted()))
        .map(move |(tag, query)| answer(api.clone(), sender, tag, query))
        .buffer_unordered(renewals_max)
        .ready_chunks(BATCH_MAX)
        .map(|records| Ok(Frame::data(records.concat().into())))
        .take_until(ended);
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

async fn answer(
    api: Arc<Api>,
    sender: Option<(MemberId, Incarnation)>,
    tag: u64,
    query: Query,
) -> wire::Record {
    // No leader has term 0, so such a query gets a round.
    let asker = |term: Term| {
        sender.map(|(member, process)| Asker {
            member,
            process,
            term,
        })
    };
    let context = api.context();
    let outcome = match query {
        Query::Ping => Ok(Outcome::NotFound),
        Query::Renew(lease, term) => {
            context
                .renew_here(lease, asker(term))
                .await
                .map(|ttl| match ttl {
                    0 => Outcome::NotFound,
                    _ => Outcome::Found {
                        ttl,
                        granted_ttl: ttl,
                    },
                })
        }
        Query::TimeToLive(lease, term) => {
            let found = context.time_to_live_here(lease, false, asker(term)).await;
            found.map(|it| {
                it.map_or(Outcome::NotFound, |it| Outcome::Found {
                    ttl: it.ttl,
                    granted_ttl: it.granted_ttl,
                })
            })
        }
    };
    outcome.unwrap_or(Outcome::Retry).encode(tag)
}
