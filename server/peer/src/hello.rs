//! Reads the headers of a request or a response into a [`Hello`]. `x-rusd-position` and `x-rusd-claims` say where a
//! process stands in its cluster's history.

use super::handshake::{self, Identity};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message;
use rusd_messages::judge::Hello;
use rusd_messages::vetting::{Claims, LogEnd};
use rusd_messages::{Index, MemberId};
use rusd_proto::Incarnation;
use serde::{Deserialize, Serialize};

const HEADER: HeaderName = HeaderName::from_static("x-rusd-position");
/// The protobuf of [`Claims`], in base64.
const CLAIMS: HeaderName = HeaderName::from_static("x-rusd-claims");
/// The default of `--initial-cluster-token`.
const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The header's JSON. A process that sends it can be confirmed at its peer URL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    pub(super) member: u64,
    pub(super) history: Option<u64>,
    /// A digest of `--initial-cluster-token`.
    pub(super) token: u64,
    pub(super) applied: u64,
    /// An index by which the incarnation of this process was committed.
    pub(super) joined: Option<u64>,
    /// In a request: the number and the mark of the addressee's newest committed incarnation.
    pub(super) knows: Option<(u64, u64)>,
    /// The current term, and the term and the index of the last entry.
    pub(super) end: Option<(u64, (u64, u64))>,
}

impl Position {
    fn of(headers: &HeaderMap) -> Option<Self> {
        serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()
    }

    pub(super) fn write(&self, headers: &mut HeaderMap) {
        let json = serde_json::to_vec(self).ok();
        let value = json.and_then(|it| HeaderValue::try_from(it).ok());
        headers.extend(value.map(|it| (HEADER, it)));
    }
}

pub(super) fn write_claims(claims: &Claims, headers: &mut HeaderMap) {
    let value = HeaderValue::try_from(STANDARD.encode(claims.encode_to_vec()));
    headers.extend(value.ok().map(|it| (CLAIMS, it)));
}

pub(super) fn claims(headers: &HeaderMap) -> Option<Claims> {
    Claims::decode(&STANDARD.decode(headers.get(CLAIMS)?).ok()?[..]).ok()
}

pub(super) fn token_digest(token: &str) -> u64 {
    rusd_proto::derived_ids::member_id(&[""], token, None).0
}

/// What the headers say of their sender, with the member and the key that a response shows. `token` is the digest of
/// this member's token.
pub(super) fn read(own: &Identity, token: u64, headers: &HeaderMap) -> Hello {
    let shown = own.credential.shown(headers);
    let mut hello = Hello {
        program: handshake::program(headers, &handshake::version_text(headers)),
        is_incompatible: !own.is_compatible(headers),
        cluster: handshake::cluster(headers),
        member: shown.map(|it| it.0),
        key: shown.map(|it| it.1),
        addressee: handshake::addressee(headers),
        has_forced_out: handshake::has_forced_out(headers),
        ..Hello::default()
    };
    let process = &mut hello.process;
    process.incarnation = handshake::incarnation(headers);
    if let Some(position) = Position::of(headers) {
        (hello.member, hello.history) = (Some(MemberId(position.member)), position.history);
        hello.has_same_token = position.token == token;
        (process.applied, process.joined) =
            (Some(Index(position.applied)), position.joined.map(Index));
        process.knows = position
            .knows
            .map(|(number, mark)| Incarnation { number, mark });
        process.has_other_token =
            position.token != token && position.token != token_digest(DEFAULT_TOKEN);
        process.claims = claims(headers);
        process.log_end = position.end.map(|(term, last)| LogEnd { term, last });
    }
    hello
}
