//! A device that takes its time, fails on demand, and knows what a power failure could have left at any moment.
//!
//! It lies over another device. Over memory and on [`Executor::simulated`](crate::executor::Executor::simulated), a
//! seed decides all that it does.

mod history;

pub use history::{History, Moment, SECTOR_BYTES, Survivors};

use super::{BlockDevice, Buffer, DeviceKind, Io, Request, ready, request};
use crate::executor::{sleep, spawn};
use fastrand::Rng;
use history::Change;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// What can go wrong while the power is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A read fails with `EIO`.
    ReadError,
    /// A write fails with `EIO`, after some of its sectors.
    ShortWrite,
    /// A flush fails with `EIO`. As in Linux, the writes before it stay readable and no later flush covers them.
    FlushError,
    /// A write or growth fails with `ENOSPC`, as do all after it.
    NoSpace,
    /// A flush reports success and does nothing.
    DroppedFlush,
    /// A write reports success and does nothing.
    LostWrite,
    /// A write reports success and lands elsewhere.
    MisdirectedWrite,
    /// One bit of a write is stored flipped.
    BitRot,
}

/// Clones are the same device. Its operations are tasks, so those that have not taken effect end with the executor,
/// as those of a killed process do.
#[derive(Clone)]
pub struct SimulatedBlockDevice {
    medium: Arc<dyn BlockDevice>,
    state: Arc<Mutex<State>>,
}

struct State {
    rng: Rng,
    history: History,
    /// And how many occasions it lets pass.
    fault: Option<(Fault, u64)>,
    has_struck: bool,
}

impl SimulatedBlockDevice {
    /// A device that keeps its pages on `medium`.
    pub fn over(medium: impl BlockDevice, seed: u64) -> Self {
        let state = State {
            rng: Rng::with_seed(seed),
            history: History::default(),
            fault: None,
            has_struck: false,
        };
        Self {
            medium: Arc::new(medium),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Has `fault` strike after `spared` operations that it could have struck.
    pub fn inject(&self, fault: Fault, spared: u64) {
        self.state.lock().fault = Some((fault, spared));
    }

    /// Withdraws the fault, and says whether it has struck.
    pub fn heal(&self) -> bool {
        let mut state = self.state.lock();
        state.fault = None;
        std::mem::take(&mut state.has_struck)
    }

    /// The present moment of its history.
    pub fn now(&self) -> Moment {
        self.state.lock().history.now()
    }

    /// All that was done to the medium.
    pub fn history(&self) -> History {
        self.state.lock().history.clone()
    }

    fn strikes(&self, wanted: Fault) -> bool {
        let mut state = self.state.lock();
        let Some((fault, spared)) = state.fault.filter(|(fault, _)| *fault == wanted) else {
            return false;
        };
        state.fault =
            (spared > 0 || fault == Fault::NoSpace).then_some((fault, spared.saturating_sub(1)));
        state.has_struck |= spared == 0;
        spared == 0
    }

    fn fail_on(&self, fault: Fault, code: i32) -> io::Result<()> {
        if self.strikes(fault) {
            Err(io::Error::from_raw_os_error(code))
        } else {
            Ok(())
        }
    }

    fn below(&self, bound: usize) -> usize {
        self.state.lock().rng.usize(..bound.max(1))
    }

    /// Most operations are quick, and a few are overtaken by whole commits.
    fn later<T: 'static>(
        &self,
        operation: impl AsyncFnOnce(Self) -> io::Result<T> + 'static,
    ) -> Io<T> {
        let micros_max = if self.below(32) == 0 { 3000 } else { 100 };
        let (delay, device) = (
            sleep(Duration::from_micros(self.below(micros_max) as u64)),
            self.clone(),
        );
        Box::pin(spawn(async move {
            delay.await;
            operation(device).await
        }))
    }

    fn start(&self, request: Request) -> Io<Request> {
        if let Err(error) = request.check(self.pages()) {
            return ready(Err(error));
        }
        let called = self.now();
        self.later(async move |device| match request {
            Request::Read { page, buffer } => {
                device.fail_on(Fault::ReadError, libc::EIO)?;
                Ok(Request::Read {
                    page,
                    buffer: device.medium.read(page, buffer).await?,
                })
            }
            Request::Write {
                page,
                ref buffers,
                durable,
            } => device
                .write_now(page, buffers, durable)
                .await
                .map(|()| request),
            Request::Flush => device.flush_now(called).await.map(|()| request),
        })
    }

    async fn write_now(
        &self,
        mut page: u64,
        buffers: &[Arc<Buffer>],
        durable: bool,
    ) -> io::Result<()> {
        self.fail_on(Fault::NoSpace, libc::ENOSPC)?;
        // A copy, for the history must not keep frames from their pool.
        let mut bytes = Buffer::padded(&request::joined(buffers));
        if bytes.is_empty() || self.strikes(Fault::LostWrite) {
            return Ok(());
        }
        if self.strikes(Fault::MisdirectedWrite) {
            page = self.below((self.pages() as usize + 1).saturating_sub(bytes.pages())) as u64;
        }
        if self.strikes(Fault::BitRot) {
            let bit = self.below(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        let outcome = self.fail_on(Fault::ShortWrite, libc::EIO);
        if outcome.is_err() {
            let old = self
                .medium
                .read(page, Buffer::zeroed(bytes.pages()))
                .await?;
            let reached = self.below(bytes.len() / SECTOR_BYTES) * SECTOR_BYTES;
            bytes[reached..].copy_from_slice(&old[reached..]);
        }
        self.apply(
            Change::Write {
                page,
                bytes: Arc::new(bytes),
            },
            durable && outcome.is_ok(),
        )
        .await
        .and(outcome)
    }

    async fn apply(&self, change: Change, durable: bool) -> io::Result<()> {
        let index = self.state.lock().history.begin(change.clone());
        match change {
            Change::Write { page, bytes } if durable => {
                self.medium.write_durable(page, bytes).await?
            }
            Change::Write { page, bytes } => self.medium.write(page, vec![bytes]).await?,
            Change::Resize { pages } => self.medium.resize(pages).await?,
        }
        self.state.lock().history.complete(index);
        if durable {
            // Readable already, but not safe yet: a process may be killed in between.
            sleep(Duration::from_micros(self.below(100) as u64)).await;
            self.state.lock().history.persist(index);
        }
        Ok(())
    }

    async fn flush_now(&self, called: Moment) -> io::Result<()> {
        if self.strikes(Fault::DroppedFlush) {
            return Ok(());
        }
        let outcome = self
            .medium
            .flush()
            .await
            .and(self.fail_on(Fault::FlushError, libc::EIO));
        self.state.lock().history.flush(called, outcome.is_ok());
        outcome
    }
}

impl BlockDevice for SimulatedBlockDevice {
    request::transfers_by_start!();

    fn kind(&self) -> DeviceKind {
        self.medium.kind()
    }

    fn pages(&self) -> u64 {
        self.medium.pages()
    }

    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        self.fail_on(Fault::ReadError, libc::EIO)?;
        self.medium.read_blocking(page, buffer)
    }

    fn resize(&self, pages: u64) -> Io<()> {
        self.later(async move |device| {
            if pages > device.pages() {
                device.fail_on(Fault::NoSpace, libc::ENOSPC)?;
            }
            device.apply(Change::Resize { pages }, false).await
        })
    }
}
