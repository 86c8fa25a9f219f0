//! Range: keys and values, counts, sorted and filtered.
//!
//! Three ways through, chosen by what the request needs:
//!
//! | request | cost |
//! |---|---|
//! | one key, or key order with a limit (`page`) | O(log n + limit); `count` comes from the index |
//! | filters, or another order (`selection`) | usually O(limit * log n); reads only records it returns |
//! | order by value | reads every record of the range |
//!
//! A small one is answered at once, on the thread that asks ([`at_once`]). Any other is a [`RangeRead`], which goes on
//! in slices, so that whoever carries it out can give others their turns in between, or give it up.

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_storage::budget::{KEY_NS, RECORD_NS};
use rusd_storage::{At, Budget, ReadAt, ReadView, Views};

use super::count::Count;
use super::header;
use super::page::{Page, PageRead, keys};
use super::selection::{Selection, index_order};
use super::size::ReplySize;
pub use super::stream::Pager;
use crate::error::KvError;

/// What is read at once, and not in slices: about as long as a few hops between threads take.
pub const AT_ONCE_NS: u64 = 500_000;
/// How often a read starts over on a newer view before it registers its revision, which cannot fail for long.
const OPTIMISTIC_READS: usize = 3;

/// Answers a Range from what `reader` sees, however long that takes. The header's revision is the newest one, whatever
/// revision was asked for (KV-R04).
pub fn range(
    reader: &impl ReadAt,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, KvError> {
    if is_one_key(request) {
        return one_key(reader, request);
    }
    let (mut read, mut size) = (RangeRead::new(request.clone()), ReplySize::default());
    loop {
        if let Some(response) = read.step(reader, &Budget::unlimited(), &mut size)? {
            return Ok(response);
        }
    }
}

/// Answers a Range from the newest published view, however long that takes.
pub fn range_on_newest(
    views: &Views,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, KvError> {
    on_newest(views, At::from_wire(request.revision), |view| {
        range(view, request)
    })
}

/// Answers a Range from the newest published view, if that is little work. None if it is to be read in slices.
pub fn at_once(
    views: &Views,
    request: &pb::RangeRequest,
) -> Result<Option<pb::RangeResponse>, KvError> {
    on_newest(views, At::from_wire(request.revision), |view| {
        if estimate(view, request).ns() > AT_ONCE_NS {
            ReplySize::default().announce(certain_bytes(view, request))?;
            return Ok(None);
        }
        // The estimate knows nothing of dead keys and of older revisions.
        within(view, request, &Budget::of_ns(AT_ONCE_NS))
    })
}

/// Answers a Range if that fits the budget, which is so small that no reply can become too large.
pub(super) fn within(
    reader: &impl ReadAt,
    request: &pb::RangeRequest,
    budget: &Budget,
) -> Result<Option<pb::RangeResponse>, KvError> {
    if budget.is_spent() {
        return Ok(None);
    }
    if is_one_key(request) {
        let response = one_key(reader, request)?;
        let record_bytes = response.kvs.first().map_or(0, bytes::Bytes::len);
        budget.record(u32::try_from(record_bytes).unwrap_or(u32::MAX));
        return Ok(Some(response));
    }
    RangeRead::new(request.clone()).step(reader, budget, &mut ReplySize::default())
}

/// Runs a read on the newest view, and again on a newer one if compaction overtook it.
pub(crate) fn on_newest<T>(
    views: &Views,
    at: At,
    read: impl Fn(&ReadView) -> Result<T, KvError>,
) -> Result<T, KvError> {
    for _ in 0..OPTIMISTIC_READS {
        match read(&views.peek()) {
            Err(error) if error.is_superseded() => {}
            result => return result,
        }
    }
    read(&*views.pin(at)?)
}

/// A Range under way. Each step is given what the one before was given: the same view, and the size of the same reply.
#[derive(Debug)]
pub struct RangeRead {
    at: At,
    records: Records,
    count: Count,
    filtered: bool,
}

#[derive(Debug)]
enum Records {
    /// Only their number is wanted.
    None,
    InOrder(PageRead),
    Selected(Box<Selection>),
}

impl RangeRead {
    /// Nothing read yet.
    pub fn new(request: pb::RangeRequest) -> Self {
        let at = At::from_wire(request.revision);
        Self {
            at,
            count: Count::new(keys(&request), at),
            filtered: has_revision_filters(&request),
            records: if request.count_only {
                Records::None
            } else if is_plain(&request) {
                Records::InOrder(PageRead::new(&request, limit(&request)))
            } else {
                Records::Selected(Box::new(Selection::new(request)))
            },
        }
    }

    /// The memory that it takes beside the records of its reply.
    pub fn held_bytes(&self) -> u64 {
        match &self.records {
            Records::Selected(selection) => selection.held_bytes(),
            Records::None | Records::InOrder(_) => 0,
        }
    }

    /// Reads until the budget is spent. The response, when it is complete.
    pub fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
        size: &mut ReplySize,
    ) -> Result<Option<pb::RangeResponse>, KvError> {
        check_revision(reader, self.at)?;
        let (complete, page) = match &mut self.records {
            Records::None => (true, None),
            Records::InOrder(read) => (read.step(reader, budget, size)?, Some(&mut read.page)),
            Records::Selected(read) => (read.step(reader, budget, size)?, Some(&mut read.page)),
        };
        if !complete {
            return Ok(None);
        }
        let count = match &page {
            // A page that holds every key of the range needs no second look at the index.
            Some(page) if !page.more && !self.filtered => Some(page.kvs.len() as i64),
            _ => self.count.step(reader, budget)?,
        };
        let Some(count) = count else {
            return Ok(None);
        };
        let Page { kvs, more } = page.map(std::mem::take).unwrap_or_default();
        Ok(Some(pb::RangeResponse {
            header: header(reader.revision()),
            kvs,
            more,
            count,
        }))
    }
}

/// One key in no particular order: what most requests ask for.
fn is_one_key(request: &pb::RangeRequest) -> bool {
    request.range_end.is_empty() && !request.count_only && is_plain(request)
}

fn one_key(reader: &impl ReadAt, request: &pb::RangeRequest) -> Result<pb::RangeResponse, KvError> {
    let at = At::from_wire(request.revision);
    check_revision(reader, at)?;
    let mut response = pb::RangeResponse {
        header: header(reader.revision()),
        ..pb::RangeResponse::default()
    };
    if let Some(meta) = reader.get(&request.key, at)? {
        response.count = 1;
        response.kvs = vec![match request.keys_only {
            true => super::page::key_only(&request.key, &meta),
            false => reader.record(meta.mod_revision, at)?.bytes,
        }];
    }
    Ok(response)
}

/// What a Range would cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Keys it would look at in the index.
    pub keys: u64,
    /// Records it would read.
    pub records: u64,
    /// Their bytes; not looked up for a single key.
    pub bytes: u64,
}

impl Cost {
    /// In the nominal time of a [`Budget`].
    pub(super) fn ns(self) -> u64 {
        self.keys * KEY_NS + self.records * RECORD_NS + self.bytes
    }
}

/// What a Range would cost, without reading anything. Dead keys, and those that were alive only at an older revision,
/// are not counted.
pub fn estimate(reader: &impl ReadAt, request: &pb::RangeRequest) -> Cost {
    // One key is answered where it is asked for, whatever its size: looking it up twice would cost more.
    if request.count_only || request.range_end.is_empty() {
        return Cost {
            keys: 1,
            ..Cost::default()
        };
    }
    let whole = reader.estimate(&keys(request));
    let returned = whole.keys.min(limit(request) as u64);
    let records = match SortTarget::try_from(request.sort_target) {
        Ok(SortTarget::Value) => whole.keys,
        _ if request.keys_only => 0,
        _ => returned,
    };
    let bytes = u128::from(whole.bytes) * u128::from(records) / u128::from(whole.keys.max(1));
    Cost {
        keys: if is_plain(request) || index_order(request).is_some() {
            returned
        } else {
            whole.keys
        },
        records,
        bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
    }
}

/// What the reply to a Range will hold at least: known where nothing but keys are selected, at the newest revision.
pub fn certain_bytes(reader: &impl ReadAt, request: &pb::RangeRequest) -> u64 {
    let is_whole = is_plain(request) && limit(request) == usize::MAX && request.revision <= 0;
    if is_whole && !request.keys_only && !request.count_only {
        reader.estimate(&keys(request)).bytes
    } else {
        0
    }
}

/// KV-R03. Storage checks it too, but not for a range that cannot hold a key.
pub(crate) fn check_revision(reader: &impl ReadAt, at: At) -> Result<(), EtcdError> {
    match at {
        At::Revision(revision) if revision > reader.revision() => Err(EtcdError::FutureRevision),
        At::Revision(revision) if revision < reader.compacted_revision() => {
            Err(EtcdError::Compacted)
        }
        At::Newest | At::Revision(_) => Ok(()),
    }
}

/// Whether the order asked for is the one the index has (KV-S02).
pub(crate) fn is_default_order(request: &pb::RangeRequest) -> bool {
    request.sort_order == SortOrder::None as i32
        || (request.sort_target == SortTarget::Key as i32
            && request.sort_order == SortOrder::Ascend as i32)
}

/// Whether min/max revisions are given (KV-R09).
pub(crate) fn has_revision_filters(request: &pb::RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Key order, nothing filtered out.
pub fn is_plain(request: &pb::RangeRequest) -> bool {
    request.sort_target == SortTarget::Key as i32
        && is_default_order(request)
        && !has_revision_filters(request)
}

/// KV-R02: zero and below mean no limit.
pub(super) fn limit(request: &pb::RangeRequest) -> usize {
    if request.limit <= 0 {
        return usize::MAX;
    }
    usize::try_from(request.limit).unwrap_or(usize::MAX)
}
