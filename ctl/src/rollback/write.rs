//! Writes the changes of a plan. A value is replaced only if the plan file has it, so each write can be undone.
//!
//! Each key gets its own revision. Kubernetes resumes a watch after the last revision that it has seen, and would
//! miss the other keys of that revision.

use super::api_servers::Guard;
use super::file::{Entry, PlanFile};
use crate::client::{Client, Connection, is_too_large};
use crate::cluster::Cluster;
use crate::recovery::kubernetes;
use crate::scan::current;
use crate::{Result, text};
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;
use std::time::{Duration, Instant};

/// Bounds on the changes in flight.
const BATCH_KEYS_MIN: usize = 128;
const BATCH_KEYS_MAX: usize = 2_048;
const BATCH_BYTES: usize = 2 << 20;
/// How long a batch should take. The guard checks only between batches, and no request should come near its timeout.
const BATCH_ROUND_TRIPS: u32 = 8;
const BATCH_TIME_MAX: Duration = Duration::from_secs(1);

/// The keys of the next batch. It grows only while the time goes into the distance, so a cluster that is near, busy
/// or rate-limited gets no longer queue.
fn next_batch_keys(keys: usize, took: Duration, round_trip: Duration) -> usize {
    let wanted = BATCH_TIME_MAX.min(round_trip * BATCH_ROUND_TRIPS);
    let fitting = keys as u128 * wanted.as_micros() / took.as_micros().max(1);
    let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
    fitting.min(2 * keys).clamp(BATCH_KEYS_MIN, BATCH_KEYS_MAX)
}

/// The revision of a key that still is as the plan found it, which is 0 for an absent one.
async fn unchanged_revision(
    client: &Client,
    to: &Connection,
    entry: &Entry,
) -> Result<Option<i64>> {
    let read = pb::RangeRequest {
        key: entry.key.clone(),
        ..pb::RangeRequest::default()
    };
    let record = client.range(to, read).await?.kvs.pop();
    let live = record
        .map(KeyValue::decode)
        .transpose()
        .map_err(|error| error.to_string())?;
    Ok(match (live, &entry.before) {
        (None, None) => Some(0),
        (Some(live), Some(before)) if live.lease == 0 && live.value == before => {
            Some(live.mod_revision)
        }
        _ => None,
    })
}

/// It is idempotent. A key that another client has changed is left for the comparison to report.
///
/// A key that a new plan creates needs no read, because its write compares too. A saved plan reads each key: many may
/// need no write, and a full cluster would refuse even a write that changes nothing.
async fn write_key(
    client: &Client,
    to: &Connection,
    entry: &Entry,
    is_new_plan: bool,
) -> Result<()> {
    let revision = match is_new_plan && entry.before.is_none() {
        true => Some(0),
        false => unchanged_revision(client, to, entry).await?,
    };
    let Some(revision) = revision else {
        return Ok(());
    };
    let key = entry.key.clone();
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
fn write_batch(cluster: &mut Cluster, batch: &mut Vec<Entry>, is_new_plan: bool) -> Result<()> {
    let written = cluster.retry(async |client, to| {
        let results = join_all(
            batch
                .iter()
                .map(|it| write_key(client, to, it, is_new_plan)),
        )
        .await;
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

struct Writer<'a, 'b> {
    cluster: &'a mut Cluster<'b>,
    file: &'a mut PlanFile,
    guard: Option<&'a mut Guard>,
    is_new_plan: bool,
    done: usize,
}

impl Writer<'_, '_> {
    /// Reads the whole file, and writes the changes that pass the test.
    fn write(&mut self, test: impl Fn(&Entry) -> bool) -> Result<()> {
        let (prefix, mut batch, mut bytes) = (self.file.header.prefix.clone(), Vec::new(), 0);
        let mut keys_max = BATCH_KEYS_MIN;
        let mut flush = |cluster: &mut Cluster, batch: &mut Vec<Entry>| {
            let Some(guard) = self.guard.as_mut().filter(|_| !batch.is_empty()) else {
                return write_batch(cluster, batch, self.is_new_plan);
            };
            batch.iter().for_each(|it| guard.note_write(it));
            write_batch(cluster, batch, self.is_new_plan)?;
            guard.check_if_due(cluster)
        };
        self.file.read(|entry| {
            if entry.changes() && test(&entry) {
                (bytes, self.done) = (bytes + entry.encoded_len(), self.done + 1);
                batch.push(entry);
            }
            if batch.len() >= keys_max || bytes >= BATCH_BYTES {
                let (keys, started) = (batch.len(), Instant::now());
                flush(self.cluster, &mut batch)?;
                let took = started.elapsed();
                // After a failure, only an endpoint that has this revision may continue.
                current(self.cluster, &prefix)?;
                keys_max = next_batch_keys(keys, took, started.elapsed().saturating_sub(took));
                self.cluster.show_progress("processed", self.done);
                bytes = 0;
            }
            Ok(())
        })?;
        flush(self.cluster, &mut batch)
    }

    fn watch(&mut self) -> Result<()> {
        // A copy of the cluster that lacks the last writes would show no renewal either.
        current(self.cluster, &self.file.header.prefix)?;
        if let Some(guard) = &mut self.guard {
            guard.wait_after_admission(self.cluster)?;
        }
        self.cluster.start_phase();
        Ok(())
    }
}

fn shrinks(entry: &Entry) -> bool {
    entry.after.as_ref().map(Bytes::len) < entry.before.as_ref().map(Bytes::len)
}

/// Webhooks and admission policies go first, because they can hide an API server from the guard.
/// The keys that shrink go next, so that the prefix stays within a quota that both states fit into.
pub fn all(
    cluster: &mut Cluster,
    file: &mut PlanFile,
    guard: Option<&mut Guard>,
    is_new_plan: bool,
) -> Result<()> {
    let has_early = guard.as_ref().is_some_and(|it| it.changes_admission);
    let is_early = |it: &Entry| has_early && kubernetes::admission_root(&it.key).is_some();
    cluster.start_phase();
    let mut writer = Writer {
        cluster,
        file,
        guard,
        is_new_plan,
        done: 0,
    };
    let mut needs_space = false;
    if has_early {
        writer.write(|it| is_early(it) && shrinks(it))?;
        match writer.write(|it| is_early(it) && !shrinks(it)) {
            Err(error) if error.contains("quota exceeded") => needs_space = true,
            written => written?,
        }
        writer.watch()?;
    }
    writer.write(|it| !is_early(it) && shrinks(it))?;
    if needs_space {
        writer.write(|it| is_early(it) && !shrinks(it))?;
        writer.watch()?;
    }
    writer.write(|it| !is_early(it) && !shrinks(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distance_makes_a_batch_grow() {
        let ms = Duration::from_millis;
        for (case, keys, took, round_trip, next) in [
            ("near", 128, 12, 1, 128),
            ("distant", 128, 45, 30, 256),
            ("distant, and nearly busy", 1_000, 200, 30, 1_200),
            ("distant and fast", 2_048, 40, 30, 2_048),
            ("newly rate-limited", 2_048, 20_000, 30, 128),
            ("a read that has waited", 1_024, 2_000, 5_000, 512),
            ("large values", 2, 0, 30, 128),
        ] {
            assert_eq!(
                next_batch_keys(keys, ms(took), ms(round_trip)),
                next,
                "{case}"
            );
        }
    }
}
