//! The follower's end of a lease link.

use super::wire::{self, Outcome, Query};
use super::{BATCH_MAX, PATH};
use crate::{Peers, dial};
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use rusd_messages::peers::LeaderQuestion;
use rusd_messages::{MemberId, Term};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::LeaseTimeToLiveResponse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::MissedTickBehavior;

/// Also the pause between attempts to open a link that does not work.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A link closes after so many pings without a query.
const IDLE_PINGS_MAX: u32 = 600;

/// A question, and its place among those that this member forwards.
type Asked = (LeaderQuestion, OwnedSemaphorePermit);

/// The link to one leader. It connects on demand. Dropping it makes all callers ask again.
pub(crate) struct Link {
    pub(crate) leader: MemberId,
    /// Closed while there is no connection.
    queue: mpsc::Sender<Asked>,
    opened: Instant,
    /// Set when a connection ends without any result, until one arrives. An HTTP proxy may hold back an open body.
    is_broken: Arc<AtomicBool>,
}

impl Link {
    pub(crate) fn new(leader: MemberId) -> Self {
        Self {
            leader,
            queue: mpsc::channel(1).0,
            opened: Instant::now(),
            is_broken: Arc::default(),
        }
    }

    /// Returns the question if it needs a request of its own.
    pub(crate) fn offer(&mut self, peers: &Arc<Peers>, asked: Asked) -> Result<(), Asked> {
        if query(&asked.0, Term(0)).is_none() {
            return Err(asked);
        }
        let is_broken = self.is_broken.load(Ordering::Relaxed);
        if self.queue.is_closed()
            && (!is_broken || self.opened.elapsed() >= PING_INTERVAL)
            && peers.shared().connections.is_rusd(self.leader)
        {
            // More than the questions that have a place.
            let queue_max = 4 * peers.shared().budget.clients.renewals;
            let (sender, queue) = mpsc::channel(queue_max);
            (self.queue, self.opened) = (sender, Instant::now());
            let (chunks, body) = mpsc::channel(queue_max);
            let response = connect(peers.clone(), self.leader, body);
            let outcomes = stream::once(response).flat_map(stream::iter).flatten();
            let raft = peers.vetting().status.raft.clone();
            let term = move || raft.term();
            rusd_messages::spawn(exchange(
                queue,
                chunks,
                outcomes.boxed(),
                term,
                self.is_broken.clone(),
            ));
        }
        match is_broken {
            true => Err(asked),
            false => self.queue.try_send(asked).map_err(|it| it.into_inner()),
        }
    }
}

/// Sends the request, and returns the records of its response.
async fn connect(
    peers: Arc<Peers>,
    leader: MemberId,
    mut chunks: mpsc::Receiver<Bytes>,
) -> Option<impl Stream<Item = (u64, Outcome)>> {
    let (shared, remote) = (peers.shared(), peers.remote(leader)?);
    let (url, timeout) = (remote.url()?, shared.dial_timeout);
    let request = dial::compose(
        remote.request_headers(),
        &url,
        Method::POST,
        PATH,
        Bytes::new(),
    )
    .ok()?;
    let frames = stream::poll_fn(move |task| chunks.poll_recv(task)).map(|it| Ok(Frame::data(it)));
    let mut connection = dial::connect(&shared.identity.connector, &url, timeout)
        .await
        .ok()?;
    let response = connection.send_request(request.map(|_| StreamBody::new(frames)));
    let response = tokio::time::timeout(timeout, response).await.ok()?.ok()?;
    let is_accepted = response.status() == StatusCode::OK;
    is_accepted.then(|| {
        wire::read(
            response.into_body(),
            PING_INTERVAL + timeout,
            Outcome::decode,
        )
    })
}

/// Runs one connection. When it ends, the callers without a result ask again.
///
/// `term` is this member's present term. A leader may answer a query with a term without a round. That result
/// counts only if this member is still in the term, and so has elected no other.
async fn exchange(
    mut queue: mpsc::Receiver<Asked>,
    chunks: mpsc::Sender<Bytes>,
    mut outcomes: impl Stream<Item = (u64, Outcome)> + Unpin,
    term: impl Fn() -> Term,
    is_broken: Arc<AtomicBool>,
) {
    let (mut sent, mut batch) = (BTreeMap::<u64, (Asked, Term)>::new(), Vec::new());
    let (mut tag, mut idle_pings, mut is_heard) = (0, 0, false);
    let mut pings = tokio::time::interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while idle_pings < IDLE_PINGS_MAX {
        let mut records = Vec::new();
        tokio::select! {
            outcome = outcomes.next() => {
                let Some((tag, outcome)) = outcome else { break };
                is_heard = true;
                is_broken.store(false, Ordering::Relaxed);
                if let Some((asked, named)) = sent.remove(&tag) {
                    let counts = named == Term(0) || named == term();
                    reply(asked, if counts { outcome } else { Outcome::Retry });
                }
                continue;
            }
            _ = queue.recv_many(&mut batch, BATCH_MAX) => for asked in batch.drain(..) {
                (tag, idle_pings) = (tag + 1, 0);
                let named = term();
                records.extend(query(&asked.0, named).map(|it| it.encode(tag)));
                sent.insert(tag, (asked, named));
            },
            _ = pings.tick() => {
                idle_pings += 1;
                records.push(Query::Ping.encode(0));
            }
        }
        // An empty batch means that the link was dropped.
        if records.is_empty() || chunks.try_send(records.concat().into()).is_err() {
            break;
        }
    }
    is_broken.store(!is_heard, Ordering::Relaxed);
    queue.close();
    sent.into_values()
        .for_each(|it| reply(it.0, Outcome::Retry));
    while let Some(asked) = queue.recv().await {
        reply(asked, Outcome::Retry);
    }
}

/// None for a promotion, and for a lease's keys. Those may take megabytes, which would delay renewals.
fn query(question: &LeaderQuestion, term: Term) -> Option<Query> {
    match *question {
        LeaderQuestion::Renew { lease, .. } => Some(Query::Renew(lease, term)),
        LeaderQuestion::TimeToLive { lease, keys, .. } if !keys => {
            Some(Query::TimeToLive(lease, term))
        }
        _ => None,
    }
}

fn reply((question, _place): Asked, outcome: Outcome) {
    let found = match outcome {
        Outcome::Retry => Err(EtcdError::NotLeader),
        Outcome::NotFound => Ok(None),
        Outcome::Found { ttl, granted_ttl } => Ok(Some((ttl, granted_ttl))),
    };
    match question {
        LeaderQuestion::Renew { reply, .. } => {
            reply.send(found.map(|it| it.map_or(0, |(ttl, _)| ttl)))
        }
        LeaderQuestion::TimeToLive { lease, reply, .. } => {
            let response = |(ttl, granted_ttl)| LeaseTimeToLiveResponse {
                id: lease.0,
                ttl,
                granted_ttl,
                ..Default::default()
            };
            reply.send(found.map(|it| it.map(response)));
        }
        LeaderQuestion::Promote { reply, .. } => reply.send(Err(EtcdError::NotLeader)),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_messages::{LeaseId, Reply};

    #[tokio::test(start_paused = true)]
    async fn no_renewal_waits_for_an_earlier_one_and_the_rest_are_repeated_when_the_link_ends() {
        let places = Arc::new(tokio::sync::Semaphore::new(3));
        let ((ask, queue), (chunks, mut body)) = (mpsc::channel(8), mpsc::channel(8));
        let (leader, mut outcomes) = mpsc::channel(8);
        let outcomes = stream::poll_fn(move |task| outcomes.poll_recv(task));
        let (enter_term, term) = tokio::sync::watch::channel(Term(4));
        let term = move || *term.borrow();
        tokio::spawn(exchange(queue, chunks, outcomes, term, Arc::default()));
        assert_eq!(body.recv().await.unwrap()[..], Query::Ping.encode(0));
        let renew = || {
            let ((reply, pending), lease) = (Reply::channel(), LeaseId(9));
            let place = places.clone().try_acquire_owned().unwrap();
            ask.try_send((LeaderQuestion::Renew { lease, reply }, place))
                .unwrap();
            pending
        };
        let record = |tag| Query::Renew(LeaseId(9), Term(4)).encode(tag);
        let (mut first, second) = (renew(), renew());
        assert_eq!(body.recv().await.unwrap(), [1, 2].map(record).concat());
        let third = renew();
        assert_eq!(body.recv().await.unwrap()[..], record(3));
        let found = Outcome::Found {
            ttl: 5,
            granted_ttl: 5,
        };
        // An unknown tag and a repeated one are ignored.
        for outcome in [(77, found), (3, found), (3, found), (2, Outcome::NotFound)] {
            leader.try_send(outcome).unwrap();
        }
        assert_eq!(
            (third.await, second.await, first.now()),
            (Ok(Ok(5)), Ok(Ok(0)), None)
        );

        // A later term voids each kind of result.
        let (fourth, fifth) = (renew(), renew());
        assert_eq!(body.recv().await.unwrap(), [4, 5].map(record).concat());
        enter_term.send(Term(5)).unwrap();
        for outcome in [(4, found), (5, Outcome::NotFound)] {
            leader.try_send(outcome).unwrap();
        }
        let repeated = Ok(Err(EtcdError::NotLeader));
        assert_eq!([fourth.await, fifth.await], [repeated.clone(), repeated]);
        drop(leader);
        assert_eq!(first.await, Ok(Err(EtcdError::NotLeader)));
        assert_eq!(places.available_permits(), 3);
    }
}
