//! Who members say they are: the headers of their requests, and what is refused because of them (PP-03 to PP-08).
//!
//! A header that etcd does not know says that more than etcd's protocol is understood, and by which rules the member
//! goes (PP-83): `x-rusd-peer: 1; max-learners=1; capabilities=read-lease`. Unknown parts are ignored.

use super::credential::Credential;
use super::visit::Visitor;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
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
/// Release 1.3.0 needs it from every member of rusd.
const HAS_MODES: HeaderName = HeaderName::from_static("x-rusd-has-apply-modes");
/// In the response to `/version`: the modes of the sender's log.
pub(super) const MODES: HeaderName = HeaderName::from_static("x-rusd-apply-modes");
/// In the response to `/version`, if the member compresses its log.
pub(super) const LOG_COMPRESSION: HeaderName = HeaderName::from_static("x-rusd-log-compression");
/// The history ID of the sender's data, in decimal.
pub(super) const HISTORY: HeaderName = HeaderName::from_static("x-rusd-history");
/// On a poll of a former peer: the sender has removed the addressee by `--force-new-cluster`.
const FORCED_OUT: HeaderName = HeaderName::from_static("x-rusd-forced-out");

/// The oldest version that members of one cluster may have, as etcd 3.6 and 3.7 say it.
const VERSION_MIN_TEXT: &str = "3.0.0";
/// The version of what only members of rusd understand.
const RUSD_PROTOCOL: &str = "1";
const LEARNERS_MAX: &str = "max-learners=";
const CAPABILITIES: &str = "capabilities=";
/// Release 1.3.0 uses only the extensions that are named here. A name never changes its meaning.
const OWN_CAPABILITIES: &str = "read-lease,facts,policies,leader-priority,history-bounds,membership,lease-times,\
                                health,receipts,bound-proposals,relay,lease-batches,lease-terms";
/// No header names the release, but this capability is new in 1.3.0.
const NEW_IN_1_3: &str = "lease-batches";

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
}

/// Why a request is refused, in words of its own.
pub(super) const fn refusal(status: StatusCode, body: &'static str) -> Refusal {
    Refusal { status, body }
}

/// The other side's version does not go with this one's.
pub(crate) const INCOMPATIBLE: Refusal =
    refusal(StatusCode::PRECONDITION_FAILED, "incompatible version");
/// The other side is of another cluster.
pub(crate) const OTHER_CLUSTER: Refusal =
    refusal(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
/// It has the same cluster ID, but from another bootstrap, restore or forced recovery.
pub(crate) const OTHER_HISTORY: Refusal =
    refusal(StatusCode::PRECONDITION_FAILED, "history ID mismatch");
/// It asks for a stream that there is not.
pub(crate) const BAD_PATH: Refusal = refusal(StatusCode::NOT_FOUND, "invalid path");
/// It says no id of its own.
pub(crate) const BAD_FROM: Refusal = refusal(StatusCode::NOT_FOUND, "invalid from");
/// It was removed from the cluster. Whoever hears this stops for good (PP-08).
pub const REMOVED: Refusal = refusal(StatusCode::GONE, "removed member");
/// It is not a member that this one knows.
pub(crate) const STRANGER: Refusal = refusal(StatusCode::NOT_FOUND, "error sender not found");
/// It takes this member for another one.
pub(crate) const NOT_ME: Refusal = refusal(StatusCode::PRECONDITION_FAILED, "to field mismatch");
/// It has started with less data than it has had.
pub(crate) const LOST_DATA: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the member has lost its data: remove it from the cluster, delete its data directory, and add it again",
);
/// It says that it has forced this member out. It may be a copy of a member, so only a dial of this member counts.
pub const FORCED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the sender has forced a new cluster",
);
/// It asks for what is only for members of rusd.
pub(crate) const NOT_RUSD: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this is only for members of rusd",
);
/// Also for a sender that was removed: 403 and 410 would end a member of etcd for good (PP-08).
pub(super) const UNPROCESSED: Refusal = refusal(
    StatusCode::INTERNAL_SERVER_ERROR,
    "error processing raft message",
);
const NO_MIXING: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "members of etcd are refused, as the feature gate MixedCluster is off",
);
/// It is a member of rusd from before 1.3.0.
pub(super) const OLD_RUSD: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "a member runs a release of rusd before 1.3.0: upgrade every member to 1.3.0 first",
);
const UNFIT_RELEASE: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "rusd mixes only with etcd 3.5.21 or a later 3.5, 3.6 and 3.7: upgrade etcd to one of those first",
);

/// Whether a member of etcd of this version may be in one cluster with this one: rusd knows how it applies the log
/// (PP-59, PP-93).
pub(crate) fn check_release(takes_etcd: bool, version: &str) -> Result<(), Refusal> {
    match version.parse().ok().and_then(ApplyMode::of).is_some() {
        _ if !takes_etcd => Err(NO_MIXING),
        true => Ok(()),
        false => Err(UNFIT_RELEASE),
    }
}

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
        let is_removed = status == REMOVED.status && cluster(headers) == Some(self.cluster);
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
        let mut headers = HeaderMap::from_iter([(HAS_MODES, HeaderValue::from_static("1"))]);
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

    /// Whether the sender's version and cluster go with this member's; etcd looks at them in this order.
    pub fn accepts(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        // A sender that says no version is one of etcd 2.0 (PP-06).
        let theirs = version(headers, &VERSION).unwrap_or((2, 0));
        let their_min = version(headers, &VERSION_MIN).unwrap_or((2, 0));
        let own = parse_version(&self.version).unwrap_or_default();
        let own_min = parse_version(VERSION_MIN_TEXT).unwrap_or_default();
        if theirs < own_min || their_min > own {
            return Err(INCOMPATIBLE);
        }
        // As text: another way to write the same number is another cluster (PP-04).
        if text(headers, &CLUSTER) != Some(self.cluster.to_string().as_str()) {
            return Err(OTHER_CLUSTER);
        }
        Ok(())
    }

    /// Whether the other side is of a kind that belongs to the cluster.
    pub fn takes(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        match is_rusd(headers) {
            true if is_old_rusd(headers) => Err(OLD_RUSD),
            true => Ok(()),
            false => check_release(self.takes_etcd, text(headers, &VERSION).unwrap_or_default()),
        }
    }

    /// Whether the sender means this member.
    pub(crate) fn is_addressee(&self, headers: &HeaderMap) -> bool {
        text(headers, &TO) == Some(self.member.to_string().as_str())
    }
}

/// Whether the other side is a member of rusd.
pub fn is_rusd(headers: &HeaderMap) -> bool {
    headers.contains_key(RUSD)
}

/// Whether the other side is a member of rusd from before 1.3.0.
pub(super) fn is_old_rusd(headers: &HeaderMap) -> bool {
    is_rusd(headers) && !has_capability(headers, NEW_IN_1_3)
}

pub(super) fn has_capability(headers: &HeaderMap, name: &str) -> bool {
    let names = rusd_parameter(headers, CAPABILITIES).unwrap_or_default();
    names.split(',').any(|it| it.trim() == name)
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

/// Whom a request is meant for.
pub(super) fn addressee(headers: &HeaderMap) -> Option<MemberId> {
    parse_id(text(headers, &TO)?)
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
    let id = text(headers, &CLUSTER)?;
    u64::from_str_radix(id, 16).ok().map(ClusterId)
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
        for version in ["3.5.21", "3.6.0", "3.6.100", "3.7.0", "3.7.3-k3s1"] {
            assert_eq!(check_release(true, version), Ok(()), "{version}");
            assert_eq!(check_release(false, version), Err(NO_MIXING));
        }
        for version in ["", "3.4.37", "3.5.20", "3.7.x", "3.8.1", "3.70.1"] {
            assert_eq!(
                check_release(true, version),
                Err(UNFIT_RELEASE),
                "{version}"
            );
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
        assert_eq!(identity.takes(&headers), Ok(()));
        let names = rusd_parameter(&headers, CAPABILITIES).unwrap();
        assert!(
            names.split(',').count() == 13 && !names.contains(' '),
            "{names}"
        );
        let earlier = HeaderMap::from_iter([(RUSD, HeaderValue::from_static(RUSD_PROTOCOL))]);
        assert_eq!((is_rusd(&earlier), learners_max(&earlier)), (true, None));
        assert_eq!(identity.takes(&earlier), Err(OLD_RUSD));
    }

    #[test]
    fn a_release_before_1_3_0_is_known_by_its_capabilities() {
        for (value, is_old) in [
            ("1; max-learners=1", true),
            ("1; capabilities=read-lease,relay", true),
            ("1; capabilities=lease-batches-2; other=lease-batches", true),
            (
                "2; other; capabilities=later, lease-batches; max-learners=1",
                false,
            ),
        ] {
            let headers = HeaderMap::from_iter([(RUSD, HeaderValue::from_static(value))]);
            assert_eq!(is_old_rusd(&headers), is_old, "{value}");
        }
        assert!(!is_old_rusd(&HeaderMap::new()));
    }
}
