//! Resolves host names off the runtime's threads, and retries a name that does not resolve yet.

use futures_util::future::join_all;
use rusd_settings::Resolve;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;
use tracing::warn;

/// How long a name is retried, and how often. Both are etcd's.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
#[error("cannot resolve {host}: {reason}")]
struct Unresolved {
    host: String,
    reason: io::Error,
}

/// The addresses of a host, in the order that the system prefers.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match tokio::net::lookup_host((host, port)).await {
        Ok(addresses) => Ok(addresses.collect()),
        Err(reason) => {
            let host = host.to_owned();
            Err(io::Error::other(Unresolved { host, reason }))
        }
    }
}

/// Whether a lookup or a connection has failed because the name does not resolve.
pub fn is_unresolved(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|inner| inner.is::<Unresolved>())
}

/// Paces the retries of a step that needs names.
pub struct Retries {
    deadline: Instant,
}

impl Retries {
    /// Starts the time for retries.
    pub fn start() -> Self {
        Self {
            deadline: Instant::now() + RETRY_TIMEOUT,
        }
    }

    /// Logs the failure and waits until the next attempt is due. Returns false at once if the time is up.
    pub async fn wait(&self, error: &(dyn Display + Sync)) -> bool {
        if Instant::now() >= self.deadline {
            warn!(%error, "failed to resolve URL Host; returning");
            return false;
        }
        warn!(%error, "retry-interval" = ?RETRY_INTERVAL, "failed to resolve URL Host");
        tokio::time::sleep(RETRY_INTERVAL).await;
        true
    }
}

/// Runs a check that compares host names with addresses. While the check fails and one of its names does not resolve,
/// it is repeated for 30 s. The resolver that the check is given never blocks.
pub async fn check_with_names<T, E>(check: impl Fn(Resolve<'_>) -> Result<T, E>) -> Result<T, E> {
    check_with(check, |host: String| async move { lookup(&host, 0).await }).await
}

type Answers = BTreeMap<String, io::Result<Vec<SocketAddr>>>;

async fn check_with<T, E, F>(
    check: impl Fn(Resolve<'_>) -> Result<T, E>,
    lookup: impl Fn(String) -> F,
) -> Result<T, E>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    let retries = Retries::start();
    let mut answers = Answers::new();
    loop {
        let (outcome, missing) = run(&check, &answers);
        if !missing.is_empty() {
            let found = join_all(missing.iter().cloned().map(&lookup)).await;
            answers.extend(missing.into_iter().zip(found));
            continue;
        }
        let unresolved = std::mem::take(&mut answers)
            .into_values()
            .find_map(Result::err);
        match unresolved {
            Some(error) if outcome.is_err() && retries.wait(&error).await => {}
            _ => return outcome,
        }
    }
}

/// Runs a check on the answers so far. Also returns the names that it has asked for and that have not been looked up.
fn run<R>(check: impl Fn(Resolve<'_>) -> R, answers: &Answers) -> (R, BTreeSet<String>) {
    let missing = RefCell::new(BTreeSet::new());
    let outcome = check(&|host, _port| -> Vec<IpAddr> {
        let answer = answers.get(host);
        if answer.is_none() {
            missing.borrow_mut().insert(host.to_owned());
        }
        let addresses = answer.into_iter().flatten().flatten();
        addresses.map(SocketAddr::ip).collect()
    });
    (outcome, missing.into_inner())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_settings::same_addresses;

    /// Compares a URL with 10.0.0.1, which the name `late` gets after 4 s. Returns the seconds on the paused clock.
    async fn compared(url: &str) -> (bool, u64) {
        let started = Instant::now();
        let lookup = async |host: String| match host.as_str() {
            "late" if started.elapsed().as_secs() >= 4 => Ok(vec![([10, 0, 0, 1], 0).into()]),
            "other" => Ok(vec![([10, 0, 0, 2], 0).into()]),
            _ => Err(io::Error::other("no such host")),
        };
        let (left, right) = (url.parse().unwrap(), "http://10.0.0.1:1".parse().unwrap());
        let check = |resolve: Resolve<'_>| {
            let is_same = same_addresses(&left, &right, resolve);
            is_same.then_some(()).ok_or(())
        };
        let outcome = check_with(check, lookup).await;
        (outcome.is_ok(), started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn f09_only_a_name_that_does_not_resolve_is_retried_and_only_for_30_s() {
        assert_eq!(compared("http://late:1").await, (true, 4));
        assert_eq!(compared("http://never:1").await, (false, 30));
        assert_eq!(compared("http://other:1").await, (false, 0));
        assert_eq!(compared("http://10.0.0.3:1").await, (false, 0));
    }
}
