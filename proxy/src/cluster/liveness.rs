//! Finds a member that has frozen, or has lost its host or its leader. One probe covers all calls and watches on it.

use super::member::Member;
use super::{Call, Caller, Cluster, LOST, NO_CONNECTION};
use crate::{methods, wire};
use futures_util::future::{join, join_all};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a member with open calls is probed, and how long it may be silent while another member answers.
const INTERVAL: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_millis(900);
/// The same without another member. A new connection can still help, as behind a load balancer.
const LONE_INTERVAL: Duration = Duration::from_secs(5);
const LONE_SILENCE_MAX: Duration = Duration::from_secs(9);
const CONNECTION_POLL: Duration = Duration::from_millis(10);

impl Cluster {
    pub(crate) async fn leave_silent_members(self: Arc<Self>) {
        loop {
            let all = self.members.read().clone();
            let busy = all
                .iter()
                .filter(|it| it.has_calls() || it.is_leaderless.load(Relaxed));
            let interval = if all.len() > 1 {
                INTERVAL
            } else {
                LONE_INTERVAL
            };
            join(sleep(interval), join_all(busy.map(|it| check(it, &all)))).await;
        }
    }
}

async fn check(member: &Arc<Member>, all: &[Arc<Member>]) {
    member.take_heard();
    // Another member's answer also shows that it was not the proxy that stalled.
    let overtaken = async {
        sleep(SILENCE_MAX).await;
        let others = all.iter().filter(|it| !Arc::ptr_eq(it, member));
        let probes: FuturesUnordered<_> = others.map(probe).collect();
        let _or_none = timeout(LONE_SILENCE_MAX, probes.chain(stream::pending()).next()).await;
    };
    tokio::select! {
        biased;
        () = probe(member) => {}
        // The answer may be queued behind large responses.
        () = overtaken => if !member.take_heard() { member.abandon() },
    }
}

/// Returns once the member has answered, with any status. An HTTP/2 ping would not do: members limit their rate.
async fn probe(member: &Arc<Member>) {
    let request = Caller::default()
        .with_leader()
        .request(methods::HEALTH, &());
    loop {
        if let Some(connection) = member.any_connection() {
            let call = Call::start(connection, &request, usize::MAX);
            let error = async { call.await?.only().await }.await.err();
            let text = error.as_ref().map_or("", |it| it.message());
            if !text.starts_with(LOST) && text != NO_CONNECTION {
                let is_leaderless = error.is_some_and(|it| wire::is(&it, EtcdError::NoLeader));
                return member.is_leaderless.store(is_leaderless, Relaxed);
            }
        }
        sleep(CONNECTION_POLL).await;
    }
}
