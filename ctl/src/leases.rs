//! Makes one request for each lease of a run of keys, many at a time.

use crate::Result;
use crate::client::{Client, Connection};
use crate::cluster::Cluster;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

const REQUESTS_IN_FLIGHT: usize = 256;

/// A number for each lease ID, such as its remaining seconds or its ID in another cluster.
pub type ByLease = BTreeMap<i64, i64>;

/// Adds the response for each lease that `known` lacks. The ID 0 is no lease. Only failed requests are repeated.
pub fn complete(
    cluster: &mut Cluster,
    known: &mut ByLease,
    leases: impl Iterator<Item = i64>,
    request: impl AsyncFn(&Client, &Connection, i64) -> Result<i64>,
) -> Result<()> {
    let missing = BTreeSet::from_iter(leases.filter(|id| *id != 0 && !known.contains_key(id)));
    for ids in Vec::from_iter(missing).chunks(REQUESTS_IN_FLIGHT) {
        cluster.retry(async |client, to| {
            let ids = Vec::from_iter(ids.iter().filter(|id| !known.contains_key(id)));
            let responses = join_all(ids.iter().map(|id| request(client, to, **id))).await;
            let mut result = Ok(());
            for (id, response) in ids.into_iter().zip(responses) {
                match response {
                    Ok(number) => drop(known.insert(*id, number)),
                    Err(error) => result = Err(error),
                }
            }
            result
        })?;
    }
    Ok(())
}
