//! One-time tokens and the session secrets that they are exchanged for. A URL ends up in the browser's history, so the
//! token in it must be worthless once the page has opened.

use std::collections::VecDeque;
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;

/// A further session ends the oldest one.
const SESSIONS_MAX: usize = 64;
/// A session ends after this time without a request.
const IDLE_MAX: Duration = Duration::from_secs(8 * 60 * 60);

pub struct Sessions {
    token: String,
    /// Each with the time of its last use.
    secrets: VecDeque<(String, Instant)>,
}

/// 128 bits from a cryptographic generator.
fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn matches(secret: &str, given: &[u8]) -> bool {
    secret.as_bytes().ct_eq(given).into()
}

impl Sessions {
    pub fn new() -> Self {
        Self {
            token: secret(),
            secrets: VecDeque::new(),
        }
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns the secret of a new session, and replaces the token.
    pub fn open(&mut self, token: &str, now: Instant) -> Option<String> {
        if !matches(&self.token, token.as_bytes()) {
            return None;
        }
        self.token = secret();
        self.secrets.truncate(SESSIONS_MAX - 1);
        let secret = secret();
        self.secrets.push_front((secret.clone(), now));
        Some(secret)
    }

    /// Whether a secret is that of an open session. This counts as a use of it.
    pub fn renew(&mut self, given: &[u8], now: Instant) -> bool {
        self.secrets
            .retain(|it| now.duration_since(it.1) < IDLE_MAX);
        let Some(session) = self.secrets.iter_mut().find(|it| matches(&it.0, given)) else {
            return false;
        };
        session.1 = now;
        true
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_bounded_in_number_and_idle_time() {
        let (mut sessions, start) = (Sessions::new(), Instant::now());
        let mut secrets = Vec::new();
        for _ in 0..=SESSIONS_MAX {
            let token = sessions.token().to_owned();
            secrets.push(sessions.open(&token, start).unwrap());
        }
        let mut renew =
            |at: usize, after: Duration| sessions.renew(secrets[at].as_bytes(), start + after);
        assert!(!renew(0, Duration::ZERO));
        assert!(renew(1, IDLE_MAX / 2) && renew(1, IDLE_MAX));
        assert!(!renew(2, IDLE_MAX));
    }
}
