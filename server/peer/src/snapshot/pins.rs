//! Reads pages for other members from pinned states. The actor chooses the pins and keeps them.

use super::Wanted;
use super::fetch::FetchError;
use super::handle::{Handle, try_ask};
use crate::handshake::{Refusal, refusal};
use crate::responses::{Answer, PeerBody, answer};
use bytes::Bytes;
use http::StatusCode;
use prost::Message;
use rusd_etcd_files::Export;
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::PinState;
use rusd_messages::reader::{Read, ReaderId, Slice};
use rusd_messages::snapshot::{FindPin, FoundPin, PageRead};
use rusd_messages::{Index, MemberId, Port, Reply, fatal};
use rusd_proto::EtcdError;
use rusd_state::snapshot::Pin;
use rusd_storage::engine::EngineError;
use rusd_storage::{StorageError, StorageResult};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Interval, MissedTickBehavior};

/// What is sent at a time: little enough to let others pass, and enough for a network on which answers take long.
const PAGE_BYTES: usize = 1 << 20;
/// The same for an engine's file, which costs both members far less CPU than records do.
const FILE_PAGE_BYTES: usize = 2 << 20;
/// The interval between pages, shared by all receivers. It limits records to 200 MB/s, and a file to 400 MB/s.
const PAGE_INTERVAL: Duration = Duration::from_millis(5);

const UNREADABLE: Refusal = refusal(
    StatusCode::BAD_REQUEST,
    "error reading which page is wanted",
);
const NO_SUCH_STATE: Refusal = refusal(StatusCode::CONFLICT, "this member has no such state");
const BUSY: Refusal = refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the state cannot be read now",
);

/// See the module.
pub struct Pins {
    pin: Port<PinState<Pin>>,
    read: Port<Read>,
    actor: Handle,
    /// Limits the rate of pages.
    pace: Mutex<Interval>,
}

impl Pins {
    /// No pins yet. `actor` keeps them. Call it in a runtime.
    pub fn new(actor: Handle, pin: Port<PinState<Pin>>, read: Port<Read>) -> Arc<Self> {
        let mut pace = tokio::time::interval(PAGE_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arc::new(Self {
            pin,
            read,
            actor,
            pace: pace.into(),
        })
    }

    /// Answers a member that asks for a page.
    pub(crate) async fn page(&self, member: MemberId, wanted: Bytes) -> Answer {
        let wanted = Wanted::decode(wanted).map_err(|_| UNREADABLE)?;
        self.take_turn().await;
        let pin = self.find(member, &wanted).await?;
        let (reply, page) = Reply::channel();
        let pinned = pin.clone();
        let slice = move |_budget_ns| Slice::Done(write_page(&pinned, &wanted));
        let read = Read::new(ReaderId(member.0), reply, slice);
        self.read.tell(read).map_err(|_| BUSY)?;
        let page = page.await.map_err(|_| BUSY)?.map_err(|_| BUSY)?;
        let (page, is_last) = page.ok_or(NO_SUCH_STATE)?;
        let read = PageRead {
            member,
            pin,
            is_last,
        };
        self.actor.ports.page_read.tell(read).map_err(|_| BUSY)?;
        crate::metrics::sent(member, page.len());
        Ok(answer(StatusCode::OK, "application/octet-stream", page))
    }

    async fn find(&self, member: MemberId, wanted: &Wanted) -> Result<Arc<Pin>, Refusal> {
        let find = |fresh| {
            try_ask(&self.actor.ports.find_pin, move |reply| FindPin {
                member,
                index: Index(wanted.index),
                is_first: wanted.is_first(),
                fresh,
                reply,
            })
        };
        let found = match find(None).await {
            Some(FoundPin::PinNow) => find(Some(Arc::new(self.fresh().await.ok_or(BUSY)?))).await,
            found => found,
        };
        match found.ok_or(BUSY)? {
            FoundPin::Use(pin) => Ok(pin),
            FoundPin::PinNow | FoundPin::Missing => Err(NO_SUCH_STATE),
        }
    }

    /// The state as it is now; None if that cannot be had.
    pub(crate) async fn fresh(&self) -> Option<Pin> {
        try_ask(&self.pin, |reply| PinState { reply }).await
    }

    /// About a page of an image for a member, and what makes the rest; None behind its end.
    pub(super) async fn piece(
        &self,
        member: MemberId,
        mut export: Export,
    ) -> Result<Option<(Vec<u8>, Export)>, FetchError> {
        self.take_turn().await;
        let mut piece = Vec::new();
        while piece.len() < PAGE_BYTES {
            let (reply, returned) = Reply::channel();
            let mut lent = Some(export);
            let slice = move |_budget_ns| {
                let stepped = lent.take().map(|mut export| (export.next(), export));
                Slice::Done(stepped.ok_or(EtcdError::Stopped))
            };
            let read = Read::new(ReaderId(member.0), reply, slice);
            self.read.tell(read).map_err(|_| FetchError::Busy)?;
            let step;
            (step, export) = returned
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or(FetchError::Busy)?;
            let Some(step) = step else { break };
            piece.extend_from_slice(&step?);
        }
        Ok((!piece.is_empty()).then_some((piece, export)))
    }

    async fn take_turn(&self) {
        self.pace.lock().await.tick().await;
    }
}

/// The body of the answer, and whether the page is the last. None if the pin has no such page.
fn write_page(pin: &Pin, wanted: &Wanted) -> Result<Option<(Vec<u8>, bool)>, EtcdError> {
    match read_page(pin, wanted) {
        // An ended pin must also let go of the engine's file, whose pages it keeps from being reused.
        _ if pin.is_ended() => Ok(None),
        Ok(page) => Ok(page),
        Err(StorageError::Engine(EngineError::Closed { .. })) => Err(EtcdError::Stopped),
        Err(error) => fatal("reading a snapshot for another member", &error),
    }
}

fn read_page(pin: &Pin, wanted: &Wanted) -> StorageResult<Option<(Vec<u8>, bool)>> {
    let of_file = match pin.file_page(&wanted.file_format, wanted.file_offset, FILE_PAGE_BYTES) {
        // A defragmentation has replaced the file. The records are still there.
        Err(StorageError::Engine(EngineError::Closed { .. })) => None,
        page => page?,
    };
    if of_file.is_some() || wanted.file_offset > 0 {
        return Ok(of_file.map(|page| (with_checksum(&page), page.next().is_none())));
    }
    let page = pin.page(&wanted.cursor.clone().unwrap_or_default(), PAGE_BYTES)?;
    Ok(Some((with_checksum(&page), page.next.is_none())))
}

pub(crate) fn lineage_response(lineage: &Lineage) -> http::Response<PeerBody> {
    answer(
        StatusCode::OK,
        "application/octet-stream",
        with_checksum(lineage),
    )
}

fn with_checksum(page: &impl Message) -> Vec<u8> {
    const CRC_BYTES: usize = size_of::<u32>();
    let mut body = Vec::with_capacity(CRC_BYTES + page.encoded_len());
    body.resize(CRC_BYTES, 0);
    let _a_vector_grows = page.encode(&mut body);
    let crc = crc32c::crc32c(&body[CRC_BYTES..]);
    body[..CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
    body
}
