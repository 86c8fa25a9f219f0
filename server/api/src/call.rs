//! What every call goes through, whatever transport it came by: the leader requirement (G-04), the client's API version
//! (G-05), who may make it, its deadline (G-13), the counters of calls, and the log of slow ones (G-12).

use super::Api;
use super::auth::Authorizer;
use super::caller::{ApiVersion, Caller};
use super::consensus::Consensus;
use super::observe::metrics::RpcCounters;
use super::observe::observed::Observed;
use super::observe::slow::{Asked, Call};
use super::observe::steps::Steps;
use super::observe::usage::StreamMeter;
use super::rpcs::Rpc;
use super::timeouts::until;
use futures_core::Stream;
use futures_util::FutureExt;
use prost::Message;
use rusd_proto::{Code, EtcdError};
use std::any::Any;
use std::pin::{Pin, pin};
use std::task::{Context as TaskContext, Poll, ready};
use std::time::{Duration, Instant};

/// A response whose size is known.
pub(crate) trait Encoded: Any {
    /// Its size on the wire.
    fn encoded_bytes(&self) -> usize;
}

impl<M: Message + 'static> Encoded for M {
    fn encoded_bytes(&self) -> usize {
        self.encoded_len()
    }
}

impl Api {
    /// Answers a call with one request and one response. `asked` is what the log shows of it if it is slow.
    pub(super) fn unary<T: Encoded>(
        &self,
        rpc: Rpc,
        caller: &Caller,
        asked: impl Asked,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> impl Future<Output = Result<T, EtcdError>> {
        self.unary_in_steps(rpc, caller, asked, None, answer)
    }

    /// The same, with the steps that `answer` notes.
    ///
    /// A frequent call pins `answer` first. Passed by value, it is held twice in a future that is copied for each call.
    ///
    /// This is compiled for each call, so all that does not depend on the types is in functions that are not generic.
    pub(super) async fn unary_in_steps<T: Encoded>(
        &self,
        rpc: Rpc,
        caller: &Caller,
        asked: impl Asked,
        steps: Option<&Steps>,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        let _open = self.count_unary_call();
        let mut call = Call::start(self, rpc, caller, &asked, steps);
        let mut observed = Observed::new(self.context(), caller, steps);
        let answer = match self.lets_in(rpc, caller, &asked, &mut observed).await {
            Err(error) => Err(error),
            Ok(()) => until(|| caller.deadline, pin!(answer))
                .await
                .unwrap_or(Err(EtcdError::DeadlineExceeded)),
        };
        let outcome = answer.as_ref().map(|it| it as &dyn Encoded);
        call.end(outcome);
        observed.end(outcome.map(|it| it as &dyn Any));
        answer
    }

    /// Begins a call whose responses are a stream.
    pub(super) async fn streaming<S>(
        &self,
        rpc: Rpc,
        caller: &Caller,
        open: impl Future<Output = Result<S, EtcdError>>,
    ) -> Result<Answers<S>, EtcdError> {
        self.streaming_for(rpc, caller, (), open).await
    }

    /// The same, with what the audit log and traces show of the request.
    pub(super) async fn streaming_for<S>(
        &self,
        rpc: Rpc,
        caller: &Caller,
        asked: impl Asked,
        open: impl Future<Output = Result<S, EtcdError>>,
    ) -> Result<Answers<S>, EtcdError> {
        let counters = RpcCounters::of(rpc);
        counters.start(&caller.api_version);
        let started = Instant::now();
        let mut observed = Observed::new(self.context(), caller, None);
        let opened = match self.lets_in(rpc, caller, &asked, &mut observed).await {
            Ok(()) => open.await,
            Err(error) => Err(error),
        };
        observed.end(opened.as_ref().map(|_| &() as &dyn Any));
        let outcome = opened.as_ref().map(|_| None);
        self.count_call(caller, (started, Duration::ZERO), &asked, outcome);
        match opened {
            Ok(stream) => Ok(Answers {
                stream,
                meter: self.stream_meter(caller),
                counters,
                started,
                handled: false,
            }),
            Err(error) => {
                counters.handled(error.code(), started);
                Err(error)
            }
        }
    }

    /// Begins the call's audit record and trace, and checks what every call must meet.
    async fn lets_in(
        &self,
        rpc: Rpc,
        caller: &Caller,
        asked: &dyn Asked,
        observed: &mut Observed<'_>,
    ) -> Result<(), EtcdError> {
        observed.begin(rpc, asked)?;
        if caller.requires_leader && self.context.status.raft.leader().is_none() {
            Consensus::of(&self.context)
                .await_election(caller.deadline)
                .boxed()
                .await;
        }
        self.meets_needs(rpc, caller)?;
        Authorizer::of(&self.context)
            .authorize_call(rpc, caller)
            .await
    }

    /// Whether this member is one that the caller wants an answer from.
    fn meets_needs(&self, rpc: Rpc, caller: &Caller) -> Result<(), EtcdError> {
        let raft = &self.context.status.raft;
        if raft.is_learner() && !rpc.is_served_by_learners() {
            return Err(EtcdError::LearnerUnsupported);
        }
        if caller.api_version == ApiVersion::NotText {
            return Err(EtcdError::InvalidClientApiVersion);
        }
        if caller.requires_leader && raft.leader().is_none() {
            return Err(EtcdError::NoLeader);
        }
        Ok(())
    }
}

/// The responses of a call, counted as they are sent. The call counts as handled when the stream ends, with the code
/// that it ends with; one that is dropped before was cancelled by its client.
#[derive(Debug)]
pub struct Answers<S> {
    pub(super) stream: S,
    meter: StreamMeter,
    counters: &'static RpcCounters,
    started: Instant,
    handled: bool,
}

impl<S> Answers<S> {
    /// Counts what the stream has produced. A message counts once, with the part that `is_last`.
    pub(super) fn count(&mut self, next: Option<Result<&impl Message, &EtcdError>>, is_last: bool) {
        match next {
            Some(Ok(message)) => {
                if is_last {
                    self.counters.message_sent();
                }
                self.meter.sent(message);
            }
            Some(Err(error)) => self.ended(error.code()),
            None => self.ended(Code::Ok),
        }
    }

    fn ended(&mut self, code: Code) {
        if !std::mem::replace(&mut self.handled, true) {
            self.counters.handled(code, self.started);
        }
    }
}

impl<S, T> Stream for Answers<S>
where
    S: Stream<Item = Result<T, EtcdError>> + Unpin,
    T: Message,
{
    type Item = Result<T, EtcdError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let next = ready!(Pin::new(&mut this.stream).poll_next(context));
        this.count(next.as_ref().map(Result::as_ref), true);
        Poll::Ready(next)
    }
}

impl<S> Drop for Answers<S> {
    fn drop(&mut self) {
        self.ended(Code::Canceled);
    }
}
