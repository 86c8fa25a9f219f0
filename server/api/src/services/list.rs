//! A large Range whose records are read while the earlier ones are sent.
//!
//! The call itself only measures the response. A task then has the readers read it part by part, a little ahead of the
//! client. The task pins a view, which holds up compaction. So it stops waiting for a slow client, and reads the rest
//! into the memory that the transport has reserved.

use super::kv::Kv;
use crate::call::Encoded;
use crate::observe::slow::{GAVE_UP, SlowRange};
use crate::observe::steps::{Operation, Steps, Traced};
use crate::reading::{Readers, Step};
use crate::{Api, Caller, Context, Part, PartMemory, Rpc, check_reply};
use futures_core::Stream;
use rusd_messages::{Timed, operations};
use rusd_net::listen::memory::{Reserved, Share};
use rusd_process::{MemoryUse, Work};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::kv::listing::{Listing, is_listing};
use rusd_state::kv::validate;
use rusd_storage::{At, PinnedView, ReadAt, SlowReader};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A smaller response is a single slice of a reader.
const LIST_BYTES_MIN: usize = 1 << 20;
/// Parts that are read beyond the one that is being sent.
const PARTS_AHEAD: usize = 2;
/// How long the task waits for its client in all.
const CLIENT_WAIT_MAX: Duration = Duration::from_secs(1);
/// The same while the rest does not fit in memory. The response then breaks off. The time starts anew with each
/// part that the client takes, unless a compaction waits for the view.
const SHORT_MEMORY_WAIT_MAX: Duration = Duration::from_secs(30);

type Next = Result<Part<pb::RangeResponse>, EtcdError>;

/// A response that is measured, and the view that has its records.
#[derive(Debug)]
pub(crate) struct List {
    pub(crate) listing: Listing,
    view: PinnedView,
}

impl Encoded for List {
    fn encoded_bytes(&self) -> usize {
        self.listing.rest_bytes() as usize
    }
}

impl Api {
    /// Whether a Range with a response of about `reply_bytes` should go to [`list`](Self::list). While memory is short
    /// it should not: a response that has begun cannot be rejected with etcd's error.
    pub fn is_list(request: &pb::RangeRequest, reply_bytes: usize) -> bool {
        reply_bytes >= LIST_BYTES_MIN
            && is_listing(request)
            && MemoryUse::now().allows(Work::ReadAhead)
    }

    /// As [`range`](Self::range), in the parts of one message. `reserved` is the connection's memory for all of them.
    pub async fn list(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
        (share, reserved): (Arc<Share>, Option<Reserved>),
    ) -> Result<impl Stream<Item = Next> + Send + Unpin + use<>, EtcdError> {
        let (started, steps) = (Instant::now(), Steps::of(Operation::Range));
        let measured = self.measure(caller, &request, &steps);
        let list = self
            .unary_in_steps(Rpc::Range, caller, request.clone(), Some(&steps), measured)
            .await?;
        let (sender, mut parts) = mpsc::unbounded_channel();
        let job = Job {
            context: self.context.clone(),
            caller: caller.clone(),
            share,
            reserved,
            sender,
            steps,
        };
        rusd_messages::spawn(async move { job.run(list, &request, started).await });
        let next =
            move |task: &mut std::task::Context<'_>| parts.poll_recv(task).map(|it| Some(it?.0));
        Ok(futures_util::stream::poll_fn(next))
    }

    async fn measure(
        &self,
        caller: &Caller,
        request: &pb::RangeRequest,
        steps: &Steps,
    ) -> Result<List, EtcdError> {
        let context = self.context();
        if context.status.raft.is_learner() && !request.serializable {
            return Err(EtcdError::LearnerUnsupported);
        }
        validate::range(request)?;
        let timed = Timed::range_request();
        let mut slow = SlowRange::start(&context.limits.warning_apply, request);
        let answer = async {
            let kv = Kv::of(context);
            let (who, counted) = kv
                .admit(caller, request, &self.policies, &self.usage, steps)
                .await?;
            let mut list = Readers::of(context).measure(caller, request).await?;
            context.complete(&mut list.listing.fields.header);
            counted.answered_bytes(list.listing.size().record_bytes() as usize);
            kv.auth().confirm(&who).map(|()| list)
        }
        .await;
        match &answer {
            Ok(_) => slow.hand_over(),
            Err(error) => slow.end_with(|| Err(error)),
        }
        timed.end(answer.is_ok());
        answer
    }
}

impl Readers<'_> {
    async fn measure(self, caller: &Caller, request: &pb::RangeRequest) -> Result<List, EtcdError> {
        let timed = Timed::range();
        operations::count_range();
        let (views, at) = (self.views().clone(), At::from_wire(request.revision));
        let (request, mut begun) = (request.clone(), None);
        let list = self.in_turns(caller, move |budget| {
            let mut list = match begun.take() {
                Some(list) => list,
                None => List {
                    listing: Listing::new(&request),
                    view: views.pin(at)?.for_reader(SlowReader::Response),
                },
            };
            Ok(match list.listing.measure(&*list.view, budget)? {
                true => Step::Done(list),
                false => Step::More(begun.insert(list).listing.held_bytes()),
            })
        });
        let list = list.await?;
        let bytes = list.listing.size().held_bytes();
        check_reply(bytes, bytes)?;
        timed.end(true);
        Ok(list)
    }
}

/// Reads the parts of one list. It ends when their receiver is dropped.
struct Job {
    context: Arc<Context>,
    caller: Caller,
    share: Arc<Share>,
    reserved: Option<Reserved>,
    /// A part takes its permit along, until the transport has it.
    sender: mpsc::UnboundedSender<(Next, Option<OwnedSemaphorePermit>)>,
    steps: Steps,
}

impl Job {
    async fn run(self, list: List, request: &pb::RangeRequest, started: Instant) {
        let slow_after = &self.context.limits.warning_apply;
        let mut slow = SlowRange::since(started, slow_after, request);
        let size = (list.listing.unread_records(), list.encoded_bytes());
        let revision = list.listing.fields.header.map(|it| it.revision);
        let read = tokio::select! {
            biased;
            () = self.sender.closed() => None,
            read = self.read_all(list, &mut slow) => Some(read),
        };
        if let Some(took) = slow.time_if_slow() {
            let error = match &read {
                Some(read) => read.as_ref().err().map(ToString::to_string),
                None => Some(GAVE_UP.to_owned()),
            };
            let traced = Traced {
                caller: &self.caller,
                asked: request,
                revision,
                error: error.as_deref(),
            };
            self.steps.log(started, took, &traced);
        }
        let Some(read) = read else { return };
        slow.end_with(|| read.as_ref().map(|()| size));
        if let Err(error) = read {
            let _gone = self.sender.send((Err(error), None));
        }
    }

    async fn read_all(&self, mut list: List, slow: &mut SlowRange<'_>) -> Result<(), EtcdError> {
        let (ahead, mut waited) = (Arc::new(Semaphore::new(PARTS_AHEAD)), Duration::ZERO);
        let bytes = list.listing.size().held_bytes();
        while list.listing.rest_bytes() > 0 {
            let fits = MemoryUse::now().fits_reply(bytes, 0);
            let wait_max = if fits {
                CLIENT_WAIT_MAX
            } else {
                SHORT_MEMORY_WAIT_MAX
            };
            let mut permit = None;
            if waited < wait_max {
                let since = tokio::time::Instant::now();
                let acquired =
                    tokio::time::timeout(wait_max - waited, ahead.clone().acquire_owned());
                let acquired = slow.except(acquired).await;
                waited += since.elapsed();
                let Ok(acquired) = acquired else { continue };
                permit = acquired.ok();
                let compacted = Readers::of(&self.context)
                    .views()
                    .peek()
                    .compacted_revision();
                if compacted == list.view.compacted_revision() {
                    waited = waited.min(CLIENT_WAIT_MAX);
                }
            } else if !fits {
                check_reply(bytes, 0)?;
            }
            let message;
            (message, list) = self.read_part(list).await?;
            let memory = self
                .reserved
                .clone()
                .map_or(PartMemory::Own, PartMemory::Reserved);
            let part = Part {
                rest_bytes: list.listing.rest_bytes(),
                ..Part::whole(message, memory)
            };
            let _gone = self.sender.send((Ok(part), permit));
        }
        Ok(())
    }

    /// Takes one turn of the readers.
    async fn read_part(&self, list: List) -> Result<(pb::RangeResponse, List), EtcdError> {
        let mut list = Some(list);
        let read = Readers::of(&self.context).in_turns(&self.caller, move |budget| {
            let part = list
                .as_mut()
                .map(|it| it.listing.next_part(&*it.view, budget));
            Ok(Step::of(part.transpose()?.zip(list.take()), || 0))
        });
        self.share.working(read).await
    }
}
