//! The memory of a response. A transport reserves it by these estimates, and a request that cannot fit is rejected.

use super::write::Kind;
use crate::Api;
use rusd_messages::{Overload, Seldom};
use rusd_net::listen::memory::SMALL_BYTES;
use rusd_process::{MemoryUse, Work};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::kv::footprint::Footprint;
use rusd_state::kv::range;
use std::sync::LazyLock;

/// The memory that a response takes on the costliest transport, in multiples of its size. The gateway holds it as a
/// message and as text.
pub const REPLY_COPIES_MAX: usize = 3;
/// The same for a value that is written again: it is read, stored, compressed and made an event.
const REWRITE_COPIES: u64 = 6;

impl Api {
    /// About how large the reply to a Range will be.
    pub fn range_bytes(&self, request: &pb::RangeRequest) -> usize {
        reply_bytes(Footprint::of_range(&**self.context.views.peek(), request))
    }

    /// About how much a RangeStream will hold: one message, and the next one while memory is ample.
    pub fn chunk_bytes(&self, request: &pb::RangeRequest) -> usize {
        if !range::is_plain(request) {
            // It is read as a whole, and cut then.
            return self.range_bytes(request);
        }
        let chunks = 1 + usize::from(MemoryUse::now().allows(Work::ReadAhead));
        let bytes_max = chunks * 2 * self.context.limits.max_request_bytes;
        self.range_bytes(request).min(bytes_max)
    }

    /// About how large the reply to a transaction will be: that of its larger branch. The request is not validated yet,
    /// so this looks at no more operations than two full branches have.
    pub fn txn_bytes(&self, request: &pb::TxnRequest) -> usize {
        let mut ops_left = self
            .context
            .limits
            .tunable
            .load()
            .max_txn_ops
            .saturating_mul(2);
        reply_bytes(Footprint::of_txn(
            &**self.context.views.peek(),
            request,
            &mut ops_left,
        ))
    }

    /// About how large the reply to a put will be.
    pub fn put_bytes(&self, request: &pb::PutRequest) -> usize {
        reply_bytes(self.footprint(Kind::Put(request)))
    }

    /// About how large the reply to a delete will be.
    pub fn delete_bytes(&self, request: &pb::DeleteRangeRequest) -> usize {
        reply_bytes(self.footprint(Kind::Delete(request)))
    }

    /// Rejects a write whose stored records do not fit in memory. After its proposal it could no longer be rejected.
    pub(super) fn check_footprint(&self, write: Kind<'_>) -> Result<Footprint, EtcdError> {
        let footprint = self.footprint(write);
        let Footprint {
            reply_bytes,
            rewritten_bytes,
        } = footprint;
        if rewritten_bytes > self.context.limits.max_request_bytes as u64 {
            check_rewrite(rewritten_bytes)?;
        }
        let needed_bytes = reply_bytes
            .saturating_mul(REPLY_COPIES_MAX as u64)
            .saturating_add(rewritten_bytes * REWRITE_COPIES);
        check_reply(reply_bytes.max(rewritten_bytes), needed_bytes).map(|()| footprint)
    }

    fn footprint(&self, write: Kind<'_>) -> Footprint {
        let view = || self.context.views.peek();
        match write {
            Kind::Put(put) if put.prev_kv || put.ignore_value => Footprint::of_put(&**view(), put),
            Kind::Delete(delete) => Footprint::of_delete(&**view(), delete),
            Kind::Txn(txn) => Footprint::of_txn(&**view(), txn, &mut { usize::MAX }),
            _ => Footprint::default(),
        }
    }
}

fn reply_bytes(footprint: Footprint) -> usize {
    usize::try_from(footprint.reply_bytes).unwrap_or(usize::MAX)
}

/// Every member copies the values that puts with `ignore_value` keep. The others may have no spare memory for that.
fn check_rewrite(bytes: u64) -> Result<(), EtcdError> {
    static LOGGED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
    let bytes_max = MemoryUse::now().modest_bytes();
    if bytes <= bytes_max {
        return Ok(());
    }
    rusd_net::listen::memory::count_refused_reply();
    if let Some(times) = LOGGED.due("too large", 1) {
        tracing::warn!(
            bytes,
            bytes_max,
            times,
            "rejected a transaction that copies too much with ignore_value. Split it, or raise the memory limit"
        );
    }
    Err(Overload::ResponseSize.refuse())
}

/// Rejects a response of `bytes` that needs `needed_bytes` more memory, unless the process can afford that.
pub fn check_reply(bytes: u64, needed_bytes: u64) -> Result<(), EtcdError> {
    static LOGGED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
    if bytes <= SMALL_BYTES as u64 {
        return Ok(());
    }
    let memory = MemoryUse::now();
    if memory.fits_reply(bytes, needed_bytes) {
        return Ok(());
    }
    rusd_net::listen::memory::count_refused_reply();
    if let Some(times) = LOGGED.due("too large", 1) {
        tracing::warn!(
            bytes,
            used_bytes = memory.used_bytes,
            limit_bytes = memory.limit_bytes,
            times,
            "rejected a request whose response does not fit the memory limit. Read in pages, leave out prev_kv, or \
             raise the limit"
        );
    }
    Err(Overload::ResponseSize.refuse())
}
