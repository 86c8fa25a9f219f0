//! What watches that resume from different revisions cost, counted in the records that are read for them.

use crate::support::{Rig, on_wire};
use rusd_messages::watch::{Seen, StreamId, StreamRequest};
use rusd_proto::etcdserverpb::WatchCreateRequest;
use rusd_watch::{HubConfig, limits};

const RECORDS: i64 = 10_000;

/// A history of one record for each revision, in pages of about 20. Only the last record has the key `last`.
fn rig(streams: u64) -> Rig {
    let mut config = HubConfig::new(1000, 7);
    config.page_bytes = 256;
    let mut rig = Rig::new(config);
    for key in (1..RECORDS).map(|_| "other").chain(["last"]) {
        rig.store.commit(&[(key.to_owned(), false)]);
    }
    rig.hub.lagged(rig.store.revision());
    (0..streams).for_each(|stream| rig.open(stream, limits::SINK, 0));
    rig
}

fn resume(rig: &mut Rig, stream: u64, start_revision: i64) {
    let request = WatchCreateRequest {
        key: "last".into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let seen = Seen {
        revision: 0,
        compacted_revision: -1,
    };
    rig.hub
        .request(StreamId(stream), StreamRequest::Create { request, seen });
    rig.settle();
}

/// Answers the hub's request, and returns the records of the page.
fn read_page(rig: &mut Rig) -> Option<usize> {
    let records = rig.store.page(&rig.asked?).unwrap().revisions.len();
    rig.answer();
    rig.settle();
    Some(records)
}

fn events(rig: &mut Rig, stream: u64) -> usize {
    let responses = rig.read(stream, usize::MAX).into_iter();
    responses.map(|it| on_wire(it).0.events.len()).sum()
}

#[test]
fn w_18_watches_from_different_revisions_share_their_reads() {
    const WATCHES: u64 = 20;
    for (streams, stride) in [(1, 1), (1, 7), (4, 19), (WATCHES, 7)] {
        let mut rig = rig(streams);
        for n in 1..=WATCHES {
            let place = (n * stride % WATCHES) as i64;
            resume(&mut rig, n % streams, 2 + place * RECORDS / WATCHES as i64);
        }
        let records: usize = std::iter::from_fn(|| read_page(&mut rig)).sum();
        let sent: usize = (0..streams).map(|stream| events(&mut rig, stream)).sum();
        assert_eq!(sent, WATCHES as usize);
        assert!(
            records <= RECORDS as usize * 3 / 2,
            "{records} records for {streams} streams"
        );
    }
}

#[test]
fn w_18_a_short_replay_does_not_wait_for_a_long_one() {
    for stream in [0, 1] {
        let mut rig = rig(2);
        resume(&mut rig, 0, 2);
        resume(&mut rig, stream, RECORDS);
        for _ in 0..7 {
            read_page(&mut rig).unwrap();
        }
        assert_eq!(events(&mut rig, stream), 1);
    }
}
