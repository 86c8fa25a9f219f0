//! A member's signing key, and the headers that carry keys and signatures. `docs/dev/peers.md` has the formats.

use super::handshake;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use http::{HeaderMap, HeaderName, HeaderValue};
use rusd_messages::peer_keys::{Pinner, PublicKey};
use rusd_messages::{ClusterId, MemberId, Published};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::membershippb::{Introduction, Pin};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const KEY: HeaderName = HeaderName::from_static("x-rusd-key");
pub(super) const PROOF: HeaderName = HeaderName::from_static("x-rusd-proof");
const INTRODUCTION: HeaderName = HeaderName::from_static("x-rusd-introduction");
const PINS: HeaderName = HeaderName::from_static("x-rusd-pins");
/// The most proofs that are cached, and the most pins that are read from one response.
const MEMBERS_MAX: usize = 256;

/// The key pair of one member.
#[derive(Debug)]
pub struct Credential {
    cluster: ClusterId,
    member: MemberId,
    pair: Ed25519KeyPair,
    public: PublicKey,
    proofs: Mutex<BTreeMap<MemberId, (Incarnation, HeaderValue)>>,
}

fn decode<const N: usize>(text: impl AsRef<[u8]>) -> Option<[u8; N]> {
    BASE64.decode(text).ok()?.try_into().ok()
}

fn is_signed(key: &PublicKey, text: &str, signature: &[u8]) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, key);
    key.verify(text.as_bytes(), signature).is_ok()
}

fn request_text(cluster: ClusterId, from: MemberId, start: Incarnation, to: MemberId) -> String {
    format!("rusd request {cluster} {from} {start} {to}")
}

impl Credential {
    /// Fails only if the library cannot allocate, because any 32 bytes are a private key.
    pub fn new(cluster: ClusterId, member: MemberId, private: &[u8; 32]) -> Result<Self, String> {
        let failed = |error: &dyn std::error::Error| format!("cannot load the peer key: {error}");
        let pair = Ed25519KeyPair::from_seed_unchecked(private).map_err(|it| failed(&it))?;
        let public = PublicKey::try_from(pair.public_key().as_ref()).map_err(|it| failed(&it))?;
        Ok(Self {
            cluster,
            member,
            pair,
            public,
            proofs: Mutex::default(),
        })
    }

    /// Adds the public key to a response.
    pub fn show(&self, headers: &mut HeaderMap) {
        let key = BASE64.encode(self.public);
        let value = HeaderValue::try_from(format!("{} {} {key}", self.cluster, self.member));
        headers.extend(value.ok().map(|it| (KEY, it)));
    }

    /// Signs a request. The proof is valid for as long as the key, so send it only to a recorded URL of `to`.
    pub fn prove(&self, start: Incarnation, to: MemberId, headers: &mut HeaderMap) {
        let mut proofs = self.proofs.lock().unwrap_or_else(PoisonError::into_inner);
        if proofs.get(&to).is_none_or(|it| it.0 != start) {
            let text = request_text(self.cluster, self.member, start, to);
            let proof = [&self.public, self.pair.sign(text.as_bytes()).as_ref()].concat();
            if proofs.len() >= MEMBERS_MAX {
                proofs.clear();
            }
            let value = HeaderValue::try_from(BASE64.encode(proof));
            proofs.extend(value.ok().map(|it| (to, (start, it))));
        }
        headers.extend(proofs.get(&to).map(|it| (PROOF, it.1.clone())));
    }

    /// The key that has signed a request from `from` to this member.
    pub fn signer(&self, from: MemberId, headers: &HeaderMap) -> Option<PublicKey> {
        let proof = decode::<96>(headers.get(PROOF)?)?;
        let (key, signature) = proof.split_first_chunk()?;
        let start = handshake::incarnation(headers)?;
        let text = request_text(self.cluster, from, start, self.member);
        is_signed(key, &text, signature).then_some(*key)
    }

    fn introduction_text(&self, peer: MemberId, urls: &[String]) -> String {
        let (cluster, own, urls) = (self.cluster, self.member, urls.join(","));
        format!("rusd introduction {cluster} {own} {peer} {urls}")
    }

    /// The URLs that a caller names, if this member's key has signed them as those of `from`.
    pub fn introduced(&self, from: MemberId, headers: &HeaderMap) -> Option<Vec<String>> {
        let signature = decode::<64>(headers.get(INTRODUCTION)?)?;
        let urls = handshake::peer_urls(headers);
        is_signed(
            &self.public,
            &self.introduction_text(from, &urls),
            &signature,
        )
        .then_some(urls)
    }

    /// Adds to a request the introduction that `to` has published for this member.
    pub fn introduce(&self, to: MemberId, state: &Published, headers: &mut HeaderMap) {
        let signature = state
            .pins
            .get(&to)
            .and_then(|it| it.introduction_of(self.member));
        let value = signature.and_then(|it| HeaderValue::try_from(BASE64.encode(it)).ok());
        headers.extend(value.map(|it| (INTRODUCTION, it)));
    }

    /// The member and the key that a response from this cluster shows.
    pub fn shown(&self, headers: &HeaderMap) -> Option<(MemberId, PublicKey)> {
        let value = headers.get(KEY)?.to_str().ok()?;
        let value = value.strip_prefix(&format!("{} ", self.cluster))?;
        let (member, key) = value.split_once(' ')?;
        Some((handshake::parse_id(member)?, decode(key)?))
    }
}

impl Pinner for Credential {
    fn pin(&self, members: &[Member]) -> Pin {
        let introduction = |peer: &Member| {
            let text = self.introduction_text(MemberId(peer.id), &peer.peer_ur_ls);
            Introduction {
                member: peer.id,
                signature: self.pair.sign(text.as_bytes()).as_ref().to_vec().into(),
            }
        };
        let peers = members.iter().filter(|it| it.id != self.member.0);
        Pin {
            key: self.public.to_vec().into(),
            introductions: peers.map(introduction).collect(),
        }
    }
}

/// Adds the pinned keys of a state to the response for `/members`.
pub fn write_pins(state: &Published, headers: &mut HeaderMap) {
    let item = |(id, pin): (_, &Pin)| format!("{id}:{}", BASE64.encode(&pin.key));
    let items: Vec<String> = state.pins.iter().map(item).collect();
    headers.extend(
        HeaderValue::try_from(items.join(","))
            .ok()
            .map(|it| (PINS, it)),
    );
}

/// Reads them. It skips an invalid item.
pub fn read_pins(headers: &HeaderMap) -> BTreeMap<MemberId, PublicKey> {
    let list = headers.get(PINS).and_then(|it| it.to_str().ok());
    let item = |text: &str| {
        let (id, key) = text.split_once(':')?;
        Some((handshake::parse_id(id)?, decode(key)?))
    };
    let items = list.unwrap_or_default().split(',').take(MEMBERS_MAX);
    items.filter_map(item).collect()
}
