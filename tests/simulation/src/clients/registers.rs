//! Clients that use keys as registers and write down what they are told, for the checkers of linearizability. These
//! know nothing of the log, and so do not depend on the other checks being right.

use crate::clock::{Micros, ms};
use crate::member::api::{Ask, Read};
use crate::random::Random;
use bytes::Bytes;
use prost::Message;
use rusd_history::{Answer, Event, Operation, Outcome, Request, by_key, by_revision};
use rusd_model::request;
use rusd_proto::ApplyReply;
use rusd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use rusd_proto::etcdserverpb::{self as pb, request_op, response_op};
use rusd_proto::mvccpb::KeyValue;

/// Then comes the next key.
const OPERATIONS_PER_KEY: usize = 60;
/// A client that has had no answer for so long may give up.
const PATIENCE_MS: u64 = 500;

/// See the module.
#[derive(Default)]
pub struct Registers {
    history: Vec<Operation>,
    /// What each client waits for.
    waiting: [Option<usize>; by_key::CLIENTS_MAX],
    /// The value that was heard of last.
    newest: Option<Bytes>,
}

impl Registers {
    /// What a client asks for next, and its place in the history; None if all of them wait.
    pub fn begin(&mut self, now_us: Micros, random: &mut Random) -> Option<(Ask, usize)> {
        let is_old = |at: usize| self.history[at].start_us + ms(PATIENCE_MS) < now_us;
        let client = self.waiting.iter().position(|at| at.is_none_or(is_old))?;
        let place = self.history.len();
        // Digits come before all that other clients delete.
        let key = Bytes::from((place / OPERATIONS_PER_KEY).to_string());
        let (expected, value) = (self.newest.clone(), Bytes::from(place.to_string()));
        let request = match random.within(0..4) {
            0 => Request::Put(value),
            1 => Request::CompareAndSet { expected, value },
            _ => Request::Read,
        };
        let ask = ask(&key, &request);
        self.waiting[client] = Some(place);
        self.history.push(Operation {
            client,
            start_us: now_us,
            key,
            request,
            answer: None,
        });
        Some((ask, place))
    }

    /// A put, or a compare and set, is answered.
    pub fn wrote(&mut self, place: usize, reply: &ApplyReply, now_us: Micros) {
        let header = match reply {
            ApplyReply::Put(put) => put.header,
            ApplyReply::Txn(txn) => match &txn.responses[0].response {
                Some(response_op::Response::ResponseRange(found)) => {
                    return self.read(place, found, now_us);
                }
                _ => txn.header,
            },
            _ => panic!("a register is answered with {reply:?}"),
        };
        self.newest = self.history[place].request.value().cloned();
        self.end(place, header.unwrap().revision, Outcome::Written, now_us);
    }

    /// A read is answered.
    pub fn read(&mut self, place: usize, response: &pb::RangeResponse, now_us: Micros) {
        let found = response
            .kvs
            .first()
            .map(|kv| KeyValue::decode(kv.clone()).unwrap());
        self.newest = found.as_ref().map(|kv| kv.value.clone());
        self.end(
            place,
            response.header.unwrap().revision,
            Outcome::Found(found),
            now_us,
        );
    }

    fn end(&mut self, place: usize, revision: i64, outcome: Outcome, end_us: Micros) {
        let operation = &mut self.history[place];
        if self.waiting[operation.client]
            .take_if(|at| *at == place)
            .is_some()
        {
            operation.answer = Some(Answer {
                end_us,
                revision,
                outcome,
            });
        }
    }

    /// One store explains it all. `changes` are those of the store, if nobody else has made any.
    pub fn check(&self, changes: Option<&[Event]>) {
        by_key::check(&self.history).unwrap();
        if let Some(changes) = changes {
            by_revision::check(&self.history, changes).unwrap();
        }
    }
}

fn ask(key: &Bytes, request: &Request) -> Ask {
    let range = pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    };
    let Some(value) = request.value().cloned() else {
        return Ask::Read(Read::Range(range));
    };
    let put = pb::PutRequest {
        key: key.clone(),
        value,
        ..Default::default()
    };
    let Request::CompareAndSet { expected, .. } = request else {
        return Ask::Write(Box::new(request::put(put)));
    };
    let (target, operand) = match expected {
        Some(value) => (CompareTarget::Value, TargetUnion::Value(value.clone())),
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    let only = |request| {
        vec![pb::RequestOp {
            request: Some(request),
        }]
    };
    Ask::Write(Box::new(request::txn(pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key.clone(),
            target: target as i32,
            target_union: Some(operand),
            ..Default::default()
        }],
        success: only(request_op::Request::RequestPut(put)),
        failure: only(request_op::Request::RequestRange(range)),
    })))
}
