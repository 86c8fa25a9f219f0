//! A client that watches everything on one member, and goes on where it was on the next one, or when it comes back.

use crate::load::Urls;
use crate::support::cluster::connect;
use etcd_client::{Client, Event as ClientEvent, EventType, WatchOptions, WatchStream};
use rusd_history::Event;
use rusd_proto::mvccpb::KeyValue;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Before it asks again a member that is down.
const PAUSE: Duration = Duration::from_millis(50);

/// See the module.
pub struct Watcher {
    task: JoinHandle<Vec<Event>>,
    /// The revision that it stops at.
    last: watch::Sender<i64>,
    /// The revision that it has come to.
    reached: watch::Receiver<i64>,
}

impl Watcher {
    /// Watches from the beginning of the store.
    pub fn start(url: &str) -> Self {
        Self::start_on(watch::channel(vec![url.to_owned()]).1, 0)
    }

    /// The same on members that come and go, beginning with one of them.
    pub fn start_on(urls: Urls, first: usize) -> Self {
        Self::start_behind(1, urls, first)
    }

    /// Watches what comes behind a revision.
    pub fn start_behind(revision: i64, urls: Urls, first: usize) -> Self {
        let (newest, reached) = watch::channel(revision);
        let (last, receiver) = watch::channel(i64::MAX);
        let task = tokio::spawn(follow(urls, first, newest, receiver));
        Self {
            task,
            last,
            reached,
        }
    }

    /// The newest revision that it has seen.
    pub fn reached(&self) -> i64 {
        *self.reached.borrow()
    }

    /// Everything that it saw, in the order in which it came, through this revision.
    pub async fn through(self, revision: i64) -> Vec<Event> {
        self.last.send_replace(revision);
        let reached = || {
            if self.task.is_finished() {
                revision
            } else {
                self.reached()
            }
        };
        let is_reached = crate::support::reaches(revision, crate::support::PATIENCE, reached).await;
        assert!(
            is_reached,
            "the watcher stalls at {} of {revision}",
            self.reached()
        );
        let seen = tokio::time::timeout(crate::support::PATIENCE, self.task).await;
        seen.expect("the watcher gets there").unwrap()
    }
}

async fn follow(
    urls: Urls,
    first: usize,
    newest: watch::Sender<i64>,
    mut last: watch::Receiver<i64>,
) -> Vec<Event> {
    let mut seen = Vec::new();
    for attempt in first.. {
        let reached = *newest.borrow();
        if reached >= *last.borrow() {
            break;
        }
        let urls = urls.borrow().clone();
        let url = &urls[attempt % urls.len()];
        match open(&mut connect(url).await, reached + 1).await {
            Some(mut stream) => read(&mut stream, &newest, &mut last, &mut seen).await,
            None => tokio::time::sleep(PAUSE).await,
        }
    }
    let end = *last.borrow();
    seen.retain(|event: &Event| event.revision <= end);
    seen
}

async fn open(client: &mut Client, from: i64) -> Option<WatchStream> {
    let options = WatchOptions::new()
        .with_all_keys()
        .with_start_revision(from);
    client.watch("", Some(options)).await.ok()
}

/// Reads until the stream breaks, or there is enough.
async fn read(
    stream: &mut WatchStream,
    newest: &watch::Sender<i64>,
    last: &mut watch::Receiver<i64>,
    seen: &mut Vec<Event>,
) {
    while *newest.borrow() < *last.borrow_and_update() {
        tokio::select! {
            changed = last.changed() => if changed.is_err() {
                return;
            },
            response = stream.message() => {
                let Ok(Some(response)) = response else {
                    return;
                };
                assert_eq!(response.compact_revision(), 0, "nothing was compacted that it has yet to see");
                seen.extend(response.events().iter().map(event));
                newest.send_modify(|newest| *newest = seen.last().map_or(*newest, |event| event.revision));
            }
        }
    }
}

fn event(event: &ClientEvent) -> Event {
    let kv = event.kv().expect("every event has a key");
    Event {
        revision: kv.mod_revision(),
        key: kv.key().to_vec().into(),
        kv: (event.event_type() == EventType::Put).then(|| key_value(kv)),
    }
}

/// The same in other words.
pub fn key_value(kv: &etcd_client::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key().to_vec().into(),
        value: kv.value().to_vec().into(),
        create_revision: kv.create_revision(),
        mod_revision: kv.mod_revision(),
        version: kv.version(),
        lease: kv.lease(),
    }
}
