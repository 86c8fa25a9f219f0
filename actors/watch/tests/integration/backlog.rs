//! What a slow client has to read, with the server's own limits.

use crate::support::{Rig, on_wire};
use rusd_messages::watch::{Seen, StreamId, StreamRequest};
use rusd_proto::etcdserverpb::WatchCreateRequest;
use rusd_watch::{HubConfig, limits};

#[test]
fn the_backlog_of_a_slow_client_comes_in_few_responses() {
    const WATCHERS: usize = 100;
    const PUTS: usize = 20;
    let mut rig = Rig::new(HubConfig::new(1000, 7));
    rig.open(0, limits::SINK, 0);
    for _ in 0..WATCHERS {
        let request = WatchCreateRequest {
            key: "k".into(),
            ..WatchCreateRequest::default()
        };
        let seen = Seen {
            revision: 0,
            compacted_revision: -1,
        };
        rig.hub
            .request(StreamId(0), StreamRequest::Create { request, seen });
        rig.settle();
        rig.read(0, 1);
    }
    for _ in 0..PUTS {
        let revision = rig.store.commit(&[("k".to_owned(), false)]);
        rig.hub.committed(vec![rig.store.told(revision, false)]);
        rig.settle();
    }
    let (mut responses, mut events) = (0, 0);
    while let Some(response) = rig.read(0, 1).pop() {
        responses += 1;
        events += on_wire(response).0.events.len();
        rig.settle();
    }
    assert_eq!(events, WATCHERS * PUTS);
    assert!(responses <= 3 * WATCHERS, "{responses} responses");
}
