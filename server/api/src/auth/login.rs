//! The requests to the auth actor. A call with a valid token makes none.

use super::{Authorizer, Tokens};
use crate::context::{ask, query};
use crate::{Caller, ConnectionId, PeerAddress};
use rusd_messages::auth::{HashPassword, Login, Password, ReloadKeys, Source};
use rusd_proto::EtcdError;

impl Authorizer<'_> {
    /// A token for a name and its password.
    pub(super) async fn log_in(
        self,
        caller: &Caller,
        name: &str,
        password: &str,
    ) -> Result<String, EtcdError> {
        // A member that lacks files must still be saved. A signed token needs no log, and names its auth revision.
        let is_signed = matches!(self.guard().credentials.tokens, Tokens::Signed(_));
        match self.consensus().status().disk.lacks_files.get() {
            true if is_signed => {}
            true => return Err(crate::refusal()),
            false => self.consensus().linearize().await?,
        }
        // An unknown name can be as large as a request, so it is not queued. No user has the empty name.
        let is_user = self.guard().views.load().roles_of(name).is_ok();
        let timeout = self.consensus().limits().request_timeout;
        let login = |reply| Login {
            source: source(caller),
            remote: caller.peer.address.to_string(),
            user: if is_user { name } else { "" }.to_owned(),
            password: Password::new(password),
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            reply,
        };
        match ask(&self.guard().credentials.login, login).await {
            Err(EtcdError::Timeout) => Err(self.consensus().timed_out()),
            answer => answer,
        }
    }

    /// A new hash, as entries have it.
    pub(super) async fn hash_password(
        self,
        caller: &Caller,
        password: &str,
    ) -> Result<String, EtcdError> {
        let request = |reply| HashPassword {
            source: source(caller),
            password: Password::new(password),
            reply,
        };
        ask(&self.guard().credentials.hash_password, request).await
    }

    /// After a signed token was rejected, has the key files checked. True if the token is worth another try.
    pub(super) async fn reloads_keys_after(self, refusal: &EtcdError) -> bool {
        let credentials = &self.guard().credentials;
        let is_signed = matches!(credentials.tokens, Tokens::Signed(_));
        if !is_signed || *refusal != EtcdError::InvalidAuthToken {
            return false;
        }
        let reloaded = query(&credentials.reload_keys, |reply| ReloadKeys { reply });
        self.consensus().in_time(reloaded).await.is_ok()
    }
}

/// The client key of a caller who has not logged in yet.
fn source(caller: &Caller) -> Source {
    Source {
        address: match caller.peer.address {
            PeerAddress::Tcp(address) => Some(address.ip()),
            PeerAddress::Unix(_) | PeerAddress::Member => None,
        },
        connection: ConnectionId::of(caller).0,
    }
}
