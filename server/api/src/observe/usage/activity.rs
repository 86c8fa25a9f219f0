//! Rates and watchers by prefix, summed from the samples when they are asked for.

use super::limit;
use super::meter::{Meter, lock};
use super::sample::KEY_BYTES_MAX;
use crate::own::invalid;
use crate::{Api, Caller, Rpc};
use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::rusdpb::{ActivityRequest, ActivityResponse, Rates};
use rusd_storage::Children;
use std::collections::BTreeMap;

const ROWS_DEFAULT: usize = 20;
const ROWS_MAX: usize = 1_000;
/// Children that have only watchers are listed until there are so many children.
const CHILDREN_MAX: usize = 50_000;

impl Api {
    /// Recent reads, writes and watch events under a prefix.
    pub async fn usage_activity(
        &self,
        caller: &Caller,
        request: ActivityRequest,
    ) -> Result<ActivityResponse, EtcdError> {
        self.own_unary(Rpc::UsageActivity, caller, request.clone(), async {
            let rows = limit("limit", request.limit, ROWS_DEFAULT, ROWS_MAX)?;
            let prefix = request.prefix;
            if prefix.len() > KEY_BYTES_MAX {
                return Err(invalid(format!(
                    "rusd: the prefix has {} bytes: rates are kept for prefixes of up to {KEY_BYTES_MAX}",
                    prefix.len()
                )));
            }
            let report = self.usage.report(move |meter| meter.activity(prefix, rows));
            let mut response = report.await?;
            response.header = Some(self.context.header());
            Ok(response)
        })
        .await
    }
}

/// Rates by child or by key.
#[derive(Default)]
struct Rows(BTreeMap<Bytes, Rates>);

impl Rows {
    fn row(&mut self, name: &[u8], is_key: bool) -> &mut Rates {
        let name = Bytes::copy_from_slice(name);
        self.0.entry(name).or_insert_with_key(|name| Rates {
            prefix: name.clone(),
            is_key,
            ..Rates::default()
        })
    }

    fn busiest(self, count: usize) -> Vec<Rates> {
        let mut rows: Vec<_> = self.0.into_values().collect();
        rows.sort_by(Rates::busiest_first);
        rows.truncate(count);
        rows
    }
}

/// The child of `prefix` that holds `key`, and whether that is the key itself.
fn child<'a>(prefix: &[u8], key: &'a [u8]) -> (&'a [u8], bool) {
    Children::prefix_length(prefix, key).map_or((key, true), |length| (&key[..length], false))
}

type Add = fn(&mut Rates, f64, f64);

impl Meter {
    /// The response, without its header.
    pub(super) fn activity(&self, prefix: Bytes, rows: usize) -> ActivityResponse {
        let (now, window_seconds) = self.window();
        let (mut total, mut children, mut keys) =
            (Rates::default(), Rows::default(), Rows::default());
        let kinds: [(_, Add); 3] = [
            (&self.reads, |rates, reads, bytes| {
                rates.reads += reads;
                rates.read_bytes += bytes;
            }),
            (&self.writes, |rates, writes, bytes| {
                rates.writes += writes;
                rates.written_bytes += bytes;
            }),
            (&self.events, |rates, events, _| {
                rates.watch_events += events
            }),
        ];
        for (sampler, add) in kinds {
            // Requests wait only for the copy.
            let sample = lock(&sampler.sample).clone();
            sample.for_each(now, |key, operations, bytes| {
                if key.starts_with(&prefix) {
                    let (name, is_key) = child(&prefix, key);
                    for rates in [&mut total, children.row(name, is_key), keys.row(key, true)] {
                        add(rates, operations / window_seconds, bytes / window_seconds);
                    }
                }
            });
        }
        self.watchers.for_each(&prefix, |key, watchers| {
            total.watchers += watchers;
            if let Some(rates) = keys.0.get_mut(key) {
                rates.watchers = watchers;
            }
            let (name, is_key) = child(&prefix, key);
            if children.0.len() < CHILDREN_MAX || children.0.contains_key(name) {
                children.row(name, is_key).watchers += watchers;
            }
        });
        ActivityResponse {
            header: None,
            window_seconds,
            total: Some(Rates { prefix, ..total }),
            children: children.busiest(rows),
            hot_keys: keys.busiest(rows),
        }
    }
}
