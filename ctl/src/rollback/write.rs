//! Writes the changes of a plan. A value is replaced only if the plan file has it, so each write can be undone.
//!
//! Each key gets its own revision. Kubernetes resumes a watch after the last revision that it has seen, and would
//! miss the other keys of that revision.

use super::file::{Entry, PlanFile};
use super::scan::current;
use crate::client::{Client, Connection, is_too_large};
use crate::recovery::Cluster;
use crate::{Result, text};
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;

/// Bounds on the changes in flight.
const BATCH_KEYS: usize = 128;
const BATCH_BYTES: usize = 2 << 20;

/// It is idempotent. A key that another client has changed is left for the comparison to report.
async fn write_key(client: &Client, to: &Connection, entry: &Entry) -> Result<()> {
    let key = entry.key.clone();
    let read = pb::RangeRequest {
        key: key.clone(),
        ..pb::RangeRequest::default()
    };
    let record = client.range(to, read).await?.kvs.pop();
    let live = record
        .map(KeyValue::decode)
        .transpose()
        .map_err(|error| error.to_string())?;
    let revision = match (live, &entry.before) {
        (None, None) => 0,
        (Some(live), Some(before)) if live.lease == 0 && live.value == before => live.mod_revision,
        _ => return Ok(()),
    };
    let Some(value) = entry.after.clone() else {
        return client
            .delete_if_unchanged(to, key, revision)
            .await
            .map(drop);
    };
    let put = pb::PutRequest {
        key,
        value,
        ..pb::PutRequest::default()
    };
    client
        .put_any_if_unchanged(to, put, revision)
        .await
        .map(drop)
}

/// Empties the batch. Only the keys that have failed are retried.
fn write_batch(cluster: &mut Cluster, batch: &mut Vec<Entry>) -> Result<()> {
    let written = cluster.retry(async |client, to| {
        let results = join_all(batch.iter().map(|it| write_key(client, to, it))).await;
        let mut failures = results.iter().map(Result::is_err);
        batch.retain(|_| failures.next() == Some(true));
        results.into_iter().collect()
    });
    written.map_err(|error| {
        let key = text::key_text(batch.first().map_or(&[], |it| &it.key));
        let remedy = if is_too_large(&error) {
            ": raise the cluster's --max-request-bytes"
        } else if error.contains("database space exceeded") {
            ": run `rusdctl doctor`, and free the space that it names"
        } else {
            ""
        };
        format!("cannot write {key:.1000}: {error}{remedy}")
    })
}

/// The keys that shrink go first, so that the prefix stays within a quota that both states fit into.
pub fn all(cluster: &mut Cluster, file: &mut PlanFile) -> Result<()> {
    let (size, mut done) = (|value: &Option<Bytes>| value.as_ref().map(Bytes::len), 0);
    let prefix = file.header.prefix.clone();
    cluster.start_phase();
    for shrinks in [true, false] {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        file.read(|entry| {
            if entry.changes() && (size(&entry.after) < size(&entry.before)) == shrinks {
                (bytes, done) = (bytes + entry.encoded_len(), done + 1);
                batch.push(entry);
            }
            if batch.len() == BATCH_KEYS || bytes >= BATCH_BYTES {
                write_batch(cluster, &mut batch)?;
                // After a failure, only an endpoint that has this revision may continue.
                current(cluster, &prefix)?;
                cluster.show_progress("processed", done);
                bytes = 0;
            }
            Ok(())
        })?;
        write_batch(cluster, &mut batch)?;
    }
    Ok(())
}
