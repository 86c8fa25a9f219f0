//! Distributed tracing (O-19): a span for each sampled call, within the trace of its client.
//!
//! As in etcd, a call with a W3C `traceparent` is sampled if its parent is, and any other by the configured rate.
//! Spans wait in a bounded queue for their exporter, `rpc::otlp`; no call waits for the collector.

use super::steps::{Spent, Steps};
use crate::{Caller, Rpc};
use prometheus::IntCounter;
use rusd_messages::metrics::counter;
use rusd_proto::{Code, EtcdError};
use std::num::NonZero;
use std::sync::{LazyLock, OnceLock};
use std::time::{Instant, SystemTime};

/// Spans that may wait, as in OpenTelemetry's own libraries.
const QUEUED_SPANS_MAX: usize = 2048;

/// Counts the spans that did not reach the collector.
pub static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_trace_spans_dropped_total",
        "Spans that did not reach the collector.",
    )
});

static TRACER: OnceLock<Tracer> = OnceLock::new();

struct Tracer {
    samples_per_million: u32,
    queue: flume::Sender<Box<Span>>,
}

/// The span of a client that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    trace_id: [u8; 16],
    span_id: NonZero<u64>,
    is_sampled: bool,
}

impl Parent {
    /// The value of `traceparent`.
    pub fn header(&self) -> String {
        let (trace_id, flags) = (
            u128::from_be_bytes(self.trace_id),
            u8::from(self.is_sampled),
        );
        format!("00-{trace_id:032x}-{:016x}-{flags:02x}", self.span_id)
    }

    /// Reads the header `traceparent`. One that is malformed is ignored, as the standard asks.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(header).ok()?.split('-');
        let mut hex = |digits| {
            let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields
                .next()
                .filter(|field| field.len() == digits && field.bytes().all(is_hex));
            u128::from_str_radix(field?, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        if version == 0xff || trace_id == 0 || (version == 0 && fields.next().is_some()) {
            return None;
        }
        Some(Self {
            trace_id: trace_id.to_be_bytes(),
            span_id: NonZero::new(span_id.try_into().ok()?)?,
            is_sampled: flags & 1 == 1,
        })
    }
}

/// One call.
#[derive(Debug)]
pub struct Span {
    /// The trace that it is part of.
    pub trace_id: [u8; 16],
    /// Its own id.
    pub id: NonZero<u64>,
    /// That of the client's span.
    pub parent_id: Option<NonZero<u64>>,
    /// What was called.
    pub rpc: Rpc,
    /// From where.
    pub remote: String,
    /// The request as logs show it, without values.
    pub request: String,
    /// When it began.
    pub started: SystemTime,
    /// When it was answered.
    pub ended: SystemTime,
    /// Its gRPC code.
    pub code: Code,
    /// The text of its error, or nothing.
    pub error: String,
    /// Its steps in their order, from `started` on. Most calls that name no key have none.
    pub steps: Vec<Spent>,
    /// `started`, on the clock of the steps.
    begun: Instant,
}

/// Switches tracing on for the process. Spans that have ended come out of the receiver.
pub fn init(samples_per_million: u32) -> flume::Receiver<Box<Span>> {
    LazyLock::force(&DROPPED);
    let (queue, spans) = flume::bounded(QUEUED_SPANS_MAX);
    let _set_once = TRACER.set(Tracer {
        samples_per_million,
        queue,
    });
    spans
}

/// Whether it is worth reading a `traceparent`.
pub fn is_on() -> bool {
    TRACER.get().is_some()
}

/// The span of a call that begins now, if it is sampled.
pub(super) fn begin(
    rpc: Rpc,
    caller: &Caller,
    request: impl FnOnce() -> String,
) -> Option<Box<Span>> {
    let tracer = TRACER.get()?;
    let trace_id = match caller.trace {
        Some(parent) => parent.is_sampled.then_some(parent.trace_id),
        None => (rand::random_range(0..1_000_000) < tracer.samples_per_million).then(rand::random),
    }?;
    let now = SystemTime::now();
    Some(Box::new(Span {
        trace_id,
        id: rand::random(),
        parent_id: caller.trace.map(|parent| parent.span_id),
        rpc,
        remote: caller.peer.address.to_string(),
        request: request(),
        started: now,
        ended: now,
        code: Code::Ok,
        error: String::new(),
        steps: Vec::new(),
        begun: Instant::now(),
    }))
}

impl Span {
    /// Hands it to the exporter.
    pub(super) fn end(
        mut self: Box<Self>,
        code: Code,
        error: Option<&EtcdError>,
        steps: Option<&Steps>,
    ) {
        let took = self.begun.elapsed();
        self.ended = self.started + took;
        self.steps = steps.map_or_else(Vec::new, |it| it.spent(self.begun, took));
        self.code = code;
        self.error = error.map(ToString::to_string).unwrap_or_default();
        if TRACER
            .get()
            .is_some_and(|tracer| tracer.queue.try_send(self).is_err())
        {
            DROPPED.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_19_a_malformed_traceparent_is_ignored() {
        let (trace, span) = ("ab".repeat(16), "cd".repeat(8));
        let sampled = |text: String| Parent::parse(text.as_bytes()).map(|parent| parent.is_sampled);
        assert_eq!(sampled(format!("00-{trace}-{span}-01")), Some(true));
        assert_eq!(sampled(format!("01-{trace}-{span}-02-more")), Some(false));
        for malformed in [
            format!("00-{trace}-{span}"),
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{trace}-{span}-+1"),
            format!("00-{:032}-{span}-01", 0),
            format!("00-{trace}-{:016}-01", 0),
        ] {
            assert_eq!(sampled(malformed), None);
        }
    }
}
