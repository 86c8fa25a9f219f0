//! Reads a log back, and tells its end from a hole.

use super::frame::{FRAME_PAGES_MAX, Header, LENGTH_BYTES, first_record};
use super::groups::Groups;
use super::{Position, Region, Wal, WalMode};
use crate::block::{BlockDevice, Buffer, PAGE_BYTES};
use std::io;
use std::sync::Arc;

/// The records of a log from a position on.
pub struct Replay {
    window: Window,
    start: Position,
    next_frame: Position,
    group: Vec<u8>,
    given_bytes: usize,
    has_ended: bool,
}

impl Replay {
    /// Begins at `start`, which is a [`Wal::cut`] or zero.
    pub fn new(device: Arc<dyn BlockDevice>, region: Region, start: Position) -> Self {
        let window = Window {
            device,
            region,
            start,
            pages: Buffer::zeroed(0),
        };
        Self {
            window,
            start,
            next_frame: start,
            group: Vec::new(),
            given_bytes: 0,
            has_ended: false,
        }
    }

    /// The next record. [`io::ErrorKind::InvalidData`] says that records are missing which were once durable.
    pub async fn next(&mut self) -> io::Result<Option<&[u8]>> {
        while self.given_bytes == self.group.len() {
            if self.has_ended {
                return Ok(None);
            }
            self.read_group().await?;
        }
        let record = first_record(&self.group[self.given_bytes..]);
        let record = record.ok_or_else(|| {
            self.damaged(self.next_frame, "the previous group ends inside a record")
        })?;
        self.given_bytes += LENGTH_BYTES + record.len();
        Ok(Some(record))
    }

    /// Goes on writing behind the last record. Nothing from `start` on is released.
    pub async fn finish(mut self, mode: WalMode) -> io::Result<Wal> {
        while self.next().await?.is_some() {}
        let Window { device, region, .. } = self.window;
        // A process that was killed may have left its last frame in a volatile cache.
        device.flush().await?;
        Ok(Wal::start(
            device,
            Groups::new(region, mode, self.start..self.next_frame),
        ))
    }

    /// Changes nothing unless it succeeds, so that it may be dropped or tried again.
    async fn read_group(&mut self) -> io::Result<()> {
        self.window
            .region
            .check(self.window.device.pages(), self.start)?;
        let (mut at, mut group) = (self.next_frame, Vec::new());
        while let Some((header, payload)) = self.window.frame(at).await? {
            if header.is_first {
                // What came before is a group that a crash cut short.
                group.clear();
            } else if group.is_empty() {
                return Err(self.damaged(at, "the first frame of a group is missing"));
            }
            group.extend_from_slice(payload);
            at.0 += header.pages() as u64;
            if header.is_last {
                (self.next_frame, self.group, self.given_bytes) = (at, group, 0);
                return Ok(());
            }
        }
        if self.window.has_frame_after(at).await? {
            return Err(self.damaged(at, "a frame is missing, but later frames exist"));
        }
        (self.next_frame, self.has_ended) = (at, true);
        Ok(())
    }

    fn damaged(&self, at: Position, reason: &str) -> io::Error {
        let page = self.window.region.page_of(at);
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the write-ahead log is damaged at page {page}: {reason}"),
        )
    }
}

/// The part of the ring that was read last.
struct Window {
    device: Arc<dyn BlockDevice>,
    region: Region,
    start: Position,
    pages: Buffer,
}

impl Window {
    /// At least `pages` pages from `at` on, or all that a frame could have there.
    async fn read(&mut self, at: Position, pages: usize) -> io::Result<&[u8]> {
        if at < self.start || at.0 + pages as u64 > self.start.0 + self.pages.pages() as u64 {
            self.pages = self
                .device
                .read(
                    self.region.page_of(at),
                    Buffer::zeroed(self.region.room_at(at)),
                )
                .await?;
            self.start = at;
        }
        Ok(&self.pages[(at.0 - self.start.0) as usize * PAGE_BYTES..])
    }

    async fn header(&mut self, at: Position) -> io::Result<Option<Header>> {
        let salt = self.region.salt;
        Ok(Header::decode(self.read(at, 1).await?, salt))
    }

    async fn frame(&mut self, at: Position) -> io::Result<Option<(Header, &[u8])>> {
        let Some(header) = self
            .header(at)
            .await?
            .filter(|header| header.position == at)
        else {
            return Ok(None);
        };
        let payload = header.payload(self.read(at, header.pages()).await?);
        Ok(payload.map(|payload| (header, payload)))
    }

    /// Whether a later frame was begun, which proves that the one at `at` was durable. It looks past two of the
    /// longest, so any hole up to the size of one is found; all of the ring would take longer than the rest of opening.
    async fn has_frame_after(&mut self, at: Position) -> io::Result<bool> {
        for ahead in 0..self.region.pages.min(2 * FRAME_PAGES_MAX + 1) {
            if self
                .header(Position(at.0 + ahead))
                .await?
                .is_some_and(|header| header.position > at)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
