//! Who calls: what the listener knew of the connection, and what the call's metadata said.

use super::auth::Proof;
use bytes::Bytes;
pub use rusd_net::{Certificate, Peer, PeerAddress};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

/// The caller of one request.
#[derive(Clone)]
pub struct Caller {
    /// The connection it came on.
    pub peer: Arc<Peer>,
    /// What says who it is: the metadata `token`, or else `authorization`.
    pub token: Option<Bytes>,
    /// The user that an earlier step of the same call has proved it to be: a wait may outlast a token.
    pub proven_user: Option<Arc<Proof>>,
    /// When it stops waiting, if it said so (G-13).
    pub deadline: Option<Instant>,
    /// Whether it wants no answer from a member that knows of no leader (G-04).
    pub requires_leader: bool,
    /// Whether it wants a snapshot of this member as it is, which may lack acknowledged writes.
    pub accepts_stale_snapshot: bool,
    /// Whether it passes the events of its watches to other users, as a proxy does.
    pub shares_events: bool,
    /// Whether it ends the watches of signed-out tokens itself, when its stream names them.
    pub takes_sign_outs: bool,
    /// The API version it says it speaks (G-05).
    pub api_version: ApiVersion,
    /// The span of the client that it belongs to, if tracing is on (O-19).
    pub trace: Option<crate::observe::traces::Parent>,
}

impl fmt::Debug for Caller {
    /// Without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

/// The token of a caller that has none, and whose certificate must not name the user. A token takes precedence over
/// the certificate, so the certificate can stay on the connection for the audit log.
pub(super) const NO_CREDENTIALS: &[u8] = b"(no credentials)";

/// With a proven user, which no client can set, this token marks a call that a peer has authorized.
const AUTHORIZED_BY_PEER: &[u8] = b"(authorized by a peer)";

impl Caller {
    /// For one local call at a relaying member, whose own users and roles may be stale.
    pub fn set_authorized_by_peer(&mut self, user: Arc<str>) {
        self.token = Some(Bytes::from_static(AUTHORIZED_BY_PEER));
        self.proven_user = Some(Proof::of_name(user));
    }

    /// Whether a healthy peer has already checked this caller's credentials.
    pub fn is_authorized_by_peer(&self) -> bool {
        self.proven_user.is_some() && self.token.as_deref() == Some(AUTHORIZED_BY_PEER)
    }

    /// Whether it has anything that could name a user.
    pub(super) fn has_credentials(&self) -> bool {
        self.token.is_some() || self.proven_user.is_some() || self.peer.certificate.is_some()
    }

    /// The token without its scheme.
    pub(super) fn bare_token(&self) -> Option<&[u8]> {
        let token = self.token.as_deref()?;
        Some(token.strip_prefix(b"Bearer ").unwrap_or(token))
    }

    /// For a forwarded call: the certificate is that of a proxy or a browser, and does not authenticate.
    pub fn ignore_certificate(&mut self) {
        if self.token.is_none() && self.peer.certificate.is_some() {
            self.token = Some(Bytes::from_static(NO_CREDENTIALS));
        }
    }

    /// A member that asks another one.
    pub fn member() -> Self {
        Self::new(Arc::new(Peer {
            address: PeerAddress::Member,
            is_secure: false,
            certificate: None,
            issuance: None,
        }))
    }

    /// A caller whose metadata said nothing.
    pub fn new(peer: Arc<Peer>) -> Self {
        Self {
            peer,
            token: None,
            proven_user: None,
            deadline: None,
            requires_leader: false,
            accepts_stale_snapshot: false,
            shares_events: false,
            takes_sign_outs: false,
            api_version: ApiVersion::Unknown,
            trace: None,
        }
    }
}

/// The longest text that is taken for a version: `3.99`.
const VERSION_BYTES_MAX: usize = 4;

/// The metadata `client-api-version`. Kept in place, because most clients send it with every call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiVersion {
    /// There is none, or not what clients of etcd say.
    Unknown,
    /// A version of etcd's API, such as `3.6`. There are no more than a hundred, and so no more than that become series
    /// of a metric.
    Known {
        /// Its text, up to `len`.
        text: [u8; VERSION_BYTES_MAX],
        /// Bytes of the text.
        len: u8,
    },
    /// It is not UTF-8, for which the call is refused.
    NotText,
}

impl ApiVersion {
    /// What the metadata says.
    pub fn of(value: &[u8]) -> Self {
        let Ok(version) = std::str::from_utf8(value) else {
            return Self::NotText;
        };
        let mut text = [0; VERSION_BYTES_MAX];
        match (text.get_mut(..value.len()), u8::try_from(value.len())) {
            (Some(start), Ok(len)) if is_api_version(version) => {
                start.copy_from_slice(value);
                Self::Known { text, len }
            }
            _ => Self::Unknown,
        }
    }

    /// The version, if it is known.
    pub fn known(&self) -> Option<&str> {
        match self {
            Self::Known { text, len } => std::str::from_utf8(text.get(..usize::from(*len))?).ok(),
            Self::Unknown | Self::NotText => None,
        }
    }
}

/// Whether a text is `3.` and a number as numbers are written.
fn is_api_version(text: &str) -> bool {
    text.strip_prefix("3.").is_some_and(|minor| {
        let is_number = !minor.is_empty() && minor.bytes().all(|byte| byte.is_ascii_digit());
        is_number && (minor == "0" || !minor.starts_with('0'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn g_05_only_what_looks_like_a_version_is_one() {
        assert_eq!(ApiVersion::of(b"3.6").known(), Some("3.6"));
        assert_eq!(ApiVersion::of(b"3.10").known(), Some("3.10"));
        for unknown in [
            &b""[..],
            b"4.0",
            b"3",
            b"3.",
            b"3.6.1",
            b"3.+1",
            b"3.06",
            b"3.100",
        ] {
            assert_eq!(ApiVersion::of(unknown), ApiVersion::Unknown);
        }
        assert_eq!(ApiVersion::of(b"3.\xff"), ApiVersion::NotText);
    }

    #[test]
    fn g_05_invented_versions_make_a_hundred_series_at_most() {
        let invented =
            (0..20_000).flat_map(|n| [format!("3.{n}"), format!("3.{n:02}"), format!("3.x{n}")]);
        let known: BTreeSet<String> = invented
            .filter_map(|text| ApiVersion::of(text.as_bytes()).known().map(str::to_owned))
            .collect();
        assert_eq!(known.len(), 100);
    }
}
