//! The life of a partition's committer and loader on their executor.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures_util::future::{LocalBoxFuture, join};

use super::committer::Committer;
use super::open::Opened;
use super::shared::Shared;
use crate::cache::loader;
use crate::executor::{JoinHandle, spawn};

/// Announces the end when it is dropped, so that nobody waits for tasks that were dropped or have panicked.
pub(super) struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The fields are dropped in this order: the device is gone when the end is announced.
struct Work {
    future: LocalBoxFuture<'static, ()>,
    _running: Rc<Running>,
    waker: Waker,
}

/// Dropping it stops the tasks where they are.
pub(super) struct Tasks {
    pub running: Weak<Running>,
    work: Weak<RefCell<Option<Work>>>,
    finished: JoinHandle<()>,
}

impl Tasks {
    pub fn start(
        shared: Arc<Shared>,
        Opened {
            device, wal, free, ..
        }: Opened,
    ) -> Self {
        let running = Rc::new(Running(shared.clone()));
        let future = Box::pin(async move {
            let committer = Committer {
                shared: &shared,
                device: &*device,
                wal,
                free,
                health: Ok(()),
            };
            join(committer.serve(), loader::serve(&shared.cache, &*device)).await;
        });
        let work = Work {
            future,
            _running: running.clone(),
            waker: Waker::noop().clone(),
        };
        let work = Rc::new(RefCell::new(Some(work)));
        Self {
            running: Rc::downgrade(&running),
            work: Rc::downgrade(&work),
            finished: spawn(poll_fn(move |context| {
                work.borrow_mut().as_mut().map_or(Poll::Ready(()), |work| {
                    work.waker.clone_from(context.waker());
                    work.future.as_mut().poll(context)
                })
            })),
        }
    }

    pub async fn finished(mut self) {
        (&mut self.finished).await;
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        if let Some(work) = self.work.upgrade().and_then(|work| work.take()) {
            work.waker.wake();
        }
    }
}
