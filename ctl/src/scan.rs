//! Reads a range at one revision, in pages of a bounded size.

use crate::client::{Client, Connection, is_too_large, reason};
use crate::cluster::Cluster;
use crate::{Result, text};
use bytes::Bytes;
use prost::Message;
use rusd_backup_archive::KeyRange;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::range_request::SortOrder;
use rusd_proto::mvccpb::KeyValue;
use std::collections::VecDeque;
use tonic::Streaming;

/// A request can limit only the number of keys. That number follows the size of the last page, to aim at this.
const PAGE_BYTES: usize = 2 << 20;
/// A larger page is dropped unread and requested again with fewer keys, unless it has only one.
const PAGE_BYTES_MAX: usize = 8 << 20;
const PAGE_KEYS_MAX: usize = 1_000;
/// The keys of the first page. The number grows by at most this factor, and shrinks by it after a failure.
const PAGE_STEP: usize = 8;
/// A listing starts with a page that most ranges fit into. Its later pages are long, because etcd counts all the
/// remaining keys for each.
const LISTING_KEYS_FIRST: i64 = 64;
const LISTING_KEYS_MAX: usize = 10_000;
const ELECTION_ATTEMPTS: usize = 3;

pub fn is_compacted(error: &str) -> bool {
    error.contains("required revision has been compacted")
}

pub fn decode(record: Bytes) -> Result<KeyValue> {
    KeyValue::decode(record).map_err(|error| error.to_string())
}

/// The request for all keys with a prefix.
pub fn of_prefix(prefix: &Bytes, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: first_key(prefix),
        range_end: KeyRange::prefix_end(prefix).into(),
        revision,
        ..pb::RangeRequest::default()
    }
}

/// Repeats a read that an election has interrupted.
pub fn despite_election<T>(mut read: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..ELECTION_ATTEMPTS {
        match read() {
            Err(error) if error == "etcdserver: leader changed" => {}
            outcome => return outcome,
        }
    }
    read()
}

/// The API rejects the empty key.
pub fn first_key(prefix: &Bytes) -> Bytes {
    prefix.clone().max(Bytes::from_static(b"\0"))
}

/// A cheap read for its header. It reads inside the prefix, because the user may have no other permission.
pub fn probe(prefix: &Bytes, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest {
        key: first_key(prefix),
        serializable,
        count_only: true,
        ..pb::RangeRequest::default()
    }
}

/// The revision and the cluster ID.
pub fn current(cluster: &mut Cluster, prefix: &Bytes) -> Result<pb::ResponseHeader> {
    let request = probe(prefix, false);
    let response = cluster.retry(async |client, to| client.range(to, request.clone()).await);
    let response =
        response.map_err(|error| format!("cannot read {}: {error}", text::key_text(prefix)))?;
    let header = response.header.unwrap_or_default();
    cluster.last_read = Some((request, header));
    Ok(header)
}

pub struct Scan {
    prefix: Bytes,
    /// The request for the next page.
    request: pb::RangeRequest,
    has_more: bool,
    page_keys_max: usize,
    page: VecDeque<KeyValue>,
}

impl Scan {
    /// With revision 0, each page is current.
    pub fn new(prefix: &Bytes, revision: i64) -> Self {
        let request = pb::RangeRequest {
            limit: PAGE_STEP as i64,
            ..of_prefix(prefix, revision)
        };
        Self {
            prefix: prefix.clone(),
            request,
            has_more: true,
            page_keys_max: PAGE_KEYS_MAX,
            page: VecDeque::new(),
        }
    }

    /// Returns the response without its keys.
    async fn fetch(&mut self, client: &Client, to: &Connection) -> Result<pb::RangeResponse> {
        let request = &mut self.request;
        let mut response = loop {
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
        request.limit = fitting.clamp(1, self.page_keys_max) as i64;
        self.accept(std::mem::take(&mut response.kvs), response.more)?;
        Ok(response)
    }

    fn accept(&mut self, records: Vec<Bytes>, has_more: bool) -> Result<()> {
        self.page = records.into_iter().map(decode).collect::<Result<_>>()?;
        if has_more {
            let last = self
                .page
                .back()
                .ok_or("a page has no keys, but is not the last")?;
            match self.request.sort_order() {
                SortOrder::Descend => self.request.range_end = last.key.clone(),
                _ => self.request.key = [&last.key[..], b"\0"].concat().into(),
            }
        }
        self.has_more = has_more;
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

/// How a listing gets the keys after its first page.
enum Rest {
    Undecided,
    Stream(Box<Streaming<pb::RangeStreamResponse>>),
    Pages,
}

/// All of a range in key order, as fast as the member sends it.
///
/// The first page fixes the revision. The rest comes from one RangeStream, which costs no further round trips. If the
/// member refuses that or it breaks, pages continue after the last key.
pub struct Listing {
    scan: Scan,
    rest: Rest,
    /// The first response, without its keys.
    pub first: pb::RangeResponse,
    pub revision: i64,
    /// The request's limit; 0: none.
    limit: i64,
    received: i64,
}

impl Listing {
    pub fn start(cluster: &mut Cluster, request: pb::RangeRequest) -> Result<Self> {
        let limit = request.limit;
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        let streams = limit == 0 && filters == [0; 4] && request.sort_order() != SortOrder::Descend;
        let mut scan = Scan {
            prefix: request.key.clone(),
            request: request.clone(),
            has_more: true,
            page_keys_max: LISTING_KEYS_MAX,
            page: VecDeque::new(),
        };
        scan.request.limit = if limit == 0 {
            LISTING_KEYS_FIRST
        } else {
            limit.min(LISTING_KEYS_FIRST)
        };
        let first =
            despite_election(|| cluster.run(async |client, to| scan.fetch(client, to).await))?;
        let header = first.header.unwrap_or_default();
        cluster.observe(&request, header)?;
        if request.revision == 0 {
            scan.request.revision = header.revision;
        }
        Ok(Self {
            revision: scan.request.revision,
            scan,
            rest: if streams {
                Rest::Undecided
            } else {
                Rest::Pages
            },
            first,
            limit,
            received: 0,
        })
    }

    /// After the last page: whether the request's limit has left keys out.
    pub fn has_more(&self) -> bool {
        self.scan.has_more
    }

    /// Only the last chunk has a header.
    async fn receive(
        &mut self,
        client: &Client,
        to: &Connection,
    ) -> Result<Option<pb::ResponseHeader>> {
        if let Rest::Undecided = self.rest {
            let request = client.request(pb::RangeRequest {
                limit: 0,
                ..self.scan.request.clone()
            });
            let mut kv =
                KvClient::new(to.channel.clone()).max_decoding_message_size(PAGE_BYTES_MAX);
            self.rest = Rest::Stream(Box::new(client.call(kv.range_stream(request)).await?));
        }
        let Rest::Stream(stream) = &mut self.rest else {
            return Err("there is no stream".into());
        };
        let chunk = client
            .wait(async { stream.message().await.map_err(reason) })
            .await?;
        let chunk = chunk
            .and_then(|it| it.range_response)
            .ok_or("the stream has ended early")?;
        let has_more = self.received + (chunk.kvs.len() as i64) < self.first.count;
        self.scan.accept(chunk.kvs, has_more)?;
        Ok(chunk.header)
    }

    fn fetch(&mut self, cluster: &mut Cluster) -> Result<()> {
        if let Ok(header) = cluster.run(async |client, to| self.receive(client, to).await) {
            return header.map_or(Ok(()), |it| cluster.observe(&self.scan.request, it));
        }
        self.rest = Rest::Pages;
        let scan = &mut self.scan;
        if self.limit > 0 {
            scan.request.limit = scan.request.limit.min(self.limit - self.received);
        }
        let response = cluster.retry(async |client, to| scan.fetch(client, to).await)?;
        cluster.observe(&scan.request, response.header.unwrap_or_default())
    }

    pub fn next(&mut self, cluster: &mut Cluster) -> Result<Option<KeyValue>> {
        let is_wanted = self.limit == 0 || self.received < self.limit;
        if self.scan.page.is_empty() && self.scan.has_more && is_wanted {
            self.fetch(cluster).map_err(|error| {
                let (keys, revision) = (self.received, self.revision);
                format!("the read of revision {revision} is incomplete after {keys} keys: {error}. Repeat the command")
            })?;
        }
        self.received += i64::from(!self.scan.page.is_empty());
        Ok(self.scan.page.pop_front())
    }
}
