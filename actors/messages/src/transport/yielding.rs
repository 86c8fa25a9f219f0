//! A yield that only the runtime can end.
//!
//! tokio's `yield_now` is ready at its next poll, whatever has woken the task. actix wakes an actor itself after 256
//! messages, so the actor would continue before the runtime has polled its sockets.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct Resume {
    is_due: AtomicBool,
    task: Waker,
}

impl Wake for Resume {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Completes after the runtime's other tasks have run. One task must make all polls.
pub fn yield_to_runtime() -> impl Future<Output = ()> {
    let mut resume = None;
    poll_fn(move |context| {
        let resume = resume.get_or_insert_with(|| {
            let resume = Arc::new(Resume {
                is_due: AtomicBool::new(false),
                task: context.waker().clone(),
            });
            let waker = Waker::from(resume.clone());
            let _pending = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
            resume
        });
        match resume.is_due.load(Ordering::Acquire) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
}
