//! Raft's messages on their way to the other members: a queue for each, in lanes.
//!
//! Writer: Raft, which never waits. A lane that is full refuses, and Raft hears which member did not get something; it
//! tolerates loss. Readers: the connections to that member. What travels on a connection of its own cannot be held up
//! by the rest, and within one connection the lanes go in their order, so that a heartbeat never waits behind a
//! proposal.
//!
//! ```text
//!   lane        holds                                 connection
//!   control     heartbeats, votes, read rounds        messages   \
//!   answers     to appends, heartbeats, reads         messages    | requests of their own,
//!   proposals   forwarded to the leader               messages    | while there is no such connection
//!   entries     appends                               appends    /
//! ```

use crate::{MemberId, MemoryBudget};
use prost::Message as _;
use rusd_proto::raftpb::{Message, MessageType};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::{Context, Poll, Waker};

/// What Raft's thread writes to a connection itself at most. Encoding and encrypting more is left to the link's task.
const FLUSH_BYTES_MAX: usize = 64 << 10;

const LANES: usize = 4;

/// What a message waits behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
enum Lane {
    Control = 0,
    Answers = 1,
    Proposals = 2,
    Entries = 3,
}

impl Lane {
    const ALL: [Self; LANES] = [Self::Control, Self::Answers, Self::Proposals, Self::Entries];

    fn of(message: &Message) -> Self {
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgApp) => Self::Entries,
            Ok(MessageType::MsgProp) => Self::Proposals,
            Ok(
                MessageType::MsgAppResp
                | MessageType::MsgHeartbeatResp
                | MessageType::MsgReadIndexResp,
            ) => Self::Answers,
            _ => Self::Control,
        }
    }

    /// The connection that it has to itself or shares.
    fn link(self) -> Link {
        match self {
            Self::Entries => Link::Appends,
            _ => Link::Messages,
        }
    }
}

/// How messages leave for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Link {
    /// The stream of all but appended entries.
    Messages = 0,
    /// The stream of appended entries.
    Appends = 1,
    /// A request for each message, while its stream is not there.
    Requests = 2,
}

const LINKS: usize = 3;

#[derive(Debug, Default)]
struct Queue {
    lanes: [VecDeque<Message>; LANES],
    bytes: [usize; LANES],
    /// The reader of each link, by a number that a later one replaces; None if there is none.
    attached: [Option<u64>; LINKS],
    last_reader: u64,
    wakers: [Option<Waker>; LINKS],
    /// See [`LinkReader::flush_with`].
    flushers: [Option<Waker>; LINKS],
    closed: bool,
}

impl Queue {
    fn push(&mut self, message: Message, bytes_max: &[usize; LANES]) -> bool {
        let lane = Lane::of(&message) as usize;
        let bytes = message.encoded_len();
        // One that is larger than the lane passes alone.
        if self.bytes[lane] > 0 && self.bytes[lane] + bytes > bytes_max[lane] {
            return false;
        }
        self.bytes[lane] += bytes;
        self.lanes[lane].push_back(message);
        true
    }

    fn take(&mut self, link: Link) -> Option<Message> {
        let lane = Lane::ALL
            .into_iter()
            .find(|lane| !self.lanes[*lane as usize].is_empty() && self.link_of(*lane) == link)?;
        let message = self.lanes[lane as usize].pop_front()?;
        self.bytes[lane as usize] -= message.encoded_len();
        Some(message)
    }

    /// The link that carries a lane now.
    fn link_of(&self, lane: Lane) -> Link {
        let own = lane.link();
        let is_there = |link: Link| self.attached[link as usize].is_some();
        if is_there(own) {
            own
        } else if is_there(Link::Messages) {
            Link::Messages
        } else {
            Link::Requests
        }
    }

    /// The readers that have something to do. With `may_flush`, a link that has little to send is flushed instead.
    fn wake(&mut self, may_flush: bool) -> [Option<Waker>; LINKS] {
        let mut bytes = [None; LINKS];
        for lane in Lane::ALL {
            if !self.lanes[lane as usize].is_empty() {
                *bytes[self.link_of(lane) as usize].get_or_insert(0) += self.bytes[lane as usize];
            }
        }
        std::array::from_fn(|link| {
            let bytes: usize = bytes[link]?;
            let waker = self.wakers[link].take()?;
            match &self.flushers[link] {
                Some(flusher) if may_flush && bytes <= FLUSH_BYTES_MAX => Some(flusher.clone()),
                _ => Some(waker),
            }
        })
    }

    fn wake_all(&mut self) -> Vec<Waker> {
        self.wakers.iter_mut().filter_map(Option::take).collect()
    }
}

/// The queue for one member.
#[derive(Debug, Default)]
pub struct PeerQueue(Mutex<Queue>);

impl PeerQueue {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        // Nothing panics while holding it; a poisoned queue is still a queue.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Becomes the reader of a link. The one before it ends.
    pub fn attach(self: &Arc<Self>, link: Link) -> LinkReader {
        let (number, wakers) = {
            let mut queue = self.lock();
            queue.last_reader += 1;
            let number = queue.last_reader;
            queue.attached[link as usize] = Some(number);
            queue.flushers[link as usize] = None;
            (number, queue.wake_all())
        };
        wakers.into_iter().for_each(Waker::wake);
        LinkReader {
            queue: self.clone(),
            link,
            number,
        }
    }

    /// Whether a stream that the member has dialled is open.
    pub fn is_dialled(&self) -> bool {
        let attached = self.lock().attached;
        attached[Link::Messages as usize]
            .or(attached[Link::Appends as usize])
            .is_some()
    }

    fn close(&self) {
        let wakers = {
            let mut queue = self.lock();
            queue.closed = true;
            queue.wake_all()
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// One link's end of the queue.
#[derive(Debug)]
pub struct LinkReader {
    queue: Arc<PeerQueue>,
    link: Link,
    number: u64,
}

impl LinkReader {
    /// Makes [`Outbox::post`] wake `flusher` instead of the reader's task, when the reader waits and little is queued.
    /// `flusher` must poll the reader or wake its task. It runs on the posting thread and must not block.
    pub fn flush_with(&self, flusher: Waker) {
        let mut queue = self.queue.lock();
        if queue.attached[self.link as usize] == Some(self.number) {
            queue.flushers[self.link as usize] = Some(flusher);
        }
    }

    /// The next message for this link; None when a later reader has taken its place, or the member is gone.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Message>> {
        let mut queue = self.queue.lock();
        if queue.attached[self.link as usize] != Some(self.number) {
            return Poll::Ready(None);
        }
        if let Some(message) = queue.take(self.link) {
            return Poll::Ready(Some(message));
        }
        if queue.closed {
            return Poll::Ready(None);
        }
        match &mut queue.wakers[self.link as usize] {
            Some(waker) if waker.will_wake(context.waker()) => {}
            waker => *waker = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// As [`poll_next`](Self::poll_next).
    pub async fn next(&mut self) -> Option<Message> {
        poll_fn(|context| self.poll_next(context)).await
    }
}

impl Drop for LinkReader {
    fn drop(&mut self) {
        let wakers = {
            let mut queue = self.queue.lock();
            let attached = &mut queue.attached[self.link as usize];
            if *attached != Some(self.number) {
                return;
            }
            *attached = None;
            queue.wake(false)
        };
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// The queues for all other members.
#[derive(Debug)]
pub struct Outbox {
    peers: RwLock<BTreeMap<MemberId, Arc<PeerQueue>>>,
    lane_bytes_max: [usize; LANES],
}

impl Default for Outbox {
    fn default() -> Self {
        Self::new(&MemoryBudget::AMPLE)
    }
}

impl Outbox {
    /// Without members.
    pub fn new(budget: &MemoryBudget) -> Self {
        Self {
            peers: RwLock::default(),
            lane_bytes_max: budget.raft.lanes,
        }
    }

    /// Queues messages for the members that they name, and returns whom one of them will not reach.
    pub fn post(&self, messages: Vec<Message>) -> BTreeSet<MemberId> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        let mut unreachable = BTreeSet::new();
        let mut told: BTreeMap<MemberId, Arc<PeerQueue>> = BTreeMap::new();
        for message in messages {
            let to = MemberId(message.to);
            match peers.get(&to) {
                Some(queue) if queue.lock().push(message, &self.lane_bytes_max) => {
                    told.entry(to).or_insert_with(|| queue.clone());
                }
                _ => drop(unreachable.insert(to)),
            }
        }
        // A waker may poll a connection, which may open or close a queue.
        drop(peers);
        for queue in told.values() {
            let wakers = queue.lock().wake(true);
            wakers.into_iter().flatten().for_each(Waker::wake);
        }
        unreachable
    }

    /// Whether a member has dialled the stream of [`Link::Messages`].
    pub fn has_stream(&self, member: MemberId) -> bool {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        let queue = peers.get(&member);
        queue.is_some_and(|it| it.lock().attached[Link::Messages as usize].is_some())
    }

    /// The queue for a member, which from now on is one of those that messages can be posted to.
    pub fn open(&self, member: MemberId) -> Arc<PeerQueue> {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        peers.entry(member).or_default().clone()
    }

    /// Forgets a member. Its links end once they have sent what is queued, such as the commit of its removal.
    pub fn close(&self, member: MemberId) {
        let queue = {
            let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
            peers.remove(&member)
        };
        if let Some(queue) = queue {
            queue.close();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::raftpb::Entry;

    const THERE: MemberId = MemberId(2);

    fn message(kind: MessageType) -> Message {
        Message {
            r#type: kind as i32,
            to: THERE.0,
            ..Message::default()
        }
    }

    fn with_bytes(kind: MessageType, bytes: usize) -> Message {
        Message {
            entries: vec![Entry {
                data: vec![0; bytes].into(),
                ..Entry::default()
            }],
            ..message(kind)
        }
    }

    fn all(reader: &mut LinkReader) -> Vec<MessageType> {
        let mut context = Context::from_waker(Waker::noop());
        let next = || match reader.poll_next(&mut context) {
            Poll::Ready(message) => message,
            Poll::Pending => None,
        };
        std::iter::from_fn(next)
            .map(|message| message.r#type.try_into().unwrap())
            .collect()
    }

    #[test]
    fn a_heartbeat_passes_what_waits_and_entries_travel_alone() {
        use MessageType::*;
        let outbox = Outbox::default();
        let queue = outbox.open(THERE);
        let mut messages = queue.attach(Link::Messages);
        let mut appends = queue.attach(Link::Appends);
        let posted = [MsgApp, MsgProp, MsgAppResp, MsgHeartbeat, MsgVote].map(message);
        assert!(outbox.post(posted.into()).is_empty());
        assert_eq!(
            all(&mut messages),
            [MsgHeartbeat, MsgVote, MsgAppResp, MsgProp]
        );
        assert_eq!(all(&mut appends), [MsgApp]);
    }

    #[test]
    fn without_its_stream_a_message_takes_the_other_one_or_a_request() {
        use MessageType::*;
        let outbox = Outbox::default();
        let queue = outbox.open(THERE);
        let mut requests = queue.attach(Link::Requests);
        outbox.post(vec![message(MsgApp), message(MsgVote)]);
        assert_eq!(all(&mut requests), [MsgVote, MsgApp]);
        let mut messages = queue.attach(Link::Messages);
        outbox.post(vec![message(MsgApp), message(MsgVote)]);
        assert_eq!(all(&mut requests), []);
        assert_eq!(all(&mut messages), [MsgVote, MsgApp]);
    }

    #[test]
    fn little_is_flushed_by_the_poster_and_much_wakes_the_task() {
        struct Named(&'static str, flume::Sender<&'static str>);
        impl std::task::Wake for Named {
            fn wake(self: Arc<Self>) {
                self.1.send(self.0).unwrap();
            }
        }
        let (wakes, woken) = flume::unbounded();
        let waker = |name| Waker::from(Arc::new(Named(name, wakes.clone())));
        let outbox = Outbox::default();
        let queue = outbox.open(THERE);
        let post = |bytes| {
            outbox.post(vec![with_bytes(MessageType::MsgApp, bytes)]);
            woken.try_iter().collect::<Vec<_>>()
        };
        let task = waker("task");
        let drain = |reader: &mut LinkReader| {
            while reader.poll_next(&mut Context::from_waker(&task)).is_ready() {}
        };
        let mut reader = queue.attach(Link::Appends);
        reader.flush_with(waker("flusher"));
        drain(&mut reader);
        assert_eq!(post(256), ["flusher"]);
        assert!(post(256).is_empty(), "the reader has not caught up");
        drain(&mut reader);
        assert_eq!(post(FLUSH_BYTES_MAX), ["task"]);
        let mut successor = queue.attach(Link::Appends);
        reader.flush_with(waker("replaced"));
        drain(&mut successor);
        assert_eq!(post(256), ["task"]);
    }

    #[test]
    fn a_full_lane_refuses_and_the_others_go_on() {
        let outbox = Outbox::default();
        outbox.open(THERE);
        let half = MemoryBudget::AMPLE.raft.lanes[Lane::Entries as usize] / 2 + 1;
        let append = || vec![with_bytes(MessageType::MsgApp, half)];
        assert!(outbox.post(append()).is_empty());
        assert_eq!(outbox.post(append()), BTreeSet::from([THERE]));
        assert!(
            outbox
                .post(vec![message(MessageType::MsgHeartbeat)])
                .is_empty()
        );
        let stranger = Message {
            to: 9,
            ..message(MessageType::MsgVote)
        };
        assert_eq!(outbox.post(vec![stranger]), BTreeSet::from([MemberId(9)]));
    }

    #[test]
    fn a_later_reader_replaces_the_earlier_and_a_closed_queue_ends_all() {
        let mut context = Context::from_waker(Waker::noop());
        let outbox = Outbox::default();
        let queue = outbox.open(THERE);
        let mut first = queue.attach(Link::Messages);
        assert!(first.poll_next(&mut context).is_pending());
        let mut second = queue.attach(Link::Messages);
        assert!(matches!(first.poll_next(&mut context), Poll::Ready(None)));
        drop(first);
        outbox.post(vec![message(MessageType::MsgVote)]);
        assert_eq!(all(&mut second), [MessageType::MsgVote]);
        outbox.post(vec![message(MessageType::MsgHeartbeat)]);
        outbox.close(THERE);
        assert_eq!(all(&mut second), [MessageType::MsgHeartbeat]);
        assert!(matches!(second.poll_next(&mut context), Poll::Ready(None)));
    }
}
