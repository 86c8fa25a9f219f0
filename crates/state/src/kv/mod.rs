//! Requests on keys: what each of them means, at the state in which it is applied or read.
//!
//! One file per verb. `range`, `txn` (when read-only), `validate`, `quota` and `cost` are also used by handlers, on
//! published read views and before proposing.
//!
//! What only reads can be done in slices: `page`, `selection` and `count` are the parts of a range, each of which stops
//! when its budget is spent and goes on from there. `unread` is what the reply to a write is still to be given.
//! `listing` is a range whose size is known before its records are read.

pub mod compare;
pub mod cost;
mod count;
pub mod delete;
pub mod events;
pub mod footprint;
pub mod gaps;
pub mod listing;
mod page;
pub mod prefetch;
pub mod put;
pub mod quota;
pub mod range;
mod selection;
pub mod size;
pub mod stream;
pub mod txn;
pub mod unread;
pub mod validate;

use rusd_proto::etcdserverpb as pb;
use rusd_proto::ids::Revision;

/// A header with the revision only; the server fills in the rest.
pub(crate) fn header(revision: Revision) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision: revision.0,
        ..pb::ResponseHeader::default()
    })
}
