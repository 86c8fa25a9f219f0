//! What the hub keeps of a compacted history, and for whom.

use crate::support::{Rig, on_wire};
use rusd_messages::watch::{Seen, SinkLimits, StreamId, StreamRequest, WatchDemand};
use rusd_proto::etcdserverpb::WatchCreateRequest;
use rusd_watch::{HubConfig, limits};
use std::sync::Arc;

const NEWEST: i64 = 11;

/// Two streams with a queue of one response. Their watchers need revision 2, and the history is compacted.
fn behind(ring_revisions: usize) -> (Rig, Arc<WatchDemand>) {
    let mut config = HubConfig::new(1_000_000, 7);
    (config.page_bytes, config.ring_revisions) = (1, ring_revisions);
    let (mut rig, demand) = (Rig::new(config), Arc::<WatchDemand>::default());
    rig.hub.hold_history(demand.clone());
    for stream in [0, 1] {
        rig.open(
            stream,
            SinkLimits {
                responses: 1,
                ..limits::SINK
            },
            0,
        );
        let request = WatchCreateRequest {
            key: "k".into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let seen = Seen {
            revision: 1,
            compacted_revision: -1,
        };
        rig.hub
            .request(StreamId(stream), StreamRequest::Create { request, seen });
    }
    // The hub hears of a compaction before the revisions of its batch.
    demand.holds().open_compaction(1..=NEWEST);
    rig.hub.compacted(NEWEST);
    assert_eq!(demand.holds().oldest(), Some(2));
    for _ in 2..=NEWEST {
        let revision = rig.store.commit(&[("k".to_owned(), false)]);
        rig.hub.committed(vec![rig.store.told(revision, true)]);
    }
    rig.settle();
    (rig, demand)
}

/// Reads up to `count` responses, from a store that has only what is held. Returns their events, and whether the watch
/// has ended as compacted.
fn read(rig: &mut Rig, demand: &WatchDemand, stream: u64, count: usize) -> (usize, bool) {
    let (mut events, mut is_lost) = (0, false);
    for _ in 0..count {
        for response in rig.read(stream, 1) {
            let (response, _) = on_wire(response);
            events += response.events.len();
            is_lost |= response.compact_revision != 0;
        }
        rig.settle();
        let from = rig.asked.map(|it| it.from_revision);
        let is_held = demand.holds().oldest().is_some_and(|it| Some(it) <= from);
        rig.store.compacted = if is_held { -1 } else { NEWEST };
        rig.answer();
        rig.settle();
    }
    (events, is_lost)
}

#[test]
fn w_07_a_watcher_that_reads_outlasts_a_compaction_and_a_stalled_one_does_not() {
    let (mut rig, demand) = behind(1);
    rig.hub.tick(0);
    rig.hub.tick(limits::STALLED_MS - 1);
    assert_eq!(read(&mut rig, &demand, 0, 3), (2, false));
    assert_eq!(demand.holds().oldest(), Some(2));
    rig.hub.tick(limits::STALLED_MS);
    assert_eq!(demand.holds().oldest(), Some(5));
    assert_eq!(read(&mut rig, &demand, 1, 20), (0, true));
    assert_eq!(read(&mut rig, &demand, 0, 20), (8, false));
    assert_eq!(rig.hub.next_tick_ms(), Some(0));
    rig.hub.tick(limits::STALLED_MS + 1);
    assert_eq!(demand.holds().oldest(), None);
    assert_ne!(rig.hub.next_tick_ms(), Some(0));
}

#[test]
fn w_07_without_a_hold_only_the_ring_serves_compacted_revisions() {
    for (ring_revisions, outcome) in [(1, (0, true)), (100, (10, false))] {
        let (mut rig, demand) = behind(ring_revisions);
        demand.holds().end_compactions();
        rig.hub.compacted(NEWEST);
        assert_eq!(read(&mut rig, &demand, 0, 20), outcome);
    }
}
