//! From what a caller brings to who it is (G-06, A-04 to A-06).

use crate::Caller;
use crate::caller::NO_CREDENTIALS;
use rusd_messages::Port;
use rusd_messages::auth::{HashPassword, Login, ReloadKeys, SignedLogin, TokenVerifier};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_proto::EtcdError;
use rusd_state::auth::{Auth, Identity};
use std::fmt;
use std::sync::Arc;

/// Who calls, as of an auth revision. There is no user while auth is off; without credentials the name is empty and
/// the revision 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Principal {
    pub(crate) user: Option<Arc<str>>,
    pub(crate) revision: u64,
}

impl Principal {
    pub(super) fn identity(&self) -> Identity<'_> {
        Identity {
            user: self.user.as_deref().unwrap_or_default(),
            revision: self.revision,
        }
    }
}

/// What this member accepts as proof, and the ports of the auth actor that issues it.
pub struct Credentials {
    /// How a token is checked.
    pub tokens: Tokens,
    /// Checks a password, and issues a token.
    pub login: Port<Login>,
    /// Hashes a new password.
    pub hash_password: Port<HashPassword>,
    /// Rereads the signing keys after a token was rejected.
    pub reload_keys: Port<ReloadKeys>,
}

/// How a token is checked.
#[derive(Debug)]
pub enum Tokens {
    /// No token is issued or accepted.
    None,
    /// A random token that this member has issued.
    Simple {
        /// How long it lasts without use.
        ttl_ms: u64,
    },
    /// A JWT.
    Signed(Arc<dyn TokenVerifier>),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.tokens).finish()
    }
}

impl Credentials {
    /// Who calls, by these users. A token counts before a certificate, even a bad one.
    pub(super) fn identify(
        &self,
        caller: &Caller,
        auth: &Auth,
        issued: &SimpleTokens,
        now_ms: u64,
    ) -> Result<Principal, EtcdError> {
        let principal = |user, revision| Principal {
            user: Some(user),
            revision,
        };
        let revision = auth.revision();
        if let Some(proof) = &caller.proven_user {
            return match proof.holds(auth) {
                true => Ok(principal(proof.user.clone(), revision)),
                false => Err(EtcdError::InvalidAuthToken),
            };
        }
        let Some(token) = caller.bare_token() else {
            return Ok(match &caller.peer.certificate {
                Some(verified) => principal(verified.common_name.as_str().into(), revision),
                None => principal(Arc::default(), 0),
            });
        };
        if token == NO_CREDENTIALS {
            return Ok(principal(Arc::default(), 0));
        }
        let known = match &self.tokens {
            Tokens::None => None,
            Tokens::Simple { ttl_ms } => issued
                .user(token, now_ms, *ttl_ms)
                .map(|user| principal(user, revision)),
            Tokens::Signed(signed) => signed
                .verify(token)
                .filter(|login| is_current(login, auth))
                .map(|login| principal(login.user, login.revision)),
        };
        known.ok_or(EtcdError::InvalidAuthToken)
    }
}

/// Whether the user of a signed token exists, and has the password that the token names.
fn is_current(login: &SignedLogin, auth: &Auth) -> bool {
    let current = auth.fingerprint(&login.user);
    current.is_some_and(|current| login.password.is_none_or(|it| it == current))
}
