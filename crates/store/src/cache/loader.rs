//! The task that reads what the cache lacks. Neighbouring pages are read at once, and a page that several readers miss
//! is read once.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::{Access, Cache, Content, Frame, Vacant, Wanted};
use crate::block::{BlockDevice, Buffer, PAGE_BYTES};
use crate::error::{Result, intact};
use crate::freelist::Lease;
use crate::mailbox::Reply;
use crate::page::node::Node;
use crate::page::overflow::Overflow;
use crate::page::{PageId, PageRef};
use crate::value::{Source, Value};

/// With this many pages on their way, further misses wait in the mailbox.
const PAGES_IN_FLIGHT_MAX: usize = 512;

pub(super) struct Miss {
    pub pages: Vec<Wanted>,
    pub needed: usize,
    pub access: Access,
    /// The reader may give up. Were the pages then reused, a late read would put their past into the cache.
    pub lease: Lease,
    pub reply: Reply<Vec<Frame>>,
}

/// A miss, held by each page that it waits for.
struct Waiter {
    miss: Miss,
    frames: Vec<OnceCell<Result<Frame>>>,
}

impl Waiter {
    fn deliver(self: Rc<Self>, at: usize, frame: Result<Frame>) {
        if let Some(needed) = self.frames.get(at) {
            needed.get_or_init(|| frame);
        }
        self.let_go();
    }

    fn let_go(self: Rc<Self>) {
        if let Some(Self { miss, frames }) = Rc::into_inner(self) {
            drop(miss.lease);
            miss.reply.send(
                frames
                    .into_iter()
                    .filter_map(OnceCell::into_inner)
                    .collect(),
            );
        }
    }
}

/// For each page in flight: who waits for it, and which of their pages it is.
type Waiting = BTreeMap<Wanted, Vec<(Rc<Waiter>, usize)>>;

/// Runs until the cache is closed and no read is in flight.
pub(crate) async fn serve(cache: &Cache, device: &dyn BlockDevice) {
    let mut waiting = Waiting::new();
    let mut reads = FuturesUnordered::new();
    loop {
        let event = if reads.is_empty() {
            Either::Right(cache.misses.receive().await)
        } else if waiting.len() >= PAGES_IN_FLIGHT_MAX {
            Either::Left(reads.next().await)
        } else {
            match select(reads.next(), pin!(cache.misses.receive())).await {
                Either::Left((arrived, _)) => Either::Left(arrived),
                Either::Right((miss, _)) => Either::Right(miss),
            }
        };
        match event {
            Either::Right(None) => break,
            Either::Right(Some(miss)) => {
                let access = miss.access;
                for run in enlist(cache, &mut waiting, miss)
                    .chunk_by(|left, right| left.id + 1 == right.id)
                {
                    reads.push(load(cache, device, run.to_vec(), access));
                }
            }
            Either::Left(arrived) => {
                for (page, frame) in arrived.unwrap_or_default() {
                    for (waiter, at) in waiting.remove(&page).unwrap_or_default() {
                        waiter.deliver(at, frame.clone());
                    }
                }
            }
        }
    }
    reads.count().await;
}

/// Returns the pages that are neither cached nor on their way, in ascending order.
fn enlist(cache: &Cache, waiting: &mut Waiting, miss: Miss) -> Vec<Wanted> {
    let waiter = Rc::new(Waiter {
        frames: vec![OnceCell::new(); miss.needed],
        miss,
    });
    let mut absent = Vec::new();
    for (at, &page) in waiter.miss.pages.iter().enumerate() {
        if let Some(frame) = cache.get(page, Access::Sequential) {
            waiter.clone().deliver(at, Ok(frame));
            continue;
        }
        let waiters = waiting.entry(page).or_default();
        if waiters.is_empty() {
            absent.push(page);
        }
        waiters.push((waiter.clone(), at));
    }
    waiter.let_go();
    absent.sort_unstable();
    absent
}

async fn load(
    cache: &Cache,
    device: &dyn BlockDevice,
    run: Vec<Wanted>,
    access: Access,
) -> Vec<(Wanted, Result<Frame>)> {
    let frames = read_run(cache, device, &run, access).await;
    let frames = frames.unwrap_or_else(|error| vec![Err(error); run.len()]);
    run.into_iter().zip(frames).collect()
}

async fn read_run(
    cache: &Cache,
    device: &dyn BlockDevice,
    run: &[Wanted],
    access: Access,
) -> Result<Vec<Result<Frame>>> {
    let admit = |page, filled| admit(cache, page, filled, access);
    let first = run[0];
    cache.reads.fetch_add(1, Relaxed);
    if let Content::Extent { pages } = first.content {
        cache.pages_read.fetch_add(pages.into(), Relaxed);
        return Ok(vec![
            read(device, first.id, pages.into()).await.map(Arc::new),
        ]);
    }
    cache.pages_read.fetch_add(run.len() as u64, Relaxed);
    if run.len() == 1 {
        within(device, first.id + 1)?;
        let mut vacant = cache.vacate(first.id);
        vacant.buffer = device.read(first.id, vacant.buffer).await?;
        return Ok(vec![admit(first, vacant)]);
    }
    let buffer = read(device, first.id, run.len() as u64).await?;
    let frames = run
        .iter()
        .zip(buffer.chunks(PAGE_BYTES))
        .map(|(page, bytes)| {
            let mut vacant = cache.vacate(page.id);
            vacant.buffer.copy_from_slice(bytes);
            admit(*page, vacant)
        });
    Ok(frames.collect())
}

pub(super) fn admit(cache: &Cache, page: Wanted, filled: Vacant, access: Access) -> Result<Frame> {
    if let Content::Node { crc, level } = page.content {
        Node::verify(&filled.buffer, PageRef { id: page.id, crc }, level)?;
    }
    Ok(cache.insert(page, filled, access))
}

/// Reads past the cache.
pub(crate) async fn read(device: &dyn BlockDevice, first: PageId, pages: u64) -> Result<Buffer> {
    within(device, first + pages)?;
    Ok(device.read(first, Buffer::zeroed(pages as usize)).await?)
}

/// Reads and verifies a value, past the cache.
pub(crate) async fn read_value(device: &dyn BlockDevice, overflow: Overflow) -> Result<Value> {
    let pages = overflow.pages();
    let buffer = read(device, pages.start, pages.end - pages.start).await?;
    let value = Value(Source::Paged(Arc::new(buffer), overflow.span()));
    overflow.verify(&value).map(|()| value)
}

/// A file that was cut short is damage, not a failure of the device.
pub(crate) fn within(device: &dyn BlockDevice, end: PageId) -> Result<()> {
    intact(
        end <= device.pages(),
        device.pages(),
        "it is beyond the end of the device",
    )
}
