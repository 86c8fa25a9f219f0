//! For programs that have no executor of this crate.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use super::{Handle, Partition};
use crate::error::Result;
use crate::executor::Executor;
use crate::mailbox::Reply;

impl Handle {
    /// Starts a thread with an executor, runs `open` there and blocks until that is done. The thread serves the
    /// partition until it is closed, or the last handle, snapshot and scan are dropped, which commits nothing.
    ///
    /// ```
    /// use store::block::memory::MemoryBlockDevice;
    /// use store::{Handle, Partition, wait};
    ///
    /// let db = Handle::spawn("store", async || Partition::create(MemoryBlockDevice::new(0)).await)?;
    /// wait(db.put(b"key", b"value"))?;
    /// assert_eq!(wait(db.get(b"key"))?.unwrap(), b"value");
    /// wait(db.close())?;
    /// # Ok::<(), store::Error>(())
    /// ```
    pub fn spawn(
        thread_name: &str,
        open: impl AsyncFnOnce() -> Result<Partition> + Send + 'static,
    ) -> Result<Self> {
        let (reply, opened) = Reply::new();
        thread::Builder::new()
            .name(thread_name.to_owned())
            .spawn(move || {
                // Operations in flight hold the device until this is dropped, so only then is the end announced.
                let executor = Executor::new();
                match executor.block_on(open()) {
                    Ok(Partition { handle, tasks }) => {
                        let _running = tasks.running.upgrade();
                        reply.send(Ok(handle));
                        executor.block_on(tasks.finished());
                        drop(executor);
                    }
                    Err(error) => {
                        drop(executor);
                        reply.send(Err(error));
                    }
                }
            })?;
        wait(opened)
    }
}

/// Blocks the thread until `future` is ready; if it is so at once, that costs nothing. Not for the thread on which the
/// partition runs, which would wait for itself.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    if let Poll::Ready(output) = future
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        return output;
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
