//! Streams of watches, at any member. A watch whose stream breaks goes on at another.

use super::watching::Watch;
use crate::host::Host;
use crate::member::Process;
use crate::member::message::Message;
use crate::network::{MemberNumber, Party};
use crate::planted::Planted;
use rusd_messages::watch::{
    FromStream, OpenStream, Seen, SinkReader, StreamId, StreamRequest, sink,
};
use rusd_proto::etcdserverpb::watch_create_request::FilterType;
use rusd_proto::etcdserverpb::{self as pb, ResponseHeader};
use rusd_storage::ReadAt;
use std::collections::BTreeMap;

/// Streams that are open at a member at a time.
const STREAMS_MAX: usize = 3;

/// A client's end of a stream.
struct Stream {
    member: MemberNumber,
    reader: SinkReader,
    watches: BTreeMap<i64, Watch>,
}

/// See the module.
#[derive(Default)]
pub struct Streams {
    open: BTreeMap<u64, Stream>,
    /// Watches whose stream broke, to go on with.
    broken: Vec<pb::WatchCreateRequest>,
    next_number: u64,
}

impl Streams {
    /// Does something on a stream to the member whose turn it is.
    pub fn act(&mut self, process: &Process, host: &mut Host) {
        let stream = self.any(host);
        let watches = self.open[&stream].watches.keys();
        let watches: Vec<i64> = watches.copied().collect();
        let request = match host.random.within(0..12) {
            0 => {
                let closed = self.open.remove(&stream).unwrap();
                self.broken
                    .extend(closed.watches.values().filter_map(Watch::resumed));
                return host.send(
                    Party::Clients,
                    Party::Hub,
                    Message::CloseStream(StreamId(stream)),
                );
            }
            1 | 2 => StreamRequest::Progress,
            3..6 if !watches.is_empty() => StreamRequest::Cancel {
                watch_id: host.random.pick(&watches),
            },
            _ => self.create(stream, process, host),
        };
        let stream = StreamId(stream);
        host.send(
            Party::Clients,
            Party::Hub,
            Message::FromStream(FromStream { stream, request }),
        );
    }

    /// A stream that is open, or a new one.
    fn any(&mut self, host: &mut Host) -> u64 {
        let member = host.member;
        let mut here = self.open.iter().filter(|(_, open)| open.member == member);
        if let Some((stream, _)) = here.nth(host.random.size(0..STREAMS_MAX)) {
            return *stream;
        }
        self.next_number += 1;
        let stream = StreamId(self.next_number);
        let (sink, reader, _credits) = sink(host.settings.sink);
        self.open.insert(
            stream.0,
            Stream {
                member,
                reader,
                watches: BTreeMap::new(),
            },
        );
        host.send(
            Party::Clients,
            Party::Hub,
            Message::OpenStream(OpenStream { stream, sink }),
        );
        stream.0
    }

    fn create(&mut self, stream: u64, process: &Process, host: &mut Host) -> StreamRequest {
        let is_resumed = !self.broken.is_empty();
        host.tally.add("watches resumed", is_resumed.into());
        let mut request = self.broken.pop().unwrap_or_else(|| watch_request(host));
        self.next_number += 1;
        request.watch_id = self.next_number as i64;
        let seen = Seen {
            revision: process.mvcc.shown.revision().0,
            compacted_revision: process.mvcc.shown.compacted_revision().0,
        };
        let watches = &mut self.open.get_mut(&stream).unwrap().watches;
        watches.insert(request.watch_id, Watch::new(request.clone(), seen.revision));
        request.start_revision += i64::from(is_resumed && host.has(Planted::ResumedOneOff));
        StreamRequest::Create { request, seen }
    }

    /// Reads what has come on each stream, fewer responses than so many.
    pub fn read(&mut self, responses: usize, host: &mut Host) {
        for (stream, open) in &mut self.open {
            host.member = open.member;
            open.read(*stream, host.random.size(0..responses), host);
        }
    }

    /// The process of a member is gone.
    pub fn disconnected(&mut self, member: MemberNumber) {
        for (_, stream) in self.open.extract_if(.., |_, open| open.member == member) {
            self.broken
                .extend(stream.watches.values().filter_map(Watch::resumed));
        }
    }

    /// What a watch has yet to see; None if all have seen everything.
    pub fn lack(&self, host: &Host) -> Option<String> {
        let mut watches = self
            .open
            .values()
            .flat_map(|stream| stream.watches.values());
        watches.find_map(|watch| watch.lacks(host.checks.model()))
    }
}

impl Stream {
    fn read(&mut self, stream: u64, responses: usize, host: &mut Host) {
        let mut room = false;
        for _ in 0..responses {
            let Some((response, wakes)) = self.reader.try_next() else {
                break;
            };
            room |= wakes;
            let (message, _) = response.into_message(ResponseHeader::default());
            let watch_id = message.watch_id;
            host.tally
                .add("events watched", message.events.len() as u64);
            host.note(format_args!("stream {stream} has {message:?}"));
            if watch_id == -1 {
                // Progress of all: no watch of the stream lacks anything through it.
                let watches = self.watches.values_mut();
                watches.for_each(|watch| watch.progress(&message, host.checks.model()));
            } else if let Some(watch) = self.watches.get_mut(&watch_id) {
                watch.response(&message, host.checks.model());
            }
        }
        if room {
            host.send(
                Party::Clients,
                Party::Hub,
                Message::SinkReady(StreamId(stream)),
            );
        }
    }
}

fn watch_request(host: &mut Host) -> pb::WatchCreateRequest {
    let key = host.random.pick(&["a", "b", "c", "\0"]);
    let range_end = match key {
        "\0" => "\0",
        _ => host.random.pick(&["", "", "d", "z"]),
    };
    let newest = host.checks.model().revision;
    let start_revision = match host.random.within(0..3) {
        0 => host.random.within(1..10) as i64 + (newest - 8).max(0),
        1 => host
            .random
            .within(1..u64::try_from(newest).unwrap_or(1) + 1) as i64,
        _ => 0,
    };
    let filter = host.random.pick(&[
        None,
        None,
        Some(FilterType::Noput),
        Some(FilterType::Nodelete),
    ]);
    pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision,
        prev_kv: host.random.percent(50),
        progress_notify: host.random.percent(50),
        filters: filter.map(|filter| filter as i32).into_iter().collect(),
        ..Default::default()
    }
}
