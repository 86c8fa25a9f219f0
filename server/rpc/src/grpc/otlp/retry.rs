//! Retries an export as the OTLP specification asks. New spans wait in their bounded queue meanwhile.

use prost::Message;
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

/// How long one batch is retried, as in etcd's exporter.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Repeats an attempt until it succeeds, fails with an error that is not retryable, or runs out of time.
pub(super) async fn with_retries<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let (started, mut backoff) = (Instant::now(), BACKOFF_MIN);
    loop {
        let status = match attempt().await {
            Err(status) => status,
            accepted => return accepted,
        };
        let throttle = throttle(&status);
        // The jitter keeps members from retrying in step.
        let pause = backoff.mul_f64(rand::random_range(0.5..1.0));
        let pause = pause.max(throttle.unwrap_or_default());
        let is_in_time = pause <= RETRY_TIMEOUT.saturating_sub(started.elapsed());
        if !is_retryable(&status, throttle.is_some()) || !is_in_time {
            return Err(status);
        }
        tokio::time::sleep(pause).await;
        backoff = BACKOFF_MAX.min(backoff * 2);
    }
}

fn is_retryable(status: &Status, has_retry_info: bool) -> bool {
    match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => has_retry_info,
        // A status with a source is a broken connection, which gRPC in Go reports as UNAVAILABLE.
        _ => status.source().is_some(),
    }
}

/// The pause that the collector asks for in a `google.rpc.RetryInfo`.
fn throttle(status: &Status) -> Option<Duration> {
    let details = RpcStatus::decode(status.details()).ok()?.details;
    let is_retry_info = |detail: &&Any| detail.type_url.ends_with("/google.rpc.RetryInfo");
    let detail = details.iter().find(is_retry_info)?;
    let delay = RetryInfo::decode(&detail.value[..]).ok()?.delay;
    let seconds = Duration::from_secs(delay.seconds.try_into().ok()?);
    seconds.checked_add(Duration::from_nanos(delay.nanos.try_into().ok()?))
}

#[derive(Message)]
struct RpcStatus {
    #[prost(message, repeated, tag = 3)]
    details: Vec<Any>,
}

#[derive(Message)]
struct Any {
    #[prost(string, tag = 1)]
    type_url: String,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
}

#[derive(Message)]
struct RetryInfo {
    #[prost(message, required, tag = 1)]
    delay: Delay,
}

#[derive(Message)]
struct Delay {
    #[prost(int64, tag = 1)]
    seconds: i64,
    #[prost(int32, tag = 2)]
    nanos: i32,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Exports to a collector that fails so many times. Returns the success and the time on the paused clock.
    async fn exported(status: Status, mut failures: usize) -> (bool, Duration) {
        let started = Instant::now();
        let attempt = || {
            let fails = failures > 0;
            failures -= usize::from(fails);
            std::future::ready(if fails { Err(status.clone()) } else { Ok(()) })
        };
        (with_retries(attempt).await.is_ok(), started.elapsed())
    }

    fn throttled(seconds: i64) -> Status {
        let delay = Delay { seconds, nanos: 0 };
        let details = vec![Any {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
            value: RetryInfo { delay }.encode_to_vec(),
        }];
        let details = RpcStatus { details }.encode_to_vec();
        Status::with_details(Code::ResourceExhausted, "", details.into())
    }

    #[tokio::test(start_paused = true)]
    async fn o_19_only_retryable_failures_are_retried_and_only_for_a_minute() {
        for code in (1..=16).map(Code::from_i32) {
            let is_retryable = [1, 4, 10, 11, 14, 15].contains(&(code as i32));
            let (is_sent, _) = exported(Status::new(code, ""), 3).await;
            assert_eq!(is_sent, is_retryable, "{code:?}");
        }
        let (is_sent, took) = exported(Status::unavailable(""), usize::MAX).await;
        assert!(!is_sent && (55..=60).contains(&took.as_secs()), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn o_19_a_collector_may_ask_for_a_pause() {
        let (is_sent, took) = exported(throttled(7), 2).await;
        assert_eq!((is_sent, took.as_secs()), (true, 14));
        for seconds in [61, i64::MAX, -1] {
            assert_eq!(
                exported(throttled(seconds), 1).await,
                (false, Duration::ZERO)
            );
        }
    }
}
