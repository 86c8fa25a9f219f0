//! The members of other clusters that serve in this one's place, for `doctor` and the members actor.

use super::handshake;
use super::peers::Peers;
use http::HeaderMap;
use rusd_messages::MemberId;
use rusd_messages::judge::{Hello, Reason};
use rusd_messages::participation::Verdict;
use rusd_messages::rival::{Relation, Rival};
use rusd_settings::EtcdUrl;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tracing::warn;

/// How long a rival is reported after the last contact. Members redial at least four times a second.
const REPORTED_MS: u64 = 5_000;
const RIVALS_MAX: usize = 8;
/// The most characters of a caller's URLs that are kept.
const URLS_CHARS_MAX: usize = 512;

/// What this member's listeners prove about a caller of the peer port.
#[derive(Clone, Copy, Debug, Default)]
pub struct Callers {
    /// Whether a TLS connection needs a certificate that only members get.
    pub tls_proves_member: bool,
    /// Whether each caller can also reach a client port that asks for no certificate.
    pub reach_open_client_port: bool,
}

/// When each rival was last in contact.
#[derive(Debug, Default)]
pub(super) struct Rivals(Mutex<BTreeMap<Rival, u64>>, rusd_messages::Seldom);

impl Rivals {
    fn recent(&self, now_ms: u64) -> MutexGuard<'_, BTreeMap<Rival, u64>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, at_ms| now_ms < *at_ms + REPORTED_MS);
        all
    }

    pub(super) fn note(&self, rival: &Rival, now_ms: u64) {
        let mut all = self.recent(now_ms);
        if all.len() < RIVALS_MAX || all.contains_key(rival) {
            all.insert(rival.clone(), now_ms);
        }
        if self.1.due("rival", 1).is_some() {
            warn!(reason = %rival, remedy = rival.remedy(), "another cluster runs in the place of this one");
        }
    }

    /// Each finding with its remedy.
    pub(super) fn report(&self, now_ms: u64) -> Vec<(String, String)> {
        let finding = |it: &Rival| (it.to_string(), it.remedy().to_owned());
        self.recent(now_ms).keys().map(finding).collect()
    }
}

/// The rival that has refused this member's dial at `url` for this reason, if the reason shows one.
pub(super) fn in_response(reason: Reason, peer: &Hello, url: &EtcdUrl) -> Option<Rival> {
    let relation = match reason {
        Reason::Replaced => Relation::Successor,
        Reason::Claimed { .. } => Relation::Emptied,
        _ => return None,
    };
    Some(Rival {
        relation,
        cluster: peer.cluster?,
        urls: url.to_string(),
    })
}

impl Peers {
    /// Acts on the refusal of a caller that uses the name `from`.
    pub(super) fn refused(&self, from: MemberId, reason: Reason, headers: &HeaderMap) {
        let relation = match reason {
            // It has proved that it has forced this member out too.
            Reason::BothForced => return self.report(from, Verdict::ForcedOut),
            Reason::Replaced => Relation::Predecessor,
            Reason::Claimed { .. } => Relation::Claimant,
            _ => return,
        };
        let urls = handshake::peer_urls(headers).join(",");
        let urls = urls.chars().filter(char::is_ascii_graphic);
        let rival = Rival {
            relation,
            cluster: handshake::cluster(headers).unwrap_or_default(),
            urls: urls.take(URLS_CHARS_MAX).collect(),
        };
        let now_ms = self.shared().clock.now_ms();
        self.vetting().rivals.note(&rival, now_ms);
        if reason == (Reason::Claimed { is_believed: true }) {
            self.report(from, Verdict::Rival(rival.into()));
        }
    }
}
