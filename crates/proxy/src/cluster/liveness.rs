//! Finds a member that has frozen, or whose host is lost. One probe covers all calls and watches on that member.

use super::member::Member;
use super::{Call, Caller, Cluster, LOST};
use crate::{methods, wire};
use futures_util::future::{join, join_all};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use http::uri::PathAndQuery;
use std::sync::Arc;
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
            let busy = all.iter().filter(|it| it.has_calls());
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
    loop {
        let path = PathAndQuery::from_static(methods::HEALTH);
        if let Some(connection) = member.any_connection()
            && let Ok(mut call) =
                Call::open(connection, path, Caller::default().headers(), usize::MAX)
        {
            call.send(wire::encode(&()), true);
            if !call
                .only()
                .await
                .is_err_and(|it| it.message().starts_with(LOST))
            {
                return;
            }
        }
        sleep(CONNECTION_POLL).await;
    }
}
