//! The simple tokens that this member knows. The state machine enters and removes them as it applies the log,
//! before it publishes the same entries; handlers look them up, which keeps them alive. The auth actor
//! removes those that have expired.
//!
//! A token reads `<secret>.<number>`, the number being the index before its login in the log, as in etcd (PP-62). It is
//! found by the number, so that nothing but a comparison in constant time looks at the secret.

use crate::Index;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard};
use subtle::ConstantTimeEq;

/// With so many, the quarter that has been idle for longest goes. Those whose session a stream holds go last.
const TOKENS_MAX: usize = 65_536;
/// The sign-outs whose token numbers are remembered for the streams of proxies.
const RECENT_MAX: usize = 1024;

/// See the module.
#[derive(Default)]
pub struct SimpleTokens {
    tokens: RwLock<BTreeMap<u64, Token>>,
    /// It changes only under the lock of `recent`.
    sign_outs: AtomicU64,
    /// The token numbers of the last sign-outs, oldest first.
    recent: Mutex<VecDeque<u64>>,
}

struct Token {
    text: String,
    user: Arc<str>,
    used_ms: AtomicU64,
    is_signed_out: Arc<AtomicBool>,
}

impl Token {
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.is_signed_out) > 1
    }

    fn sign_out(self) {
        self.is_signed_out.store(true, Release);
    }
}

/// Lets a stream tell the sign-out of its token from the token's expiry.
#[derive(Debug)]
pub struct Session {
    number: u64,
    is_signed_out: Arc<AtomicBool>,
}

impl Session {
    /// The number of its token.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether its token was signed out, or this member could have missed that.
    pub fn is_signed_out(&self) -> bool {
        self.is_signed_out.load(Acquire)
    }
}

impl SimpleTokens {
    /// The token for the login at this index.
    pub fn text(secret: &str, login: Index) -> String {
        format!("{secret}.{}", login.0.saturating_sub(1))
    }

    /// Enters the token of a login.
    pub fn issue(&self, login: Index, user: &str, secret: &str, now_ms: u64) {
        let mut tokens = self.write();
        if tokens.len() >= TOKENS_MAX {
            let last_use =
                |(number, it): (&u64, &Token)| (it.is_held(), it.used_ms.load(Relaxed), *number);
            let mut uses: Vec<_> = tokens.iter().map(last_use).collect();
            let evicted = uses.select_nth_unstable(TOKENS_MAX / 4).0.iter();
            (evicted.filter_map(|(.., number)| tokens.remove(number))).for_each(Token::sign_out);
        }
        let token = Token {
            text: Self::text(secret, login),
            user: user.into(),
            used_ms: now_ms.into(),
            is_signed_out: Arc::default(),
        };
        tokens.insert(login.0.saturating_sub(1), token);
    }

    /// Ends those of a user.
    pub fn end_for(&self, user: &str) {
        self.write().retain(|_, token| *token.user != *user);
    }

    /// Ends one token and its session.
    pub fn sign_out(&self, number: u64) {
        if let Some(token) = self.write().remove(&number) {
            token.sign_out();
        }
        // Also for a token that has expired here. Another member may have accepted it for a proxy's watcher.
        let mut recent = self.recent();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(number);
        self.sign_outs.fetch_add(1, Release);
    }

    /// Grows with each sign-out that this member has applied, or may have skipped.
    pub fn sign_outs(&self) -> u64 {
        self.sign_outs.load(Acquire)
    }

    /// The token numbers of the sign-outs since [`sign_outs`](Self::sign_outs) was `count`. None if any is unknown.
    pub fn signed_out_since(&self, count: u64) -> Option<Vec<u64>> {
        let recent = self.recent();
        let missed = usize::try_from(self.sign_outs().checked_sub(count)?).ok()?;
        let first = recent.len().checked_sub(missed)?;
        Some(recent.range(first..).copied().collect())
    }

    /// Ends all tokens and their sessions. A snapshot does not say which sign-outs it has skipped.
    pub fn sign_out_all(&self) {
        let tokens = std::mem::take(&mut *self.write());
        tokens.into_values().for_each(Token::sign_out);
        let mut recent = self.recent();
        recent.clear();
        self.sign_outs.fetch_add(1, Release);
    }

    /// Frees the tokens whose last use was before this time. Lookups continue while it searches for them.
    ///
    /// An expired token stays while a stream holds its session. It may still be valid at another member, and be signed
    /// out there.
    pub fn remove_unused_since(&self, before_ms: u64) {
        let is_used = |token: &Token| token.used_ms.load(Relaxed) >= before_ms || token.is_held();
        let tokens = self.tokens.read().unwrap_or_else(PoisonError::into_inner);
        let unused = tokens.iter().filter(|(_, token)| !is_used(token));
        let unused: Vec<u64> = unused.map(|(number, _)| *number).collect();
        drop(tokens);
        for number in unused {
            self.write().remove(&number);
        }
    }

    /// Ends all tokens, and no session.
    pub fn clear(&self) {
        self.write().clear();
    }

    /// Whose token this is, unless it has been idle for more than `ttl_ms`.
    pub fn user(&self, text: &[u8], now_ms: u64, ttl_ms: u64) -> Option<Arc<str>> {
        let tokens = self.tokens.read().unwrap_or_else(PoisonError::into_inner);
        let (_, token) = find(&tokens, text)?;
        let idle_ms = now_ms.saturating_sub(token.used_ms.load(Relaxed));
        if idle_ms > ttl_ms {
            return None;
        }
        token.used_ms.fetch_max(now_ms, Relaxed);
        Some(token.user.clone())
    }

    /// The session of a token, also of an expired one.
    pub fn session(&self, text: &[u8]) -> Option<Session> {
        let tokens = self.tokens.read().unwrap_or_else(PoisonError::into_inner);
        find(&tokens, text).map(|(number, token)| Session {
            number,
            is_signed_out: token.is_signed_out.clone(),
        })
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<u64, Token>> {
        self.tokens.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn find<'a>(tokens: &'a BTreeMap<u64, Token>, text: &[u8]) -> Option<(u64, &'a Token)> {
    let number = text.rsplit(|byte| *byte == b'.').next()?;
    let number: u64 = str::from_utf8(number).ok()?.parse().ok()?;
    let token = tokens.get(&number)?;
    bool::from(token.text.as_bytes().ct_eq(text)).then_some((number, token))
}

impl fmt::Debug for SimpleTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimpleTokens").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_04_a_token_lives_while_it_is_used() {
        let tokens = SimpleTokens::default();
        tokens.issue(Index(8), "ann", "abc", 0);
        let user = |text: &str, now_ms| tokens.user(text.as_bytes(), now_ms, 100);
        assert_eq!(user("abc.7", 100).as_deref(), Some("ann"));
        assert_eq!(user("abc.7", 200).as_deref(), Some("ann"));
        for wrong in ["abd.7", "abc.8", "abc.07", ".7", "7", ""] {
            assert_eq!(user(wrong, 300), None, "{wrong}");
        }
        assert_eq!(user("abc.7", 301), None, "a wrong guess is no use of it");
    }

    #[test]
    fn a_04_a_sign_out_ends_one_session_and_an_expiry_ends_none() {
        let tokens = SimpleTokens::default();
        tokens.issue(Index(8), "ann", "abc", 0);
        tokens.issue(Index(9), "ann", "def", 0);
        assert!(tokens.session(b"abd.7").is_none());
        let sessions = ["abc.7", "def.8"].map(|it| tokens.session(it.as_bytes()));
        let signed_out = || sessions.iter().flatten().map(Session::is_signed_out);
        tokens.remove_unused_since(1);
        assert_eq!(Vec::from_iter(signed_out()), [false, false]);
        tokens.sign_out(7);
        assert_eq!(Vec::from_iter(signed_out()), [true, false]);
        assert_eq!(tokens.user(b"abc.7", 0, 1), None);
        drop(sessions);
        tokens.remove_unused_since(1);
        assert!(tokens.write().is_empty());
    }

    #[test]
    fn a_04_sign_outs_count_also_if_the_token_is_unknown_or_the_entry_was_skipped() {
        let tokens = SimpleTokens::default();
        tokens.sign_out(7);
        assert_eq!(tokens.sign_outs(), 1);
        tokens.sign_out_all();
        assert_eq!(tokens.sign_outs(), 2);
    }

    #[test]
    fn a_04_sign_outs_are_listed_completely_or_not_at_all() {
        let tokens = SimpleTokens::default();
        (0..=RECENT_MAX as u64).for_each(|number| tokens.sign_out(number));
        let count = tokens.sign_outs();
        assert_eq!(tokens.signed_out_since(count), Some(vec![]));
        let last = vec![count - 2, count - 1];
        assert_eq!(tokens.signed_out_since(count - 2), Some(last));
        assert!(tokens.signed_out_since(1).is_some() && tokens.signed_out_since(0).is_none());
        tokens.sign_out_all();
        tokens.sign_out(7);
        assert_eq!(tokens.signed_out_since(count), None);
        assert_eq!(tokens.signed_out_since(count + 1), Some(vec![7]));
    }

    #[test]
    fn a_04_a_session_ends_when_its_sign_out_could_go_unseen() {
        let tokens = SimpleTokens::default();
        tokens.issue(Index(1), "ann", "abc", 0);
        let oldest = tokens.session(b"abc.0");
        let is_signed_out = || oldest.as_ref().map(Session::is_signed_out);
        for n in 2..=TOKENS_MAX as u64 + 1 {
            tokens.issue(Index(n), "ann", "abc", n);
        }
        assert_eq!(
            is_signed_out(),
            Some(false),
            "other tokens are evicted first"
        );
        tokens.sign_out_all();
        assert!(is_signed_out() == Some(true) && tokens.write().is_empty());
    }

    #[test]
    fn a_04_tokens_are_bounded_and_one_in_use_stays() {
        let tokens = SimpleTokens::default();
        for n in 1..=TOKENS_MAX as u64 + 1 {
            tokens.issue(Index(n), "ann", "abc", n);
            assert!(tokens.user(b"abc.0", n, 1).is_some());
        }
        assert!(tokens.write().len() < TOKENS_MAX);
    }
}
