//! Histories made by a single store, the model, which are right by construction; a test then spoils one.
#![allow(dead_code)]

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_history::{Answer, Event, Micros, Operation, Outcome, Request};
use rusd_model::{Model, request};
use rusd_proto::etcdserverpb::PutRequest;
use std::ops::Range;

const KEY: &str = "k";

/// A store, and who has asked it what.
#[derive(Default)]
pub struct Made {
    store: Model,
    pub operations: Vec<Operation>,
}

pub fn asked(client: usize, request: Request, start_us: Micros) -> Operation {
    Operation {
        client,
        start_us,
        key: KEY.into(),
        request,
        answer: None,
    }
}

pub fn put(client: usize, value: &str) -> Operation {
    asked(client, Request::Put(value.to_owned().into()), 0)
}

pub fn read(client: usize) -> Operation {
    asked(client, Request::Read, 0)
}

pub fn compare(client: usize, expected: Option<&str>, value: &str) -> Operation {
    let request = Request::CompareAndSet {
        expected: expected.map(|expected| expected.to_owned().into()),
        value: value.to_owned().into(),
    };
    asked(client, request, 0)
}

impl Made {
    /// The next operation takes place, which its client began and ended at these moments.
    pub fn then(&mut self, mut operation: Operation, times: Range<Micros>) {
        let before = self.store.get(KEY.as_bytes(), i64::MAX);
        let writes = match &operation.request {
            Request::Put(_) => true,
            Request::CompareAndSet { expected, .. } => {
                before.as_ref().map(|kv| &kv.value) == expected.as_ref()
            }
            Request::Read | Request::ReadLocally => false,
        };
        let value = operation.request.value().filter(|_| writes);
        let outcome = match value {
            Some(value) => {
                let put = PutRequest {
                    key: KEY.into(),
                    value: value.clone(),
                    ..Default::default()
                };
                self.store.apply(&request::put(put)).unwrap();
                Outcome::Written
            }
            None => Outcome::Found(before),
        };
        operation.start_us = times.start;
        operation.answer = Some(Answer {
            end_us: times.end,
            revision: self.store.revision,
            outcome,
        });
        self.operations.push(operation);
    }

    pub fn history(&self) -> Vec<Event> {
        self.store.events().to_vec()
    }

    /// Lets the last read that can be so be answered with what had certainly been replaced before it began.
    pub fn make_stale(&mut self) -> bool {
        for at in (0..self.operations.len()).rev() {
            let reader = &self.operations[at];
            if reader.request != Request::Read || reader.answer.is_none() {
                continue;
            }
            let replaced = self
                .last_write_before(reader.start_us)
                .and_then(|(start_us, _)| self.last_write_before(start_us));
            let Some((_, revision)) = replaced else {
                continue;
            };
            let found = self.store.get(KEY.as_bytes(), revision);
            let answer = self.operations[at].answer.as_mut().unwrap();
            answer.revision = revision;
            answer.outcome = Outcome::Found(found);
            return true;
        }
        false
    }

    /// When the newest write began that was acknowledged before a moment, and its revision.
    fn last_write_before(&self, before_us: Micros) -> Option<(Micros, i64)> {
        let writes = self.operations.iter().filter_map(|writer| {
            let answer = writer.answer.as_ref()?;
            let is_before = answer.outcome == Outcome::Written && answer.end_us < before_us;
            is_before.then_some((writer.start_us, answer.revision))
        });
        writes.max_by_key(|(_, revision)| *revision)
    }
}

/// When a client asked, when its request took place, and when it had the answer.
struct Moments {
    client: usize,
    start_us: Micros,
    place_us: Micros,
    end_us: Micros,
}

/// Clients that ask one thing after the other, each of which takes place somewhere between question and answer; one
/// answer in ten does not arrive, and then it may take place much later.
pub fn random(seed: u64, clients: usize, operations: usize) -> Made {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut free_us = vec![0; clients];
    let mut moments = Vec::new();
    for _ in 0..operations {
        let client = rng.random_range(0..clients);
        let start_us = free_us[client] + rng.random_range(1..50);
        let place_us = start_us + rng.random_range(0..100);
        let end_us = place_us + rng.random_range(0..100);
        free_us[client] = end_us;
        moments.push(Moments {
            client,
            start_us,
            place_us,
            end_us,
        });
    }
    let is_answered: Vec<bool> = moments.iter().map(|_| !rng.random_ratio(1, 10)).collect();
    for (moments, _) in moments
        .iter_mut()
        .zip(&is_answered)
        .filter(|(_, answered)| !**answered)
    {
        moments.place_us += rng.random_range(0..1000);
    }
    let mut order: Vec<usize> = (0..operations).collect();
    order.sort_by_key(|at| moments[*at].place_us);
    let mut made = Made::default();
    for at in order {
        let Moments {
            client,
            start_us,
            end_us,
            ..
        } = moments[at];
        let value = format!("{at}");
        let current = made.store.get(KEY.as_bytes(), i64::MAX).map(|kv| kv.value);
        let operation = match rng.random_range(0..4) {
            0 => put(client, &value),
            1 => asked(
                client,
                Request::CompareAndSet {
                    expected: current,
                    value: value.into(),
                },
                0,
            ),
            2 => compare(client, Some("another"), &value),
            _ => read(client),
        };
        made.then(operation, start_us..end_us);
        if !is_answered[at] {
            made.operations.last_mut().unwrap().answer = None;
        }
    }
    made
}
