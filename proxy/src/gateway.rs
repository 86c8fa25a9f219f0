//! The TCP gateway: copies each connection to one endpoint.

use crate::cluster::DIAL_TIMEOUT;
use crate::{Dial, Io};
use parking_lot::Mutex;
use rusd_messages::Seldom;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};

/// An endpoint, ranked as in an SRV record.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Its URL.
    pub url: String,
    /// Only the reachable endpoints with the lowest priority are used.
    pub priority: u16,
    /// Its share among those.
    pub weight: u16,
}

struct Candidate {
    endpoint: Endpoint,
    failed_at: Option<Instant>,
    /// Grows by the weight at each choice, and falls when it is chosen.
    credit: i64,
}

/// Chooses by weighted round-robin. An endpoint that failed within `delay` is chosen only when no other is left.
fn choose(all: &mut [Candidate], tried: &[usize], now: Instant, delay: Duration) -> Option<usize> {
    let rank = |it: &Candidate| {
        let has_failed = it.failed_at.is_some_and(|at| now - at < delay);
        (has_failed, it.endpoint.priority)
    };
    let mut left: Vec<_> = all
        .iter_mut()
        .enumerate()
        .filter(|(index, _)| !tried.contains(index))
        .collect();
    let best = left.iter().map(|(_, it)| rank(it)).min()?;
    left.retain(|(_, it)| rank(it) == best);
    let mut total = 0;
    for (_, candidate) in &mut left {
        // Beside other weights, 0 gets a very small share (RFC 2782).
        let weight = (i64::from(candidate.endpoint.weight) * 100).max(1);
        candidate.credit += weight;
        total += weight;
    }
    let (index, chosen) = left.into_iter().min_by_key(|(_, it)| -it.credit)?;
    chosen.credit -= total;
    Some(index)
}

impl From<Endpoint> for Candidate {
    fn from(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            failed_at: None,
            credit: 0,
        }
    }
}

/// The endpoints of a gateway, and which of them have failed.
pub struct Gateway {
    candidates: Mutex<Vec<Candidate>>,
    retry_delay: Duration,
    dial: Dial,
    warned: Seldom,
}

impl Gateway {
    /// A gateway that avoids a failed endpoint for `retry_delay`.
    pub fn new(endpoints: Vec<Endpoint>, retry_delay: Duration, dial: Dial) -> Self {
        let candidates = Mutex::new(endpoints.into_iter().map(Candidate::from).collect());
        Self {
            candidates,
            retry_delay,
            dial,
            warned: Seldom::default(),
        }
    }

    /// Copies in both directions until both ends have closed.
    pub async fn serve(&self, mut client: impl Io) {
        const UNREACHABLE: &str = "closed a connection because no endpoint is reachable";
        match self.connect().await {
            Some(mut member) => {
                if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut member).await {
                    debug!(%error, "connection closed");
                }
            }
            None => {
                if let Some(times) = self.warned.due(UNREACHABLE, 1) {
                    warn!(times, "{UNREACHABLE}");
                }
            }
        }
    }

    async fn connect(&self) -> Option<Box<dyn Io>> {
        let mut tried = Vec::new();
        loop {
            let index = choose(
                &mut self.candidates.lock(),
                &tried,
                Instant::now(),
                self.retry_delay,
            )?;
            tried.push(index);
            let address = self.candidates.lock()[index].endpoint.url.clone();
            let dialed = tokio::time::timeout(DIAL_TIMEOUT, (self.dial)(&address)).await;
            let dialed = dialed.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let failed_at = dialed.is_err().then(Instant::now);
            let before = std::mem::replace(&mut self.candidates.lock()[index].failed_at, failed_at);
            match (&dialed, before) {
                (Ok(_), Some(_)) => info!(address, "activated endpoint"),
                (Err(error), None) => warn!(address, %error, "deactivated endpoint"),
                _ => {}
            }
            if let Ok(member) = dialed {
                return Some(member);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_weight_and_failures_decide() {
        let (now, delay) = (Instant::now(), Duration::from_secs(60));
        let mut all = [(1, 3), (1, 1), (2, 0), (2, 0)].map(|(priority, weight)| {
            Candidate::from(Endpoint {
                url: String::new(),
                priority,
                weight,
            })
        });
        let shares = |all: &mut [Candidate], tried: &[usize], now| {
            let mut counts = [0; 4];
            (0..8)
                .filter_map(|_| choose(all, tried, now, delay))
                .for_each(|index| counts[index] += 1);
            counts
        };
        assert_eq!(shares(&mut all, &[], now), [6, 2, 0, 0]);
        (all[0].failed_at, all[1].failed_at) = (Some(now), Some(now));
        assert_eq!(shares(&mut all, &[], now), [0, 0, 4, 4]);
        assert_eq!(shares(&mut all, &[2, 3], now), [6, 2, 0, 0]);
        assert_eq!(shares(&mut all, &[], now + delay), [6, 2, 0, 0]);
        assert_eq!(shares(&mut all, &[0, 1, 2, 3], now), [0; 4]);
    }
}
