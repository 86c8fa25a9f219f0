//! Runs the requests of a stream concurrently, and returns their results in order.
//!
//! A request that has to wait gets a task. So it finishes, and frees its place, even if its client does not read.
//!
//! All streams share two bounds: on running requests, and on results that are not taken yet. A stream starts a request
//! only while it has fewer than are free under each bound. Busy streams thus get equal shares, and leave one more free.
//! A stream may always have one request, so it never waits for another stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::sync::oneshot;

/// The requests of one stream.
const STREAM_MAX: usize = 2_048;
/// What a stream may have even if others have used up the bound on results.
const STREAM_MIN: usize = 32;
/// A result takes far less memory than a running request.
const RESULTS_PER_RUNNING: usize = 32;

/// The bounds that streams share.
#[derive(Debug)]
pub struct Pipelines {
    running_max: usize,
    /// Each running request holds a clone.
    running: Arc<()>,
    /// Each request holds a clone until its result is taken.
    results: Arc<()>,
}

impl Pipelines {
    /// Lets so many requests run, and one more for each stream.
    pub fn new(running_max: usize) -> Arc<Self> {
        Arc::new(Self {
            running_max,
            running: Arc::default(),
            results: Arc::default(),
        })
    }

    /// The state of a new stream.
    pub fn open<T>(self: &Arc<Self>) -> Pipeline<T> {
        Pipeline {
            all: self.clone(),
            queue: VecDeque::new(),
            has_ended: false,
        }
    }

    /// How many requests a stream may have now.
    fn share(&self) -> usize {
        let free = |max: usize, used| max.saturating_sub(Arc::strong_count(used) - 1);
        let results = free(self.running_max * RESULTS_PER_RUNNING, &self.results);
        free(self.running_max, &self.running).min(results.clamp(STREAM_MIN, STREAM_MAX))
    }
}

/// The requests of one stream. Dropping it cancels them.
#[derive(Debug)]
pub struct Pipeline<T> {
    all: Arc<Pipelines>,
    queue: VecDeque<(oneshot::Receiver<T>, Arc<()>)>,
    has_ended: bool,
}

impl<T: Send + 'static> Pipeline<T> {
    /// The next result. `read` gives the work of the next request, and is called only while there is room for it.
    pub fn poll_next<F: Future<Output = T> + Send + 'static>(
        &mut self,
        task: &mut Context<'_>,
        mut read: impl FnMut(&mut Context<'_>) -> Poll<Option<F>>,
    ) -> Poll<Option<T>> {
        while !self.has_ended && (self.queue.is_empty() || self.queue.len() < self.all.share()) {
            match read(task) {
                Poll::Ready(Some(work)) => {
                    if let Some(result) = self.start(Box::pin(work)) {
                        return Poll::Ready(Some(result));
                    }
                }
                Poll::Ready(None) => self.has_ended = true,
                Poll::Pending => break,
            }
        }
        let Some((first, _)) = self.queue.front_mut() else {
            self.queue.shrink_to(STREAM_MIN);
            return if self.has_ended {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        };
        // Only a runtime that stops drops a task. The stream ends then.
        let result = ready!(Pin::new(first).poll(task)).ok();
        self.queue.pop_front();
        Poll::Ready(result)
    }

    /// Returns the result if it is ready and the next in order.
    fn start(&mut self, mut work: Pin<Box<dyn Future<Output = T> + Send>>) -> Option<T> {
        if self.queue.is_empty()
            && let Poll::Ready(result) = work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return Some(result);
        }
        let (mut sender, receiver) = oneshot::channel();
        self.queue.push_back((receiver, self.all.results.clone()));
        let place = self.all.running.clone();
        tokio::spawn(async move {
            let result = tokio::select! {
                biased;
                result = work => result,
                () = sender.closed() => return,
            };
            drop(place);
            let _cancelled = sender.send(result);
        });
        None
    }
}
