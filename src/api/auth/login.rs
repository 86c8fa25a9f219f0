//! Passwords end here: what goes on into the log is a hash, or the word that one was verified.

use super::credentials::Tokens;
use crate::api::context::answered;
use crate::api::reading::reader;
use crate::api::{Caller, Context, PeerAddress};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use prometheus::IntCounter;
use rand::distr::{Alphabetic, SampleString};
use rusd_auth::Source;
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::metrics::counter;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::{ApplyReply, EtcdError, RequestKind};
use std::sync::LazyLock;

/// The random part of a simple token: 91 bits.
const SECRET_LETTERS: usize = 16;
/// How often a password is verified that is set anew each time meanwhile.
const ATTEMPTS_MAX: usize = 3;

static FAILED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_auth_failed_logins_total",
        "Logins with a wrong password or an unknown user.",
    )
});

pub(super) fn init_metrics() {
    LazyLock::force(&FAILED);
}

impl Context {
    /// A token for a name and its password.
    pub(super) async fn log_in(
        &self,
        caller: &Caller,
        name: &str,
        password: &str,
    ) -> Result<String, EtcdError> {
        self.linearize().await?;
        for _ in 0..ATTEMPTS_MAX {
            let verified = self.verify_password(caller, name, password).await?;
            let token = match &self.guard.credentials.tokens {
                Tokens::None => return Err(EtcdError::AuthFailed),
                Tokens::Simple { .. } => self.issue_simple_token(name).await?,
                Tokens::Signed(signed) => signed.sign(name, self.guard.views.load().revision())?,
            };
            // A token that is younger than a change of the password would outlive it, so nobody is told such a one.
            if self.guard.views.load().password_hash(name)? == Some(verified) {
                return Ok(token);
            }
        }
        Err(EtcdError::AuthOldRevision)
    }

    /// The hash that the password has matched.
    async fn verify_password(
        &self,
        caller: &Caller,
        name: &str,
        password: &str,
    ) -> Result<Bytes, EtcdError> {
        let hash = self.guard.views.load().password_hash(name)?;
        // A name that is nobody's may be a password in the wrong field.
        let user = hash.is_some().then_some(name);
        let passwords = &self.guard.credentials.passwords;
        let verified = answered(passwords.verify(source(caller), password, hash)).await;
        if verified == Err(EtcdError::AuthFailed) {
            FAILED.inc();
            if let Some(times) = self.guard.failed_logins.due("login", 1) {
                tracing::warn!(user, remote = %caller.peer.address, times, "a login has failed");
            }
        }
        verified
    }

    async fn issue_simple_token(&self, name: &str) -> Result<String, EtcdError> {
        let secret = Alphabetic.sample_string(&mut rand::rng(), SECRET_LETTERS);
        let login = InternalRaftRequest {
            authenticate: Some(pb::InternalAuthenticateRequest {
                name: name.to_owned(),
                password: String::new(),
                simple_token: secret.clone(),
            }),
            ..InternalRaftRequest::default()
        };
        match self.propose_entry(RequestKind::Authenticate, login).await? {
            ApplyReply::LoggedIn(index) => Ok(SimpleTokens::text(&secret, index)),
            _ => Err(EtcdError::AuthFailed),
        }
    }

    /// A new hash, as entries have it.
    pub(super) async fn hash_password(
        &self,
        caller: &Caller,
        password: &str,
    ) -> Result<String, EtcdError> {
        let hash = self
            .guard
            .credentials
            .passwords
            .hash(source(caller), password)?;
        Ok(BASE64_STANDARD.encode(answered(hash).await?))
    }
}

fn source(caller: &Caller) -> Source {
    Source {
        address: match caller.peer.address {
            PeerAddress::Tcp(address) => Some(address.ip()),
            PeerAddress::Unix(_) | PeerAddress::Member => None,
        },
        connection: reader(caller).0,
    }
}
