//! Clients who ask random members, one thing after the other, and remember what they were told. Keys are shared by few,
//! and left for the next after a while, as the search for an order wants it.

use crate::support::cluster::connect;
use crate::watcher::key_value;
use bytes::Bytes;
use etcd_client::{Client, Compare, CompareOp, Error, GetOptions, Txn, TxnOp, TxnOpResponse};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rusd_history::by_key::{CLIENTS_MAX, OPERATIONS_MAX};
use rusd_history::{Answer, Micros, Operation, Outcome, Request};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

const CLIENTS: usize = 8;
/// Between two requests of a client: all together ask some hundred times a second.
const PACE: Duration = Duration::from_millis(80);
/// How long a read is tried again before it counts as failed.
const READ_PATIENCE: Duration = Duration::from_secs(10);

/// Where clients find members now.
pub type Urls = watch::Receiver<Vec<String>>;

/// All clients, at work.
pub struct Load {
    tasks: Vec<JoinHandle<Vec<Operation>>>,
    ends: Arc<AtomicBool>,
    /// Requests that were answered so far. Serializable reads do not count, because they need no quorum.
    answered: Arc<AtomicUsize>,
}

/// One of them.
struct Asker {
    number: usize,
    rng: StdRng,
    urls: Urls,
    /// To each member, while it answers.
    connections: HashMap<String, Client>,
    /// Operations on the keys of those who share keys with this one.
    shared: Arc<AtomicUsize>,
    /// The value that it saw last, and of which key.
    seen: (Bytes, Option<Bytes>),
    began: Instant,
    operations: Vec<Operation>,
}

impl Load {
    /// Lets clients work on the members at these URLs.
    pub fn start(urls: &Urls, rng: &mut StdRng) -> Self {
        let began = Instant::now();
        let ends = Arc::new(AtomicBool::new(false));
        let answered = Arc::new(AtomicUsize::new(0));
        let mut tasks = Vec::new();
        let mut shared = Arc::default();
        for number in 0..CLIENTS {
            if number % CLIENTS_MAX == 0 {
                shared = Arc::default();
            }
            let asker = Asker {
                number,
                rng: StdRng::seed_from_u64(rng.random()),
                urls: urls.clone(),
                connections: HashMap::new(),
                shared: Arc::clone(&shared),
                seen: (Bytes::new(), None),
                began,
                operations: Vec::new(),
            };
            tasks.push(tokio::spawn(asker.work(ends.clone(), answered.clone())));
        }
        Self {
            tasks,
            ends,
            answered,
        }
    }

    /// Waits until so many more requests are answered. Returns false once none was for `patience`.
    pub async fn goes_on(&self, requests: usize, patience: Duration) -> bool {
        let enough = self.answered.load(Ordering::Relaxed) + requests;
        crate::support::reaches(enough, patience, || self.answered.load(Ordering::Relaxed)).await
    }

    /// Lets them finish, and returns what they remember.
    pub async fn end(self) -> Vec<Operation> {
        self.ends.store(true, Ordering::Relaxed);
        let mut operations = Vec::new();
        for task in self.tasks {
            operations.extend(task.await.unwrap());
        }
        operations
    }
}

impl Asker {
    async fn work(mut self, ends: Arc<AtomicBool>, answered: Arc<AtomicUsize>) -> Vec<Operation> {
        let mut pace = tokio::time::interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !ends.load(Ordering::Relaxed) {
            pace.tick().await;
            let (key, request) = self.choose();
            let start_us = self.now_us();
            let answer = self.ask(&key, &request).await;
            let is_progress = answer.is_some() && request != Request::ReadLocally;
            answered.fetch_add(usize::from(is_progress), Ordering::Relaxed);
            let value = match &answer {
                Some((_, Outcome::Found(kv))) => kv.as_ref().map(|kv| kv.value.clone()),
                _ => request.value().cloned(),
            };
            self.seen = (key.clone(), value);
            let end_us = self.now_us();
            self.operations.push(Operation {
                client: self.number,
                start_us,
                key,
                request,
                answer: answer.map(|(revision, outcome)| Answer {
                    end_us,
                    revision,
                    outcome,
                }),
            });
        }
        self.operations
    }

    fn now_us(&self) -> Micros {
        self.began.elapsed().as_micros() as Micros
    }

    fn choose(&mut self) -> (Bytes, Request) {
        let used = self.shared.fetch_add(1, Ordering::Relaxed);
        let key = format!("{}/{}", self.number / CLIENTS_MAX, used / OPERATIONS_MAX);
        let key = Bytes::from(key);
        let value = Bytes::from(format!("{}-{}", self.number, self.operations.len()));
        let expected = Some(&self.seen).filter(|(seen, _)| *seen == key);
        let expected = expected.and_then(|(_, value)| value.clone());
        let request = match self.rng.random_range(0..10) {
            0..3 => Request::Put(value),
            3..6 => Request::CompareAndSet { expected, value },
            6..9 => Request::Read,
            _ => Request::ReadLocally,
        };
        (key, request)
    }

    /// Asks a random member. None if it does not answer, or says that it failed: whatever it says, the request may be
    /// on its way. A read can be repeated, so the others are asked then, and all of them again, as any client does.
    async fn ask(&mut self, key: &Bytes, request: &Request) -> Option<(i64, Outcome)> {
        let began = Instant::now();
        loop {
            let mut urls = self.urls.borrow().clone();
            urls.shuffle(&mut self.rng);
            let is_write = request.value().is_some();
            urls.truncate(if is_write { 1 } else { urls.len() });
            for url in urls {
                let mut client = match self.connections.remove(&url) {
                    Some(client) => client,
                    None => connect(&url).await,
                };
                if let Ok(answer) = ask(&mut client, key, request).await {
                    self.connections.insert(url, client);
                    return Some(answer);
                }
            }
            if is_write || began.elapsed() > READ_PATIENCE {
                return None;
            }
            tokio::time::sleep(PACE).await;
        }
    }
}

/// The revision of the answer, and what it says.
async fn ask(client: &mut Client, key: &Bytes, request: &Request) -> Result<(i64, Outcome), Error> {
    let (header, outcome) = match request {
        Request::Put(value) => {
            let put = client.put(&key[..], &value[..], None).await?;
            (put.header().cloned(), Outcome::Written)
        }
        Request::CompareAndSet { expected, value } => {
            let compare = match expected {
                Some(expected) => Compare::value(&key[..], CompareOp::Equal, &expected[..]),
                None => Compare::create_revision(&key[..], CompareOp::Equal, 0),
            };
            let txn = Txn::new()
                .when([compare])
                .and_then([TxnOp::put(&key[..], &value[..], None)])
                .or_else([TxnOp::get(&key[..], None)]);
            let txn = client.txn(txn).await?;
            let outcome = match txn.op_responses().first() {
                Some(TxnOpResponse::Get(found)) => {
                    Outcome::Found(found.kvs().first().map(key_value))
                }
                _ => Outcome::Written,
            };
            (txn.header().cloned(), outcome)
        }
        Request::Read | Request::ReadLocally => {
            let locally = GetOptions::new().with_serializable();
            let options = (*request == Request::ReadLocally).then_some(locally);
            let found = client.get(&key[..], options).await?;
            let kv = found.kvs().first().map(key_value);
            (found.header().cloned(), Outcome::Found(kv))
        }
    };
    let header = header.expect("every answer has a header");
    Ok((header.revision(), outcome))
}
