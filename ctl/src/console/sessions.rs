//! One-time tokens and the session secrets that they are exchanged for. A URL ends up in the browser's history, so the
//! token in it must be worthless once the page has opened.

use std::collections::VecDeque;
use subtle::ConstantTimeEq;

/// A further session ends the oldest one.
const SESSIONS_MAX: usize = 64;

pub struct Sessions {
    token: String,
    secrets: VecDeque<String>,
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
    pub fn open(&mut self, token: &str) -> Option<String> {
        if !matches(&self.token, token.as_bytes()) {
            return None;
        }
        self.token = secret();
        self.secrets.truncate(SESSIONS_MAX - 1);
        self.secrets.push_front(secret());
        self.secrets.front().cloned()
    }

    pub fn is_open(&self, given: &[u8]) -> bool {
        self.secrets.iter().any(|secret| matches(secret, given))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_sessions_is_bounded() {
        let mut sessions = Sessions::new();
        let open = |_| sessions.open(&sessions.token.clone()).unwrap();
        let secrets: Vec<_> = (0..=SESSIONS_MAX).map(open).collect();
        let is_open = |at: usize| sessions.is_open(secrets[at].as_bytes());
        assert_eq!([0, 1, SESSIONS_MAX].map(is_open), [false, true, true]);
    }
}
