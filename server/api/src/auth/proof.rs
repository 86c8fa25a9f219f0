//! Who a long call belongs to. The call outlasts its token's expiry and changes to other users. It ends with its
//! user's password, with a sign-out, and with its permission.

use super::{Authorizer, Tokens};
use crate::Caller;
use rusd_messages::cells::simple_tokens::Session;
use rusd_proto::{Code, EtcdError};
use rusd_state::auth::{Auth, Fingerprint, Rights};
use std::sync::Arc;

/// A user whose credentials were valid earlier in the same call.
#[derive(Debug)]
pub struct Proof {
    pub(super) user: Arc<str>,
    /// None unless a token has named the user.
    password: Option<Fingerprint>,
    /// Set for a simple token.
    session: Option<Session>,
}

impl Proof {
    /// One that depends on no password.
    pub(crate) fn of_name(user: Arc<str>) -> Arc<Self> {
        Arc::new(Self {
            user,
            password: None,
            session: None,
        })
    }

    pub(crate) fn is_signed_out(&self) -> bool {
        self.session.as_ref().is_some_and(Session::is_signed_out)
    }

    pub(super) fn holds(&self, auth: &Auth) -> bool {
        let is_current = |password| auth.fingerprint(&self.user) == Some(password);
        self.password.is_none_or(is_current) && !self.is_signed_out()
    }
}

/// Ends a stream whose caller has lost access. After this code, etcd's Go client logs in again and resumes the watches
/// that are still permitted.
pub(crate) fn access_changed() -> EtcdError {
    EtcdError::Unreadable {
        code: Code::Unavailable,
        text: "rusd: access was withdrawn after this stream was opened: log in and open a new one"
            .to_owned(),
    }
}

/// Whether an error says that the caller is unknown, or lacks a permission.
pub(crate) fn is_denial(error: &EtcdError) -> bool {
    use EtcdError::{InvalidAuthToken, PermissionDenied, UserEmpty};
    matches!(error, InvalidAuthToken | PermissionDenied | UserEmpty)
}

impl Authorizer<'_> {
    /// Sets the caller's proven user, if auth is on. A proof has no auth revision, so authorize the caller first.
    pub(crate) fn prove(self, caller: &mut Caller) -> Result<(), EtcdError> {
        if caller.proven_user.is_some() {
            return Ok(());
        }
        // One value serves both lookups. A later one could have a password that the token does not stand for.
        let auth = self.guard().views.load();
        let who = self.authorize_by(&auth, caller, |may| may.authenticated())?;
        let Some(user) = who.user else {
            return Ok(());
        };
        caller.proven_user = Some(match caller.token {
            None => Proof::of_name(user),
            Some(_) => Arc::new(Proof {
                password: Some(auth.fingerprint(&user).ok_or(EtcdError::InvalidAuthToken)?),
                session: self.session_of(caller)?,
                user,
            }),
        });
        Ok(())
    }

    /// The session of a caller's simple token. None if it has other credentials.
    pub(super) fn session_of(self, caller: &Caller) -> Result<Option<Session>, EtcdError> {
        let guard = self.guard();
        match (&guard.credentials.tokens, caller.bare_token()) {
            (Tokens::Simple { .. }, Some(token)) => {
                let session = guard.issued.session(token);
                session.map(Some).ok_or(EtcdError::InvalidAuthToken)
            }
            _ => Ok(None),
        }
    }

    /// Checks a long call by what this member has applied. One that began while auth was off is identified now.
    pub(crate) fn check_again(
        self,
        caller: &mut Caller,
        rule: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        let was_proven = caller.proven_user.is_some();
        match self.authorize_here(caller, rule)?.user {
            Some(_) if !was_proven => self.prove(caller),
            _ => Ok(()),
        }
    }

    /// Repeats `check` after each change of users, roles or sessions, and resolves with its first error.
    pub(crate) async fn until_denied(
        self,
        mut check: impl FnMut() -> Result<(), EtcdError>,
    ) -> EtcdError {
        let mut changes = self.guard().changes.subscribe();
        loop {
            if let Err(denial) = check() {
                return denial;
            }
            let _guard_has_a_sender = changes.changed().await;
        }
    }
}
