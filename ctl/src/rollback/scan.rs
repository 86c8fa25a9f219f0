//! Reads a prefix at one revision, in pages of a bounded size.

use crate::client::{Client, Connection, is_too_large};
use crate::recovery::Cluster;
use crate::{Result, text};
use bytes::Bytes;
use prost::Message;
use rusd_backup_archive::KeyRange;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;
use std::collections::VecDeque;

/// A request can limit only the number of keys. That number follows the size of the last page, to aim at this.
const PAGE_BYTES: usize = 2 << 20;
/// A larger page is dropped unread and requested again with fewer keys, unless it has only one.
const PAGE_BYTES_MAX: usize = 8 << 20;
const PAGE_KEYS_MAX: usize = 1_000;
/// The keys of the first page. The number grows by at most this factor, and shrinks by it after a failure.
const PAGE_STEP: usize = 8;

pub fn is_compacted(error: &str) -> bool {
    error.contains("required revision has been compacted")
}

/// The API rejects the empty key.
fn first_key(prefix: &Bytes) -> Bytes {
    prefix.clone().max(Bytes::from_static(b"\0"))
}

/// The revision and the cluster ID. It reads inside the prefix, because the user may have no other permission.
pub fn current(cluster: &mut Cluster, prefix: &Bytes) -> Result<pb::ResponseHeader> {
    let request = pb::RangeRequest {
        key: first_key(prefix),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let response = cluster.retry(async |client, to| client.range(to, request.clone()).await);
    let response =
        response.map_err(|error| format!("cannot read {}: {error}", text::key_text(prefix)))?;
    let header = response.header.unwrap_or_default();
    cluster.last_read = Some((request, header.revision));
    Ok(header)
}

pub struct Scan {
    prefix: Bytes,
    /// The request for the next page.
    request: pb::RangeRequest,
    has_more: bool,
    page: VecDeque<KeyValue>,
}

impl Scan {
    /// With revision 0, each page is current.
    pub fn new(prefix: &Bytes, revision: i64) -> Self {
        let request = pb::RangeRequest {
            key: first_key(prefix),
            range_end: KeyRange::prefix_end(prefix).into(),
            revision,
            limit: PAGE_STEP as i64,
            ..pb::RangeRequest::default()
        };
        Self {
            prefix: prefix.clone(),
            request,
            has_more: true,
            page: VecDeque::new(),
        }
    }

    async fn fetch(&mut self, client: &Client, to: &Connection) -> Result<()> {
        let request = &mut self.request;
        let response = loop {
            let can_shrink = request.limit > 1;
            let bytes_max = if can_shrink {
                PAGE_BYTES_MAX
            } else {
                usize::MAX
            };
            let error = match client.range_within(to, request.clone(), bytes_max).await {
                Ok(response) => break response,
                Err(error) => error,
            };
            // The size can also cause a timeout, or a refusal for lack of memory.
            request.limit = (request.limit / PAGE_STEP as i64).max(1);
            if !can_shrink || !is_too_large(&error) {
                return Err(error);
            }
        };
        let (keys, bytes) = (response.kvs.len(), response.encoded_len().max(1));
        let fitting = (keys * PAGE_BYTES / bytes).min(keys * PAGE_STEP);
        request.limit = fitting.clamp(1, PAGE_KEYS_MAX) as i64;
        let decode = |record| KeyValue::decode(record).map_err(|error| error.to_string());
        self.page = response
            .kvs
            .into_iter()
            .map(decode)
            .collect::<Result<_>>()?;
        if response.more {
            let last = self
                .page
                .back()
                .ok_or("a page has no keys, but is not the last")?;
            request.key = [&last.key[..], b"\0"].concat().into();
        }
        self.has_more = response.more;
        Ok(())
    }

    /// Takes the next key if it passes the test.
    pub fn next_if(
        &mut self,
        cluster: &mut Cluster,
        test: impl Fn(&Bytes) -> bool,
    ) -> Result<Option<KeyValue>> {
        if self.page.is_empty() && self.has_more {
            let fetched = cluster.retry(async |client, to| self.fetch(client, to).await);
            fetched.map_err(|error| {
                format!("cannot read {}: {error}", text::key_text(&self.prefix))
            })?;
        }
        Ok(self.page.pop_front_if(|kv| test(&kv.key)))
    }

    pub fn next(&mut self, cluster: &mut Cluster) -> Result<Option<KeyValue>> {
        self.next_if(cluster, |_| true)
    }
}
