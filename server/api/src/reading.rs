//! Reads that are more than a moment's work. The threads of the requests do not do them: readers do, a slice at a time,
//! in turns with the reads of other clients and connections,
//! and only while somebody waits for the answer.

use super::auth::Authorizer;
use super::context::{query_for, reply_or_fatal};
use super::{Caller, ClientKey, check_reply};
use rusd_messages::Port;
use rusd_messages::reader::{Read, ReaderId, Slice};
use rusd_proto::EtcdError;
use rusd_state::KvError;
use rusd_storage::{At, Budget, ReadView, Views};

/// What a slice of a read came to.
pub(super) enum Step<T> {
    /// This is the answer.
    Done(T),
    /// There is more to do; so many bytes are held meanwhile.
    More(u64),
}

impl<T> Step<T> {
    /// Of what is an answer once there is one.
    pub(super) fn of(answer: Option<T>, held_bytes: impl FnOnce() -> u64) -> Self {
        answer.map_or_else(|| Self::More(held_bytes()), Self::Done)
    }
}

handles! {
    /// The reader threads, and the views that they read.
    Readers<'a>(context) {
        auth: Authorizer<'a> = Authorizer::of(context),
        views: &'a Views = &context.views,
        read: &'a Port<Read> = &context.ports.read,
    }
}

impl Readers<'_> {
    /// Has something read in turns. While too many reads run, it waits before its first step.
    pub(super) async fn in_turns<T: Send + 'static>(
        self,
        caller: &Caller,
        mut step: impl FnMut(&Budget) -> Result<Step<T>, KvError> + Send + 'static,
    ) -> Result<T, EtcdError> {
        let key = ClientKey::of(caller, self.auth().user_of(caller).as_deref());
        let reader = ReaderId(key.connection.0);
        let slice = move |budget_ns| match step(&Budget::of_ns(budget_ns)) {
            Ok(Step::Done(answer)) => Slice::Done(Ok(answer)),
            Ok(Step::More(held_bytes)) => match check_reply(held_bytes, 0) {
                Ok(()) => Slice::More { held_bytes },
                Err(error) => Slice::Done(Err(error)),
            },
            Err(error) => Slice::Done(Err(reply_or_fatal(error))),
        };
        let read = |reply| Read::new(reader, reply, slice).for_client(key.client.0);
        query_for(key, self.read(), read).await?
    }

    /// Has something read in turns from one view: the newest when the first turn comes. Compaction spares it from `at`
    /// on.
    pub(super) async fn on_a_view<T: Send + 'static>(
        self,
        caller: &Caller,
        at: At,
        mut step: impl FnMut(&ReadView, &Budget) -> Result<Step<T>, KvError> + Send + 'static,
    ) -> Result<T, EtcdError> {
        let views = self.views().clone();
        let mut pinned = None;
        self.in_turns(caller, move |budget| {
            let view = match &pinned {
                Some(view) => view,
                None => pinned.insert(views.pin(at)?),
            };
            step(view, budget)
        })
        .await
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::testing::{World, caller};
    use super::*;
    use prost::Message;
    use rusd_messages::{Index, Term};
    use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
    use rusd_proto::etcdserverpb::request_op::Request;
    use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
    use rusd_state::{Entry, EntryKind};
    use std::pin::pin;
    use std::task::Poll;
    use tokio_stream::StreamExt;

    /// Too many to be read by the thread that asks.
    const KEYS: u64 = 20_000;

    fn filled() -> World {
        filled_with(KEYS, 0)
    }

    fn filled_with(keys: u64, value_bytes: usize) -> World {
        let mut world = World::new();
        for n in 1..=keys {
            let put = pb::PutRequest {
                key: format!("key {n:06}").into(),
                value: vec![n as u8; value_bytes].into(),
                ..pb::PutRequest::default()
            };
            let request = InternalRaftRequest {
                put: Some(put),
                ..InternalRaftRequest::default()
            };
            let entry = Entry {
                index: Index(n),
                term: Term(1),
                kind: EntryKind::Request,
                data: request.encode_to_vec().into(),
                wanted: false,
            };
            world.machine.apply(entry).unwrap();
        }
        world.machine.seal();
        world.machine.publish();
        world
    }

    fn everything() -> pb::RangeRequest {
        pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..pb::RangeRequest::default()
        }
    }

    /// How many slices readers do before a call is answered; 0 if it asks none.
    async fn slices<T>(
        world: &World,
        call: impl Future<Output = Result<T, EtcdError>>,
    ) -> (usize, Result<T, EtcdError>) {
        let mut call = pin!(call);
        let first = std::future::poll_fn(|task| Poll::Ready(call.as_mut().poll(task))).await;
        if let Poll::Ready(answer) = first {
            return (0, answer);
        }
        let mut read = world.read.next().unwrap();
        let mut slices = 1;
        while read.go_on(100_000).is_some() {
            slices += 1;
        }
        (slices, call.await)
    }

    #[tokio::test]
    async fn small_reads_are_answered_where_they_are_asked_for() {
        let (world, caller) = (filled(), caller());
        let page = pb::RangeRequest {
            limit: 100,
            ..everything()
        };
        let (slices, answer) = slices(&world, world.api.range(&caller, page)).await;
        assert_eq!((slices, answer.unwrap().count), (0, KEYS as i64));
    }

    #[tokio::test]
    async fn large_reads_of_every_kind_are_left_to_the_readers_in_slices() {
        let (world, caller) = (filled(), caller());
        let (api, caller) = (&world.api, &caller);
        let first_by_value = pb::RangeRequest {
            sort_target: SortTarget::Value as i32,
            sort_order: SortOrder::Descend as i32,
            limit: 1,
            ..everything()
        };
        let filtered = pb::RangeRequest {
            min_mod_revision: 1,
            ..everything()
        };
        // The first filtered read also fills the caches of the index.
        let (_, first) = slices(&world, api.range(caller, filtered.clone())).await;
        first.unwrap();
        for range in [everything(), first_by_value, filtered] {
            let (slices, answer) = slices(&world, api.range(caller, range.clone())).await;
            assert!(slices > 5, "{slices} slices for {range:?}");
            assert_eq!(answer.unwrap().count, KEYS as i64);
            let txn = pb::TxnRequest {
                success: vec![pb::RequestOp {
                    request: Some(Request::RequestRange(range)),
                }],
                ..pb::TxnRequest::default()
            };
            let (of_txn, answer) = self::slices(&world, api.txn(caller, txn)).await;
            assert!(of_txn >= slices && answer.is_ok());
        }
        let hash = api.hash_kv(caller, pb::HashKvRequest::default());
        let (slices, answer) = slices(&world, hash).await;
        assert!(slices > 1 && answer.unwrap().hash != 0);
        let mut stream = api.range_stream(caller, everything()).await.unwrap();
        let chunk = async { stream.next().await.unwrap() };
        let (slices, answer) = self::slices(&world, chunk).await;
        assert!(slices == 1 && answer.is_ok());
    }

    /// Does the reads that other tasks ask for, until they wait for something else. Returns how many there were.
    async fn read_ahead(world: &World) -> usize {
        for count in 0.. {
            for _ in 0..4 {
                tokio::task::yield_now().await;
            }
            match world.read.next() {
                Some(mut read) => assert!(read.go_on(1).is_none()),
                None => return count,
            }
        }
        unreachable!()
    }

    #[tokio::test(start_paused = true)]
    async fn p6_a_list_is_read_just_ahead_of_its_client_until_that_stalls() {
        let (world, caller) = (filled_with(10, 200_000), caller());
        let memory =
            rusd_net::listen::memory::Memory::new(&rusd_messages::MemoryBudget::AMPLE.clients);
        let share = std::sync::Arc::new(memory).share();
        let list = || world.api.list(&caller, everything(), (share.clone(), None));
        let mut parts = slices(&world, list()).await.1.unwrap();
        assert_eq!(read_ahead(&world).await, 2);
        let mut sent = parts.next().await.unwrap().unwrap().message.encode_to_vec();
        assert_eq!(read_ahead(&world).await, 1);
        tokio::time::advance(std::time::Duration::from_secs(2)).await;
        assert_eq!(read_ahead(&world).await, 7);
        while let Some(part) = parts.next().await {
            sent.extend(part.unwrap().message.encode_to_vec());
        }
        let (_, whole) = slices(&world, world.api.range(&caller, everything())).await;
        assert!(sent == whole.unwrap().encode_to_vec());

        let parts = slices(&world, list()).await.1.unwrap();
        assert_eq!(read_ahead(&world).await, 2);
        drop(parts);
        assert_eq!(read_ahead(&world).await, 0);
    }

    #[tokio::test]
    async fn a_range_stream_reads_one_chunk_ahead() {
        let (world, caller) = (filled_with(100, 0), caller());
        let mut stream = world.api.range_stream(&caller, everything()).await.unwrap();
        let first = slices(&world, async { stream.next().await.unwrap() }).await;
        assert!(first.1.is_ok());
        assert_eq!(read_ahead(&world).await, 1);
        let (slices, second) = slices(&world, async { stream.next().await.unwrap() }).await;
        assert!(slices == 0 && second.is_ok());
    }

    #[tokio::test]
    async fn reads_beyond_the_limit_wait_and_another_connection_passes() {
        let (world, herd, quiet) = (World::new(), caller(), caller());
        let readers = Readers::of(world.api.context());
        let read = |caller| readers.on_a_view(caller, At::Newest, |_, _| Ok(Step::Done(())));
        let calls = [&herd; 20].into_iter().chain([&quiet]).map(read);
        let calls = futures_util::future::try_join_all(calls);
        let mut calls = pin!(tokio::task::unconstrained(calls));
        // The port has 16 places, so a connection has 4.
        for running in [5, 4, 4, 4, 4] {
            assert!(futures_util::FutureExt::now_or_never(calls.as_mut()).is_none());
            tokio::task::yield_now().await;
            let mut reads = world.read.all();
            assert_eq!(reads.len(), running);
            assert!(reads.iter_mut().all(|read| read.go_on(1).is_none()));
        }
        calls.await.unwrap();
    }

    #[tokio::test]
    async fn nobody_reads_for_a_caller_who_has_gone() {
        let (world, caller) = (filled(), caller());
        let mut call = Box::pin(world.api.range(&caller, everything()));
        let first = std::future::poll_fn(|task| Poll::Ready(call.as_mut().poll(task))).await;
        assert!(first.is_pending());
        let read = world.read.next().unwrap();
        assert!(read.is_wanted());
        drop(call);
        assert!(!read.is_wanted());
    }

    #[tokio::test(start_paused = true)]
    async fn a_costly_write_waits_for_the_previous_one_and_others_pass() {
        let (world, caller) = (filled(), caller());
        let delete = pb::DeleteRangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..pb::DeleteRangeRequest::default()
        };
        let put = pb::PutRequest {
            key: "key".into(),
            ..pb::PutRequest::default()
        };
        let mut first = Box::pin(world.api.delete_range(&caller, delete.clone()));
        let mut second = Box::pin(world.api.delete_range(&caller, delete));
        let mut small = Box::pin(world.api.put(&caller, put));
        std::future::poll_fn(|task| {
            assert!(first.as_mut().poll(task).is_pending());
            assert!(second.as_mut().poll(task).is_pending());
            assert!(small.as_mut().poll(task).is_pending());
            Poll::Ready(())
        })
        .await;
        let [proposed, put] = world.propose.all().try_into().unwrap();
        let is_put = InternalRaftRequest::decode(put.data).unwrap().put.is_some();
        assert!(is_put, "the put has waited for the first delete");
        // The turn ends when the entry is applied, not when its caller leaves.
        drop(first);
        for (applied, is_proposed) in [(None, false), (Some(proposed), true)] {
            drop(applied);
            let polled = std::future::poll_fn(|task| Poll::Ready(second.as_mut().poll(task))).await;
            assert!(polled.is_pending());
            assert_eq!(world.propose.next().is_some(), is_proposed);
        }
    }
}
