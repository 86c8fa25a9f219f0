//! The headers with which members describe themselves (PP-03 to PP-08). `hello` reads them for the judge.
//!
//! A header that etcd does not know says that more than etcd's protocol is understood, and by which rules the member
//! goes (PP-83): `x-rusd-peer: 1; max-learners=1; capabilities=read-lease`. Unknown parts are ignored.

use super::credential::Credential;
use super::visit::Visitor;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use rusd_messages::judge::Program;
use rusd_messages::participation::Verdict;
use rusd_messages::{ClusterId, MemberId};
use rusd_net::tls::Connector;
use rusd_proto::Incarnation;
use rusd_proto::apply_mode::ApplyMode;
use rusd_proto::release::Release;
use std::sync::Arc;

const FROM: HeaderName = HeaderName::from_static("x-server-from");
const TO: HeaderName = HeaderName::from_static("x-raft-to");
const VERSION: HeaderName = HeaderName::from_static("x-server-version");
const VERSION_MIN: HeaderName = HeaderName::from_static("x-min-cluster-version");
const CLUSTER: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(super) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
const RUSD: HeaderName = HeaderName::from_static("x-rusd-peer");
const INCARNATION: HeaderName = HeaderName::from_static("x-rusd-incarnation");
/// In the response to `/version`: the modes of the sender's log.
pub(super) const MODES: HeaderName = HeaderName::from_static("x-rusd-apply-modes");
/// In the response to `/version`, if the member compresses its log.
pub(super) const LOG_COMPRESSION: HeaderName = HeaderName::from_static("x-rusd-log-compression");
/// The history ID of the sender's data, in decimal. 2.0.0 reads it here, and later releases in the position.
pub(super) const HISTORY: HeaderName = HeaderName::from_static("x-rusd-history");
/// On a poll of a former peer: the sender has removed the addressee by `--force-new-cluster`.
const FORCED_OUT: HeaderName = HeaderName::from_static("x-rusd-forced-out");

/// The oldest version that members of one cluster may have, as etcd 3.6 and 3.7 say it.
const VERSION_MIN_TEXT: &str = "3.0.0";
/// The version of what only members of rusd understand.
const RUSD_PROTOCOL: &str = "1";
const LEARNERS_MAX: &str = "max-learners=";
const CAPABILITIES: &str = "capabilities=";
/// 2.0.0 reads both names. A name never changes its meaning.
const OWN_CAPABILITIES: &str = "lease-batches,lease-terms";
/// No header names the release, but this capability is new in 2.0.0.
const NEW_IN_2_0: &str = "lease-terms";

/// What this member says of itself.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its id.
    pub member: MemberId,
    /// This start of it.
    pub incarnation: Incarnation,
    /// Signs its requests.
    pub credential: Arc<Credential>,
    /// `major.minor.patch`, exactly as `/version` reports it: anything else there ends an etcd process (PP-07).
    pub version: String,
    /// Where others reach it, for those that do not know it yet.
    pub peer_urls: String,
    /// Whether members of etcd are taken for members (the gate `MixedCluster`).
    pub takes_etcd: bool,
    /// `--max-learners`.
    pub learners_max: u32,
    /// Dials others, and shows them its certificate.
    pub connector: Connector,
    /// Goes to the client ports of members of etcd.
    pub visitor: Visitor,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The status.
    pub status: StatusCode,
    /// The body, without its line feed.
    pub body: &'static str,
    /// Whether the response says that this member has forced the caller out.
    pub has_forced_out: bool,
}

/// Why a request is refused, in words of its own.
pub(super) const fn refusal(status: StatusCode, body: &'static str) -> Refusal {
    Refusal {
        status,
        body,
        has_forced_out: false,
    }
}

/// It asks for a stream that there is not.
pub(crate) const BAD_PATH: Refusal = refusal(StatusCode::NOT_FOUND, "invalid path");

impl Identity {
    /// The headers of a request to a recorded URL of another member.
    pub(crate) fn of_request(&self, to: MemberId) -> HeaderMap {
        let mut headers = self.of_unsigned_request();
        headers.extend(
            HeaderValue::try_from(to.to_string())
                .ok()
                .map(|it| (TO, it)),
        );
        self.credential.prove(self.incarnation, to, &mut headers);
        headers
    }

    /// The headers of a request to a public route, at any URL.
    pub(super) fn of_unsigned_request(&self) -> HeaderMap {
        let mut headers = self.describe();
        let mut put = |name, text: String| {
            // Ids, versions and URLs have no character that a header may not have.
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        };
        put(FROM, self.member.to_string());
        put(VERSION_MIN, VERSION_MIN_TEXT.to_owned());
        put(PEER_URLS, self.peer_urls.clone());
        headers
    }

    /// The headers of a request to a member that this one has forced out.
    pub(super) fn of_request_to_former(&self, to: MemberId) -> HeaderMap {
        let mut headers = self.of_request(to);
        mark_forced_out(&mut headers);
        headers
    }

    /// The verdict, if the response to a request for a stream says that this member was removed from this cluster.
    pub(super) fn removal_in(&self, status: StatusCode, headers: &HeaderMap) -> Option<Verdict> {
        let is_removed = status == StatusCode::GONE && cluster(headers) == Some(self.cluster);
        is_removed.then(|| match has_forced_out(headers) {
            true => Verdict::ForcedOut,
            false => Verdict::Removed,
        })
    }

    /// The headers of an answer.
    pub(crate) fn of_response(&self) -> HeaderMap {
        let mut headers = self.describe();
        self.credential.show(&mut headers);
        headers
    }

    fn describe(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if let Ok(version) = HeaderValue::try_from(&self.version) {
            headers.insert(VERSION, version);
        }
        if let Ok(cluster) = HeaderValue::try_from(self.cluster.to_string()) {
            headers.insert(CLUSTER, cluster);
        }
        if let Ok(incarnation) = HeaderValue::try_from(self.incarnation.to_string()) {
            headers.insert(INCARNATION, incarnation);
        }
        let learners = self.learners_max;
        let rusd =
            format!("{RUSD_PROTOCOL}; {LEARNERS_MAX}{learners}; {CAPABILITIES}{OWN_CAPABILITIES}");
        if let Ok(rusd) = HeaderValue::try_from(rusd) {
            headers.insert(RUSD, rusd);
        }
        headers
    }

    /// Whether each side's version is at least the other's minimum. A missing version is etcd 2.0 (PP-06).
    pub(super) fn is_compatible(&self, headers: &HeaderMap) -> bool {
        let theirs = version(headers, &VERSION).unwrap_or((2, 0));
        let their_min = version(headers, &VERSION_MIN).unwrap_or((2, 0));
        let own = parse_version(&self.version).unwrap_or_default();
        let own_min = parse_version(VERSION_MIN_TEXT).unwrap_or_default();
        theirs >= own_min && their_min <= own
    }
}

/// Whether the other side is a member of rusd.
pub fn is_rusd(headers: &HeaderMap) -> bool {
    headers.contains_key(RUSD)
}

/// The other side's program. `version` is the version of etcd that it reports (PP-59, PP-93).
pub(super) fn program(headers: &HeaderMap, version: &str) -> Program {
    let names = rusd_parameter(headers, CAPABILITIES).unwrap_or_default();
    match is_rusd(headers) {
        true if names.split(',').any(|it| it.trim() == NEW_IN_2_0) => Program::Rusd,
        true => Program::OldRusd,
        false if version.parse().ok().and_then(ApplyMode::of).is_some() => Program::Etcd,
        false => Program::UnknownEtcd,
    }
}

/// Says that the sender has forced the addressee out.
pub(super) fn mark_forced_out(headers: &mut HeaderMap) {
    headers.insert(FORCED_OUT, HeaderValue::from_static("1"));
}

/// Whether the sender says that it has forced the addressee out.
pub(crate) fn has_forced_out(headers: &HeaderMap) -> bool {
    headers.contains_key(FORCED_OUT)
}

/// Which start of it the other side is; etcd does not say.
pub fn incarnation(headers: &HeaderMap) -> Option<Incarnation> {
    text(headers, &INCARNATION)?.parse().ok()
}

/// How many learners the other side allows, if it says so.
pub fn learners_max(headers: &HeaderMap) -> Option<u32> {
    rusd_parameter(headers, LEARNERS_MAX)?.parse().ok()
}

fn rusd_parameter<'a>(headers: &'a HeaderMap, prefix: &str) -> Option<&'a str> {
    let mut parts = text(headers, &RUSD)?.split(';');
    parts.find_map(|part| part.trim().strip_prefix(prefix))
}

/// The version that the other side says it has.
pub fn version_text(headers: &HeaderMap) -> String {
    text(headers, &VERSION).unwrap_or_default().to_owned()
}

/// Who sends a request, by its own word.
pub fn sender(headers: &HeaderMap) -> Option<MemberId> {
    parse_id(text(headers, &FROM)?)
}

/// Whom a request is meant for. An unreadable ID is 0, which no member has.
pub(super) fn addressee(headers: &HeaderMap) -> Option<MemberId> {
    let id = exact_id(headers, &TO).unwrap_or_default();
    headers.contains_key(TO).then_some(MemberId(id))
}

/// etcd compares these IDs as text, so another way to write the same number is another ID (PP-04).
fn exact_id(headers: &HeaderMap, name: &HeaderName) -> Option<u64> {
    let text = text(headers, name)?;
    parse_id(text)
        .filter(|it| it.to_string() == text)
        .map(|it| it.0)
}

/// The sender's own addresses.
pub fn peer_urls(headers: &HeaderMap) -> Vec<String> {
    let urls = text(headers, &PEER_URLS).unwrap_or_default();
    urls.split(',')
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The cluster that an answer comes from.
pub fn cluster(headers: &HeaderMap) -> Option<ClusterId> {
    exact_id(headers, &CLUSTER).map(ClusterId)
}

/// An id as it is written in paths and headers.
pub fn parse_id(text: &str) -> Option<MemberId> {
    u64::from_str_radix(text, 16).ok().map(MemberId)
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn version(headers: &HeaderMap, name: &HeaderName) -> Option<(u32, u32)> {
    parse_version(text(headers, name)?)
}

/// Major and minor.
pub(crate) fn parse_version(text: &str) -> Option<(u32, u32)> {
    let Release { major, minor, .. } = text.parse().ok()?;
    Some((major, minor))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn pp_59_only_releases_with_a_known_apply_mode_are_taken() {
        let program = |version| program(&HeaderMap::new(), version);
        for version in ["3.5.21", "3.6.0", "3.6.100", "3.7.0", "3.7.3-k3s1"] {
            assert_eq!(program(version), Program::Etcd, "{version}");
        }
        for version in ["", "3.4.37", "3.5.20", "3.7.x", "3.8.1", "3.70.1"] {
            assert_eq!(program(version), Program::UnknownEtcd, "{version}");
        }
    }

    #[test]
    fn v_14_members_tell_each_other_how_many_learners_they_allow() {
        let identity = Identity {
            cluster: ClusterId(1),
            member: MemberId(2),
            incarnation: Incarnation::default(),
            credential: Credential::new(ClusterId(1), MemberId(2), &[1; 32])
                .unwrap()
                .into(),
            version: "3.7.0".to_owned(),
            peer_urls: String::new(),
            takes_etcd: false,
            connector: Connector::default(),
            visitor: Visitor::default(),
            learners_max: 3,
        };
        let headers = identity.of_response();
        assert!(is_rusd(&headers));
        assert_eq!(learners_max(&headers), Some(3));
        assert_eq!(program(&headers, ""), Program::Rusd);
        let earlier = HeaderMap::from_iter([(RUSD, HeaderValue::from_static(RUSD_PROTOCOL))]);
        assert_eq!((is_rusd(&earlier), learners_max(&earlier)), (true, None));
    }

    #[test]
    fn a_release_before_2_0_0_is_known_by_its_capabilities() {
        use Program::{OldRusd, Rusd};
        for (value, expected) in [
            ("1; max-learners=1", OldRusd),
            ("1; capabilities=relay,lease-batches", OldRusd),
            ("1; capabilities=lease-terms-2; other=lease-terms", OldRusd),
            ("2; other; capabilities=later, lease-terms; x=1", Rusd),
        ] {
            let headers = HeaderMap::from_iter([(RUSD, HeaderValue::from_static(value))]);
            assert_eq!(program(&headers, ""), expected, "{value}");
        }
    }
}
