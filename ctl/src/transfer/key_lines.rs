//! Writes the keys of an export, each with the remaining time of its lease.

use super::file;
use crate::Result;
use crate::cluster::Cluster;
use crate::leases::{self, ByLease};
use rusd_proto::mvccpb::KeyValue;

/// Keys wait up to this size, so that one round trip covers many leases.
const WAITING_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct KeyLines {
    ttls: ByLease,
    waiting: Vec<KeyValue>,
    waiting_bytes: usize,
}

impl KeyLines {
    pub fn add(&mut self, cluster: &mut Cluster, out: &mut Vec<u8>, kv: KeyValue) -> Result<()> {
        if kv.lease == 0 && self.waiting.is_empty() {
            file::write_key(out, &kv, None);
            return Ok(());
        }
        self.waiting_bytes += size_of::<KeyValue>() + kv.key.len() + kv.value.len();
        self.waiting.push(kv);
        match self.waiting_bytes < WAITING_BYTES_MAX {
            true => Ok(()),
            false => self.finish(cluster, out),
        }
    }

    /// Writes the keys that wait.
    pub fn finish(&mut self, cluster: &mut Cluster, out: &mut Vec<u8>) -> Result<()> {
        let ids = self.waiting.iter().map(|kv| kv.lease);
        leases::complete(cluster, &mut self.ttls, ids, async |client, to, id| {
            // In the file, 0 means expired. A member also reports 0 for a fraction of a second.
            Ok(client.lease_ttl(to, id).await?.map_or(0, |ttl| ttl.max(1)))
        })
        .map_err(|error| format!("cannot read the remaining time of a lease: {error}"))?;
        for kv in self.waiting.drain(..) {
            file::write_key(out, &kv, self.ttls.get(&kv.lease).copied());
        }
        self.waiting_bytes = 0;
        Ok(())
    }
}
