//! Replies that readers complete: the entry is applied, and what its reply says of the keys is too much to be read
//! while everybody waits.

use rusd_messages::reader::{Read, ReaderId, Slice};
use rusd_messages::{Index, Reply, fatal};
use rusd_proto::{ApplyReply, ApplyResult, EtcdError};
use rusd_state::kv::unread::Unread;
use rusd_storage::Budget;

/// Sets the replies to entries apart from connections, whose ids are addresses.
const OF_ENTRIES: u64 = 1 << 63;

/// The read that completes the answer to an entry. Each has turns of its own, as it is not known here who asked.
pub(super) fn read(
    index: Index,
    mut reply: Reply<ApplyResult>,
    mut answer: ApplyReply,
    mut unread: Unread,
    bytes_max: usize,
) -> Read {
    reply.end_turn();
    let reader = ReaderId(OF_ENTRIES | index.0);
    Read::new(reader, reply, move |budget_ns| {
        match unread.step(&mut answer, &Budget::of_ns(budget_ns)) {
            Ok(true) => Slice::Done(Ok(std::mem::replace(&mut answer, ApplyReply::Done))),
            // The estimate before the proposal was too low. This error does not claim that the write has failed.
            Ok(false) if unread.held_bytes() > bytes_max as u64 => {
                Slice::Done(Err(EtcdError::Timeout))
            }
            Ok(false) => Slice::More {
                held_bytes: unread.held_bytes(),
            },
            Err(error) => Slice::Done(Err(error
                .into_reply()
                .unwrap_or_else(|failure| fatal("reading keys for a reply", &failure)))),
        }
    })
}
