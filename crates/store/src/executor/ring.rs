//! An io_uring, and what its operations have lent to the kernel.
//!
//! The one rule: what an entry points to belongs to the ring, not to a future, until its completion is reaped.

use super::slots::Slots;
use crate::block::{Buffer, Request};
use io_uring::{IoUring, cqueue, opcode, squeue, types};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const SUBMISSIONS_MAX: u32 = 128;
const DOORBELL: u64 = u64::MAX;

/// Wide entries, as NVMe commands need them.
type Queues = IoUring<squeue::Entry128, cqueue::Entry32>;

/// All that an entry may point to. The bytes stay in place when this moves.
pub(crate) struct Lent {
    pub(crate) request: Request,
    pub(crate) spans: Vec<libc::iovec>,
}

struct Operation {
    /// Until the completion, and no longer: it may hold a lock.
    file: Option<Arc<File>>,
    lent: Lent,
    stage: Stage,
}

enum Stage {
    Awaited(Waker),
    Abandoned,
    Completed(i32),
}

pub(crate) struct Ring {
    queues: RefCell<Queues>,
    operations: RefCell<Slab<Operation>>,
    in_flight: Cell<usize>,
    slots: RefCell<Slots>,
    doorbell: Arc<File>,
    is_doorbell_polled: Cell<bool>,
}

impl Ring {
    pub(crate) fn new() -> io::Result<Self> {
        let mut builder = Queues::builder();
        builder.setup_coop_taskrun().setup_taskrun_flag();
        // From Linux 6.1 on, completions can wait until this thread asks for them.
        let deferred = builder
            .clone()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .build(SUBMISSIONS_MAX);
        let queues = deferred.or_else(|_| builder.build(SUBMISSIONS_MAX))?;
        // A filter may allow a ring to be made but not entered.
        queues.submit()?;
        // SAFETY: the call takes no pointer.
        let doorbell = match unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) } {
            -1 => return Err(io::Error::last_os_error()),
            // SAFETY: the descriptor is new, so nothing else owns it.
            fd => unsafe { File::from_raw_fd(fd) },
        };
        Ok(Self {
            queues: RefCell::new(queues),
            operations: RefCell::default(),
            in_flight: Cell::new(0),
            slots: RefCell::default(),
            doorbell: Arc::new(doorbell),
            is_doorbell_polled: Cell::new(false),
        })
    }

    /// The registered buffer that contains `buffer`, if it is a frame and its slab may be locked.
    pub(crate) fn slot_of(&self, buffer: &Buffer) -> Option<u16> {
        self.slots
            .borrow_mut()
            .slot_of(&self.queues.borrow().submitter(), buffer.slab()?)
    }

    pub(super) fn release_dead_slabs(&self) {
        self.slots
            .borrow_mut()
            .release_dead(&self.queues.borrow().submitter());
    }

    /// Queues `entry`, which is submitted with the others of this round.
    ///
    /// # Safety
    /// The entry completes once, names only `file` and what `lent` holds, and writes only to the buffer of a read.
    pub(crate) unsafe fn start(
        self: &Rc<Self>,
        entry: squeue::Entry128,
        file: Arc<File>,
        lent: Lent,
    ) -> Completion {
        let stage = Stage::Awaited(Waker::noop().clone());
        let key = self.operations.borrow_mut().insert(Operation {
            file: Some(file),
            lent,
            stage,
        });
        // SAFETY: `operations` keeps `lent` untouched until the completion is reaped, for which `drop` waits.
        unsafe { self.push(&entry.user_data(key as u64)) };
        self.in_flight.update(|count| count + 1);
        Completion {
            ring: self.clone(),
            key: Some(key),
        }
    }

    /// # Safety
    /// What the entry names is valid until it completes.
    unsafe fn push(&self, entry: &squeue::Entry128) {
        // SAFETY: the caller's promise.
        while unsafe { self.queues.borrow_mut().submission().push(entry) }.is_err() {
            self.submit();
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.get() > 0
    }

    pub(super) fn doorbell(&self) -> &Arc<File> {
        &self.doorbell
    }

    /// Enters the kernel only if there is something to hand over or to fetch.
    pub(super) fn submit(&self) {
        let mut queues = self.queues.borrow_mut();
        let queue = queues.submission();
        let is_needed = !queue.is_empty() || queue.taskrun() || queue.cq_overflow();
        drop(queue);
        if is_needed {
            check_entered(queues.submit());
        }
    }

    /// Submits, and sleeps until a completion, the doorbell or the timeout.
    pub(super) fn wait(&self, timeout: Option<Duration>) {
        if !self.is_doorbell_polled.replace(true) {
            let poll =
                opcode::PollAdd::new(types::Fd(self.doorbell.as_raw_fd()), libc::POLLIN as u32);
            // SAFETY: a poll names no memory, and the descriptor lives as long as the ring.
            unsafe { self.push(&poll.build().user_data(DOORBELL).into()) };
        }
        let queues = self.queues.borrow();
        check_entered(match timeout.map(types::Timespec::from) {
            Some(timeout) => queues
                .submitter()
                .submit_with_args(1, &types::SubmitArgs::new().timespec(&timeout)),
            None => queues.submit_and_wait(1),
        });
    }

    /// Hands each completion to its future.
    pub(super) fn reap(&self) {
        let next = || self.queues.borrow_mut().completion().next();
        while let Some(entry) = next() {
            if entry.user_data() == DOORBELL {
                // Resets the counter; an error says that it was zero.
                drop((&*self.doorbell).read_exact(&mut [0; 8]));
                self.is_doorbell_polled.set(false);
                continue;
            }
            self.in_flight.update(|count| count - 1);
            let (key, completed) = (entry.user_data() as usize, Stage::Completed(entry.result()));
            self.operations.borrow_mut()[key].file = None;
            let stage = std::mem::replace(&mut self.operations.borrow_mut()[key].stage, completed);
            match stage {
                Stage::Awaited(waker) => waker.wake(),
                _ => drop(self.operations.borrow_mut().remove(key)),
            }
        }
    }

    /// Waits until the kernel has given everything back.
    pub(crate) fn drain(&self) {
        while self.is_busy() {
            self.wait(None);
            self.reap();
        }
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // The executor drains it. If a panic cut that short, the kernel may still write to the buffers.
        if self.is_busy() {
            std::mem::forget(self.operations.take());
        }
        self.slots
            .take()
            .release_all(&self.queues.get_mut().submitter());
    }
}

/// Errors of operations come as completions. One of the ring itself leaves no way to learn what became of them.
fn check_entered(outcome: io::Result<usize>) {
    if let Err(error) = outcome {
        let passes = matches!(
            error.raw_os_error(),
            Some(libc::EINTR | libc::ETIME | libc::EAGAIN | libc::EBUSY)
        );
        assert!(
            passes,
            "io_uring_enter failed with operations in flight: {error}"
        );
    }
}

/// The result of an entry, and what was lent for it.
pub(crate) struct Completion {
    ring: Rc<Ring>,
    key: Option<usize>,
}

impl Future for Completion {
    type Output = (io::Result<u32>, Lent);

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let Some(key) = this.key else {
            return Poll::Pending;
        };
        let mut operations = this.ring.operations.borrow_mut();
        let Stage::Completed(result) = operations[key].stage else {
            operations[key].stage = Stage::Awaited(context.waker().clone());
            return Poll::Pending;
        };
        this.key = None;
        let outcome = u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        Poll::Ready((outcome, operations.remove(key).lent))
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let mut operations = self.ring.operations.borrow_mut();
        if let Stage::Completed(_) = std::mem::replace(&mut operations[key].stage, Stage::Abandoned)
        {
            operations.remove(key);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::executor::{block_on, ring, sleep};
    use std::io::Write;
    use std::os::fd::OwnedFd;

    /// Waits for a timer, and then for a thread that answers only when it sees this one asleep.
    async fn sleeps_and_is_woken() {
        sleep(Duration::from_millis(1)).await;
        let status = std::fs::canonicalize("/proc/thread-self/status").unwrap();
        let (reply, answer) = futures_channel::oneshot::channel();
        std::thread::spawn(move || {
            let is_asleep = |_| {
                std::thread::sleep(Duration::from_millis(1));
                std::fs::read_to_string(&status)
                    .unwrap()
                    .contains("(sleeping)")
            };
            reply.send((0..60_000).any(is_asleep))
        });
        assert!(answer.await.unwrap(), "the idle executor spins");
    }

    #[test]
    fn the_executor_sleeps_and_is_woken_with_and_without_an_operation_in_flight() {
        block_on(async {
            sleeps_and_is_woken().await;
            let Some(ring) = ring() else { return };
            let (reader, mut writer) = io::pipe().unwrap();
            let file = Arc::new(File::from(OwnedFd::from(reader)));
            let entry =
                opcode::PollAdd::new(types::Fd(file.as_raw_fd()), libc::POLLIN as u32).build();
            // SAFETY: a poll names the descriptor alone.
            let stuck = unsafe {
                ring.start(
                    entry.into(),
                    file,
                    Lent {
                        request: Request::Flush,
                        spans: Vec::new(),
                    },
                )
            };
            for _ in 0..3 {
                sleeps_and_is_woken().await;
            }
            writer.write_all(b"x").unwrap();
            assert!(stuck.await.0.is_ok());
        });
    }
}
