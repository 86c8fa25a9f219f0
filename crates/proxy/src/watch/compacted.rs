//! A watcher that starts at the compacted revision gets no previous records for it (W-10). The feed may still have
//! them, from before the compaction.

use super::upstream::revision_of;
use crate::wire;
use bytes::Bytes;
use prost::Message;
use rusd_messages::watch::Events;
use rusd_proto::mvccpb;
use tonic::Status;

/// The same events, but those of `revision` have no `prev_kv`.
pub fn without_previous(events: &Events, revision: i64) -> Result<Events, Status> {
    let strip = |marshalled: &Bytes| {
        if revision_of(marshalled)? != revision {
            return Ok(marshalled.clone());
        }
        let mut event: mvccpb::Event = wire::unmarshal(marshalled.clone())?;
        event.prev_kv.clear();
        Ok(event.encode_to_vec().into())
    };
    let all = events.as_slice().iter().map(strip);
    let all = all.collect::<Result<Vec<Bytes>, Status>>()?;
    let bytes = all.iter().map(Bytes::len).sum();
    Ok(Events::from(all.into(), 0, bytes))
}
