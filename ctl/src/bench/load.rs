//! The requests of a run. Each client sends its next request when the previous one has been answered.

use super::options::{DURATION_MAX, Options, Workload};
use super::report::{Row, Samples};
use crate::Result;
use crate::client::{Client, Connection};
use hyper::body::Bytes;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::{PutRequest, RangeRequest};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Requests of one workload. Each takes four bytes of memory.
const REQUESTS_MAX: u64 = 10_000_000;
/// Keeps a client from spinning on a server that is down.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);
/// Values are slices of random bytes at so many offsets, so that compression gains nothing.
const VALUE_OFFSETS: u64 = 1 << 20;

/// What all clients share.
pub struct Load {
    client: Arc<Client>,
    connections: Vec<Connection>,
    options: Options,
    prefix: String,
    lease: i64,
    random: RandomState,
    values: Bytes,
    puts: AtomicU64,
}

/// What the clients do together.
struct Phase {
    workload: Workload,
    /// None while the keys are created. Then each key is written once, and the first error ends the phase.
    deadline: Option<Instant>,
    requests_max: u64,
    next: AtomicU64,
}

impl Load {
    pub fn new(
        client: Arc<Client>,
        connections: Vec<Connection>,
        options: Options,
        prefix: String,
        lease: i64,
    ) -> Arc<Self> {
        let random = RandomState::new();
        let words = 0..(VALUE_OFFSETS + options.value_bytes).div_ceil(8);
        let values = words.flat_map(|word| random.hash_one(word).to_le_bytes());
        let values = Bytes::from(values.collect::<Vec<u8>>());
        let puts = AtomicU64::new(0);
        Arc::new(Self {
            client,
            connections,
            options,
            prefix,
            lease,
            random,
            values,
            puts,
        })
    }

    /// The puts that were sent, successful or not.
    pub fn puts(&self) -> u64 {
        self.puts.load(Ordering::Relaxed)
    }

    /// Creates the keys, and waits until every endpoint has them.
    pub async fn fill(self: &Arc<Self>) -> Result<()> {
        let creating = self.phase(Workload::Put, None, self.options.keys);
        let created = tokio::time::timeout(DURATION_MAX, creating).await;
        let (samples, _) = created
            .map_err(|_| "creating the keys takes over 1m: lower --keys, or raise --clients")??;
        if let Some(error) = samples.first_error {
            return Err(format!("cannot create the keys: {error}"));
        }
        for connection in &self.connections {
            let read = self.request(connection, Workload::Get, 0, 0).await;
            read.map_err(|error| format!("cannot read from {}: {error}", connection.url))?;
        }
        Ok(())
    }

    pub async fn measure(self: &Arc<Self>, workload: Workload) -> Result<Row> {
        let requests_max = match workload {
            Workload::Put => self.options.puts_max().min(REQUESTS_MAX),
            _ => REQUESTS_MAX,
        };
        let start = Instant::now();
        let deadline = Some(start + self.options.duration);
        let (samples, reached_limit) = self.phase(workload, deadline, requests_max).await?;
        Ok(Row::new(
            workload.name(),
            samples,
            start.elapsed(),
            reached_limit,
        ))
    }

    /// Also returns whether `requests_max` ended the phase. Dropping the future cancels the clients.
    async fn phase(
        self: &Arc<Self>,
        workload: Workload,
        deadline: Option<Instant>,
        requests_max: u64,
    ) -> Result<(Samples, bool)> {
        let next = AtomicU64::new(0);
        let phase = Arc::new(Phase {
            workload,
            deadline,
            requests_max,
            next,
        });
        let mut clients = JoinSet::new();
        for connection in self
            .connections
            .iter()
            .cycle()
            .take(self.options.clients as usize)
        {
            clients.spawn(self.clone().run_client(connection.clone(), phase.clone()));
        }
        let mut samples = Samples::default();
        while let Some(ended) = clients.join_next().await {
            samples.merge(ended.map_err(|error| format!("a client failed: {error}"))?);
        }
        Ok((samples, phase.next.load(Ordering::Relaxed) > requests_max))
    }

    async fn run_client(self: Arc<Self>, connection: Connection, phase: Arc<Phase>) -> Samples {
        let mut samples = Samples::default();
        loop {
            let number = phase.next.fetch_add(1, Ordering::Relaxed);
            if number >= phase.requests_max {
                return samples;
            }
            let random = self.random.hash_one(number);
            let key = phase
                .deadline
                .map_or(number, |_| (random >> 32) % self.options.keys);
            let start = Instant::now();
            match self.request(&connection, phase.workload, key, random).await {
                Ok(()) => {
                    let micros = u32::try_from(start.elapsed().as_micros());
                    samples.latencies_us.push(micros.unwrap_or(u32::MAX));
                }
                Err(error) => {
                    samples.errors += 1;
                    samples.first_error.get_or_insert(error);
                    if phase.deadline.is_none() {
                        phase.next.store(phase.requests_max, Ordering::Relaxed);
                    }
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
            if phase
                .deadline
                .is_some_and(|deadline| Instant::now() >= deadline)
            {
                return samples;
            }
        }
    }

    async fn request(
        &self,
        to: &Connection,
        workload: Workload,
        key: u64,
        random: u64,
    ) -> Result<()> {
        let (client, mut kv) = (&self.client, KvClient::new(to.channel.clone()));
        let key = Bytes::from(format!("{}{key:06}", self.prefix));
        if workload == Workload::Put {
            let offset = (random % VALUE_OFFSETS) as usize;
            let put = PutRequest {
                key,
                value: self
                    .values
                    .slice(offset..offset + self.options.value_bytes as usize),
                lease: self.lease,
                ..PutRequest::default()
            };
            self.puts.fetch_add(1, Ordering::Relaxed);
            return client.call(kv.put(client.request(put))).await.map(drop);
        }
        let range = RangeRequest {
            key,
            serializable: workload == Workload::GetSerializable,
            ..RangeRequest::default()
        };
        match client
            .call(kv.range(client.request(range)))
            .await?
            .kvs
            .len()
        {
            1 => Ok(()),
            _ => Err("a key of this run is missing".into()),
        }
    }
}
