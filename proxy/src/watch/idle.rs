//! Lets a round of progress skip the feeds in which nothing has happened.
//!
//! A subscription is idle if its client has taken all that the feed's watch on the cluster has received. The next
//! response of that watch wakes it, and a stream routes its responses in order. So an answer about the progress of a
//! stream holds for all subscriptions that are still idle on it, and a round asks that stream once in their place.

use super::stream::{Cursor, Start, Stream, Watch, Woken};
use rusd_messages::watch::StreamId;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Weak;

/// The idle subscriptions whose feeds share a stream to a member.
struct Group {
    stream: Weak<Stream>,
    /// Of all their watches.
    start: Start,
    members: usize,
}

/// The subscriptions of one client.
#[derive(Default)]
pub(super) struct Idle {
    active: BTreeSet<StreamId>,
    /// Each with the ID of its group.
    idle: HashMap<StreamId, (StreamId, Cursor)>,
    groups: BTreeMap<StreamId, Group>,
    woken: Woken,
}

impl Idle {
    /// Adds a subscription as an active one, or ends its idleness.
    pub(super) fn activate(&mut self, id: StreamId) {
        self.remove(id);
        self.active.insert(id);
    }

    pub(super) fn remove(&mut self, id: StreamId) {
        self.active.remove(&id);
        let Some((group_id, cursor)) = self.idle.remove(&id) else {
            return;
        };
        cursor.forget(id);
        self.woken.lock().remove(&id);
        if let Some(group) = self.groups.get_mut(&group_id) {
            group.members -= 1;
            if group.members == 0 {
                self.groups.remove(&group_id);
            }
        }
    }

    /// Makes an active subscription idle, if no response is ahead of its cursor. Not to be called during a round.
    pub(super) fn settle(&mut self, id: StreamId, cursor: Option<Cursor>) {
        if let Some(cursor) = cursor.filter(|_| self.active.contains(&id))
            && let Some((group_id, start)) = cursor.wake_on_next(id, &self.woken)
        {
            let group = self.groups.entry(group_id).or_insert_with(|| Group {
                stream: cursor.stream.clone(),
                start,
                members: 0,
            });
            (group.start, group.members) = (group.start.and(start), group.members + 1);
            self.active.remove(&id);
            self.idle.insert(id, (group_id, cursor));
        }
    }

    /// Activates the subscriptions that were woken, and returns them.
    pub(super) fn take_woken(&mut self) -> BTreeSet<StreamId> {
        let woken = std::mem::take(&mut *self.woken.lock());
        woken.iter().for_each(|id| self.activate(*id));
        woken
    }

    /// The groups and the active subscriptions that a new round must ask.
    pub(super) fn begin_round(
        &mut self,
        cursor_of: impl Fn(StreamId) -> Option<Cursor>,
    ) -> Vec<StreamId> {
        self.take_woken();
        for id in self.active.clone() {
            self.settle(id, cursor_of(id));
        }
        self.groups.keys().chain(&self.active).copied().collect()
    }

    pub(super) fn has_group(&self, id: StreamId) -> bool {
        self.groups.contains_key(&id)
    }

    /// Asks the stream of a group for progress through `lowest` at least. The result is None if the group or its stream
    /// is gone. Otherwise it holds for the members that [`take_woken`](Self::take_woken) does not return afterwards.
    pub(super) fn ask(
        &self,
        group: StreamId,
        lowest: i64,
    ) -> impl Future<Output = Option<i64>> + use<> {
        let group = self.groups.get(&group);
        let watch = group.and_then(|it| Some(Watch::for_progress(it.stream.upgrade()?, it.start)));
        watch.iter().for_each(|it| it.request_progress(lowest));
        async move { Some(watch?.next().await.ok()?.header?.revision) }
    }
}

impl Drop for Idle {
    fn drop(&mut self) {
        (self.idle.iter()).for_each(|(id, (_, cursor))| cursor.forget(*id));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::stream::{ALL, State};
    use super::*;
    use futures_util::FutureExt;
    use rusd_proto::etcdserverpb::{ResponseHeader, WatchResponse};
    use std::sync::Arc;

    const GROUP: StreamId = StreamId(u64::MAX);

    fn respond(stream: &Stream, watch_id: i64, revision: i64, created: bool) {
        let mut response = WatchResponse {
            watch_id,
            created,
            ..Default::default()
        };
        response.header = Some(ResponseHeader {
            revision,
            ..Default::default()
        });
        stream.lock().route(response, Ok(()), None);
    }

    fn take(watch: &mut Watch) -> bool {
        watch.next().now_or_never().is_some()
    }

    /// Subscription `n` follows the watch `n + 1`.
    fn subscribed(count: u64) -> (Arc<Stream>, Vec<Watch>, Idle) {
        let requests = tokio::sync::mpsc::unbounded_channel().0;
        let (stream, mut idle) = (
            Arc::new(Stream::new(State::new(GROUP, requests))),
            Idle::default(),
        );
        let subscribe = |id| {
            let mut watch = Watch::new(stream.clone(), Default::default());
            respond(&stream, 0, 5, true);
            assert!(take(&mut watch));
            idle.activate(id);
            idle.settle(id, Some(watch.cursor()));
            watch
        };
        let watches = (0..count).map(StreamId).map(subscribe).collect();
        (stream, watches, idle)
    }

    #[test]
    fn a_round_visits_only_the_feeds_that_had_a_response() {
        let (stream, mut watches, mut idle) = subscribed(1_000);
        assert_eq!(idle.begin_round(|_| panic!("a feed was visited")), [GROUP]);
        let answer = idle.ask(GROUP, 5);
        respond(&stream, 4, 6, false);
        respond(&stream, ALL, 7, false);
        assert_eq!(answer.now_or_never(), Some(Some(7)));
        assert_eq!(idle.take_woken(), [StreamId(3)].into());
        let unread = idle.begin_round(|_| Some(watches[3].cursor()));
        assert_eq!(unread, [GROUP, StreamId(3)]);
        assert_eq!(watches.iter_mut().map(take).filter(|it| *it).count(), 1);
        assert_eq!(idle.begin_round(|_| Some(watches[3].cursor())), [GROUP]);
    }

    #[test]
    fn the_end_of_a_watch_or_of_its_stream_wakes_its_subscriptions() {
        let (stream, mut watches, mut idle) = subscribed(3);
        idle.remove(StreamId(2));
        watches.truncate(1);
        assert_eq!(idle.take_woken(), [StreamId(1)].into());
        let answer = idle.ask(GROUP, 5);
        stream.lock().end(Some(tonic::Status::unavailable("")));
        assert_eq!(answer.now_or_never(), Some(None));
        let asked = idle.begin_round(|_| Some(watches[0].cursor()));
        assert_eq!(asked, [StreamId(0), StreamId(1)]);
    }
}
