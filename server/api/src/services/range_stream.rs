//! RangeStream: a range in chunks, at one revision, holding two pages at most (KV-S01 to KV-S09).
//!
//! One kind of request cannot be answered page by page: a target without an order asks for what Range gives, which is
//! sorted. It is read as Range reads it, and cut.

use crate::auth::{Authorizer, Principal};
use crate::reading::{Readers, Step};
use crate::{Caller, Context};
use bytes::Bytes;
use rusd_process::{MemoryUse, Work};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::kv::stream::Pager;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use tokio::sync::oneshot;

/// A chunk that is being read, and where to go on from.
type Reading = Pin<Box<dyn Future<Output = Result<(pb::RangeResponse, Pager), EtcdError>> + Send>>;

/// Where the chunks of one call come from.
enum Source {
    /// Read one at a time as the client takes them.
    Pager(Pager),
    /// One of them is under way.
    Reading(Reading),
    /// All there: what was not sent yet, and the rest of the last chunk.
    Whole(std::vec::IntoIter<Bytes>, pb::RangeResponse),
    /// The last one was sent.
    End,
}

/// The chunks of one call.
pub struct Chunks {
    context: Arc<Context>,
    caller: Caller,
    who: Principal,
    source: Source,
}

impl std::fmt::Debug for Chunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunks")
            .field("caller", &self.caller)
            .finish_non_exhaustive()
    }
}

impl Chunks {
    /// Pages of a range in key order. Pins the newest revision, if the request names none.
    pub(crate) fn paged(
        context: Arc<Context>,
        caller: &Caller,
        who: Principal,
        request: pb::RangeRequest,
    ) -> Self {
        let view = context.views.load();
        let pager = Pager::new(&*view, request, context.limits.max_request_bytes);
        let pager = pager.within(context.budget.clients.range_chunk as u64);
        Self::from(context.clone(), caller, who, Source::Pager(pager))
    }

    /// Pieces of a reply to Range.
    pub(crate) fn cut(
        context: Arc<Context>,
        caller: &Caller,
        who: Principal,
        mut reply: pb::RangeResponse,
    ) -> Self {
        let kvs = std::mem::take(&mut reply.kvs).into_iter();
        Self::from(context, caller, who, Source::Whole(kvs, reply))
    }

    fn from(context: Arc<Context>, caller: &Caller, who: Principal, source: Source) -> Self {
        Self {
            context,
            caller: caller.clone(),
            who,
            source,
        }
    }

    /// Has the next page read. It is a slice of work: about as much as a request may hold.
    fn read(&self, pager: Pager) -> Reading {
        rusd_messages::operations::count_range();
        let (context, caller) = (self.context.clone(), self.caller.clone());
        Box::pin(async move {
            let views = context.views.clone();
            let mut pager = Some(pager);
            let read = Readers::of(&context).in_turns(&caller, move |_| {
                let page = pager.as_mut().map(|pager| pager.next_on_newest(&views));
                let page = page.transpose()?;
                Ok(Step::of(page.zip(pager.take()), || 0))
            });
            let (mut response, pager) = read.await?;
            if response.header.is_some() {
                context.complete(&mut response.header);
            }
            Ok((response, pager))
        })
    }

    /// While memory is ample, the next chunk is read during the send. That takes a task: a stream whose client has
    /// stalled is not polled, and would keep its place among the reads.
    fn after_chunk(&self, pager: Pager) -> Source {
        if !MemoryUse::now().allows(Work::ReadAhead) {
            return Source::Pager(pager);
        }
        let (reading, (mut sender, read)) = (self.read(pager), oneshot::channel());
        rusd_messages::spawn(async move {
            tokio::select! {
                read = reading => drop(sender.send(read)),
                () = sender.closed() => {}
            }
        });
        Source::Reading(Box::pin(async {
            read.await.unwrap_or(Err(EtcdError::Stopped))
        }))
    }

    fn poll(
        &mut self,
        task: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<pb::RangeResponse, EtcdError>>> {
        loop {
            match std::mem::replace(&mut self.source, Source::End) {
                Source::Pager(pager) => self.source = Source::Reading(self.read(pager)),
                Source::Reading(mut reading) => {
                    let Poll::Ready(read) = reading.as_mut().poll(task) else {
                        self.source = Source::Reading(reading);
                        return Poll::Pending;
                    };
                    return Poll::Ready(Some(read.map(|(response, pager)| {
                        if !pager.is_finished() {
                            self.source = self.after_chunk(pager);
                        }
                        response
                    })));
                }
                Source::Whole(mut kvs, mut last) => {
                    let chunk = take_chunk(&mut kvs, self.context.limits.max_request_bytes);
                    if kvs.len() == 0 {
                        last.kvs = chunk;
                        return Poll::Ready(Some(Ok(last)));
                    }
                    self.source = Source::Whole(kvs, last);
                    return Poll::Ready(Some(Ok(pb::RangeResponse {
                        kvs: chunk,
                        ..pb::RangeResponse::default()
                    })));
                }
                Source::End => return Poll::Ready(None),
            }
        }
    }
}

/// Takes about so many bytes, and at least one, if there is one.
fn take_chunk(kvs: &mut std::vec::IntoIter<Bytes>, bytes_max: usize) -> Vec<Bytes> {
    let mut bytes = 0;
    let mut chunk = Vec::new();
    while bytes < bytes_max || chunk.is_empty() {
        let Some(kv) = kvs.next() else {
            break;
        };
        bytes += kv.len();
        chunk.push(kv);
    }
    chunk
}

impl futures_core::Stream for Chunks {
    type Item = Result<pb::RangeStreamResponse, EtcdError>;

    fn poll_next(self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let chunk = ready!(this.poll(task));
        if chunk.is_some()
            && let Err(outdated) = Authorizer::of(&this.context).confirm(&this.who)
        {
            this.source = Source::End;
            return Poll::Ready(Some(Err(outdated)));
        }
        Poll::Ready(chunk.map(|chunk| {
            chunk.map(|response| pb::RangeStreamResponse {
                range_response: Some(response),
            })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::take_chunk;
    use bytes::Bytes;

    #[test]
    fn kv_s03_a_sorted_reply_is_cut_and_nothing_is_lost() {
        let kv = |byte: u8| Bytes::from(vec![byte; 10]);
        let all: Vec<Bytes> = (0..5).map(kv).collect();
        let mut kvs = all.into_iter();
        assert_eq!(take_chunk(&mut kvs, 15), [kv(0), kv(1)]);
        assert_eq!(take_chunk(&mut kvs, 0), [kv(2)]);
        assert_eq!(take_chunk(&mut kvs, 100), [kv(3), kv(4)]);
        assert_eq!(take_chunk(&mut kvs, 100), Vec::<Bytes>::new());
    }
}
