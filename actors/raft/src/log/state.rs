//! What the log keeps besides its entries, to the byte.
//!
//! | key | value (integers big endian) |
//! |---|---|
//! | `identity` | format version u32, cluster id u64, member id u64 |
//! | `vote` | vote u64, then as varints: term, commit, index of the newest membership change in the log |
//! | `conf` | index u64 the configuration belongs to, then `eraftpb.ConfState` |
//! | `truncated` | index u64, term u64 of the last entry that is gone |
//! | `incarnation` | number u64, mark u64 of the newest start |
//! | `lost` | why the member may not start, as text: `removed by ID`, `forcing`, or the proof of a loss or a fork |
//! | `former` | optional text, a line `ID URL` for each peer URL of a member that was forced out |
//! | `former-keys` | optional: id u64 and public key of 32 bytes, for each of those members that had a pin |
//! | `replaced` | optional: id u64 of each member of the cluster that a restore has replaced |
//! | `bootstrapped` | optional: Unix seconds u64 at which the member bootstrapped alone; empty after an overruled stop |
//! | `key` | optional: the 32 bytes of the member's private Ed25519 key |
//! | `inherited` | optional text: the apply mode at the start of the log, then the etcd version to report, if any |
//! | `lineage` | optional protobuf: the last terms and admissions, a restore's fingerprint and a copy's mark, as `lineage::Lineage` |
//! | `prewritten` | optional: number u64 and synced length u64 of a segment; a record with `incarnation` withdraws it |
//! | `#` | secret of the log u64, serial number of the record u64 |
//!
//! All are written in the same record as the entries they belong with; every record has `vote` and `#`.
//!
//! # Serial numbers
//!
//! Each record says which one it is, so what is missing in between shows. The number stands beside a secret that the
//! log was founded with and that no client ever sees. So whoever looks through damaged bytes for what was written later
//! finds it by the secret, and is not misled by what clients have stored there: not by images of records that they made
//! up, and not by copies of this very log, since those have numbers of the past.
//!
//! Version 1 of the format had no serial numbers, and a vote of four u64. Such a log is taken over when it is opened.

use super::wire::{read_u64, read_varint, write_varint};
use protobuf::Message;
use raft::eraftpb::{ConfState, HardState};
use rusd_messages::participation::FormerPeer;
use rusd_messages::{ClusterId, MemberId};
use rusd_proto::Incarnation;
use std::hash::{BuildHasher, RandomState};

/// Version of this layout and of the log around it, without compression.
pub const FORMAT_VERSION: u32 = 2;
/// The same layout, in a log that may have compressed records.
pub(crate) const FORMAT_VERSION_COMPRESSED: u32 = 3;
/// The version before, which is read too.
pub(crate) const FORMAT_VERSION_BEFORE: u32 = 1;

pub(crate) const SERIAL_KEY: &[u8] = b"#";
pub(crate) const IDENTITY_KEY: &[u8] = b"identity";
pub(crate) const VOTE_KEY: &[u8] = b"vote";
pub(crate) const CONF_KEY: &[u8] = b"conf";
pub(crate) const TRUNCATED_KEY: &[u8] = b"truncated";
pub(crate) const INCARNATION_KEY: &[u8] = b"incarnation";
pub(crate) const LOST_KEY: &[u8] = b"lost";
pub(crate) const INHERITED_KEY: &[u8] = b"inherited";
pub(crate) const LINEAGE_KEY: &[u8] = b"lineage";
pub(crate) const FORMER_PEERS_KEY: &[u8] = b"former";
pub(crate) const FORMER_KEYS_KEY: &[u8] = b"former-keys";
pub(crate) const REPLACED_KEY: &[u8] = b"replaced";
pub(crate) const BOOTSTRAPPED_KEY: &[u8] = b"bootstrapped";
pub(crate) const PRIVATE_KEY_KEY: &[u8] = b"key";
pub(crate) const PREWRITTEN_KEY: &[u8] = b"prewritten";

/// Under `lost` while `--force-new-cluster` is at work.
pub(crate) const FORCING_NOTE: &str = "forcing";
/// Under `lost`, before the evidence of a fork.
pub(crate) const FORK_NOTE: &str = "the history has forked: ";
const REMOVAL_NOTE: &str = "removed by ";

/// Whose log this is. Set once, at bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that the log belongs to; derived from its founders ([`derived_ids`](rusd_proto::derived_ids)).
    pub cluster: ClusterId,
    /// The member that votes by this log.
    pub member: MemberId,
}

impl Identity {
    pub(crate) fn encode(self, version: u32) -> Vec<u8> {
        let mut out = version.to_be_bytes().to_vec();
        out.extend(self.cluster.0.to_be_bytes());
        out.extend(self.member.0.to_be_bytes());
        out
    }

    /// The version it was written with, and the identity if that version can be read.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(u32, Option<Self>)> {
        let (version, rest) = bytes.split_first_chunk()?;
        let version = u32::from_be_bytes(*version);
        if !(FORMAT_VERSION_BEFORE..=FORMAT_VERSION_COMPRESSED).contains(&version) {
            return Some((version, None));
        }
        let [cluster, member] = decode_u64s(rest)?;
        let identity = Self {
            cluster: ClusterId(cluster),
            member: MemberId(member),
        };
        Some((version, Some(identity)))
    }
}

/// A segment whose zeros were synced before its first record. No crash shortens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Prewritten {
    pub(super) segment: u64,
    pub(super) bytes: u64,
}

impl Prewritten {
    pub(super) fn encode(self) -> Vec<u8> {
        [self.segment, self.bytes].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        decode_u64s(bytes).map(|[segment, bytes]| Self { segment, bytes })
    }
}

/// Raft's own promise to its peers, and what helps at the next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// The newest term seen.
    pub term: u64,
    /// Who got this member's vote in it; 0 if nobody.
    pub vote: u64,
    /// Entries known to be committed. A hint: it may lag behind.
    pub commit: u64,
    /// The newest membership change in the log, so that a start need not read the log to find it.
    pub last_conf_change: u64,
}

impl Vote {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = self.vote.to_be_bytes().to_vec();
        for number in [self.term, self.commit, self.last_conf_change] {
            write_varint(number, &mut out);
        }
        out
    }

    /// Reads it as a log of this version has it.
    pub(crate) fn decode(version: u32, mut bytes: &[u8]) -> Option<Self> {
        if version == FORMAT_VERSION_BEFORE {
            let [term, vote, commit, last_conf_change] = decode_u64s(bytes)?;
            return Some(Self {
                term,
                vote,
                commit,
                last_conf_change,
            });
        }
        let bytes = &mut bytes;
        let vote = Self {
            vote: read_u64(bytes)?,
            term: read_varint(bytes)?,
            commit: read_varint(bytes)?,
            last_conf_change: read_varint(bytes)?,
        };
        bytes.is_empty().then_some(vote)
    }

    pub(crate) fn hard_state(self) -> HardState {
        HardState {
            term: self.term,
            vote: self.vote,
            commit: self.commit,
            ..HardState::default()
        }
    }
}

/// Who votes, as of an index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conf {
    /// Every membership change up to here is part of it.
    pub index: u64,
    /// Who votes and who only receives, in raft-rs's form.
    pub state: ConfState,
}

impl Conf {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = self.index.to_be_bytes().to_vec();
        // Writing to a vector fails only for uninitialised messages, which proto3 does not have.
        if self.state.write_to_vec(&mut out).is_err() {
            out.truncate(8);
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (index, rest) = bytes.split_first_chunk()?;
        Some(Self {
            index: u64::from_be_bytes(*index),
            state: ConfState::parse_from_bytes(rest).ok()?,
        })
    }
}

/// The last entry that the log no longer has; zero while it has all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Truncated {
    /// Index of the last removed entry.
    pub index: u64,
    /// Term of that entry: raft-rs compares it with a follower's.
    pub term: u64,
}

impl Truncated {
    pub(crate) fn encode(self) -> Vec<u8> {
        encode_u64s([self.index, self.term])
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [index, term] = decode_u64s(bytes)?;
        Some(Self { index, term })
    }
}

/// Which record of the log it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serial {
    /// What only this log knows.
    pub secret: u64,
    /// Counted from 1.
    pub number: u64,
}

impl Serial {
    /// What one takes.
    pub(crate) const BYTES: usize = 16;

    /// That of the first record of a log.
    pub(crate) fn first() -> Self {
        Self {
            // The keys of this hasher are random, and the hash does not give them away.
            secret: RandomState::new().hash_one(SERIAL_KEY),
            number: 1,
        }
    }

    /// That of the next record.
    pub(crate) fn next(self) -> Self {
        Self {
            number: self.number.wrapping_add(1),
            ..self
        }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        encode_u64s([self.secret, self.number])
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [secret, number] = decode_u64s(bytes)?;
        Some(Self { secret, number })
    }
}

pub(crate) fn encode_incarnation(incarnation: Incarnation) -> Vec<u8> {
    encode_u64s([incarnation.number, incarnation.mark])
}

pub(crate) fn decode_incarnation(bytes: &[u8]) -> Option<Incarnation> {
    let [number, mark] = decode_u64s(bytes)?;
    Some(Incarnation { number, mark })
}

/// What stands under `lost` after `peer` has reported this member's removal.
pub(crate) fn removal_note(peer: MemberId) -> String {
    format!("{REMOVAL_NOTE}{peer}")
}

/// The peer that is named in the note of a removal.
pub(crate) fn remover(note: &str) -> Option<MemberId> {
    parse_id(note.strip_prefix(REMOVAL_NOTE)?)
}

fn parse_id(text: &str) -> Option<MemberId> {
    u64::from_str_radix(text, 16).ok().map(MemberId)
}

pub(crate) fn encode_former_peers(peers: &[FormerPeer]) -> Vec<u8> {
    let lines = peers.iter().flat_map(|FormerPeer { id, urls, .. }| {
        let urls = urls.iter().filter(|url| !url.contains('\n'));
        urls.map(move |url| format!("{id} {url}\n"))
    });
    lines.collect::<String>().into_bytes()
}

pub(crate) fn encode_former_keys(peers: &[FormerPeer]) -> Vec<u8> {
    let row = |it: &FormerPeer| Some([&it.id.0.to_be_bytes()[..], &it.key?].concat());
    peers.iter().filter_map(row).flatten().collect()
}

pub(crate) fn decode_former_peers(bytes: &[u8], keys: &[u8]) -> Vec<FormerPeer> {
    let key_of = |id: MemberId| {
        let mut rows = keys.as_chunks::<40>().0.iter();
        rows.find_map(|it| it.strip_prefix(&id.0.to_be_bytes())?.try_into().ok())
    };
    let mut peers: Vec<FormerPeer> = Vec::new();
    for line in String::from_utf8_lossy(bytes).lines() {
        let (id, url) = line.split_once(' ').unwrap_or_default();
        let Some(id) = parse_id(id) else { continue };
        match peers.last_mut().filter(|last| last.id == id) {
            Some(last) => last.urls.push(url.to_owned()),
            None => peers.push(FormerPeer {
                id,
                urls: vec![url.to_owned()],
                key: key_of(id),
            }),
        }
    }
    peers
}

fn encode_u64s<const N: usize>(values: [u64; N]) -> Vec<u8> {
    values
        .iter()
        .flat_map(|value| value.to_be_bytes())
        .collect()
}

fn decode_u64s<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (chunks, rest) = bytes.as_chunks::<8>();
    let values: Vec<u64> = chunks
        .iter()
        .map(|chunk| u64::from_be_bytes(*chunk))
        .collect();
    if rest.is_empty() {
        values.try_into().ok()
    } else {
        None
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[test]
    fn what_is_encoded_is_decoded_and_nothing_else() {
        let identity = Identity {
            cluster: ClusterId(0xc1),
            member: MemberId(0xa1),
        };
        assert_eq!(
            Identity::decode(&identity.encode(FORMAT_VERSION)),
            Some((FORMAT_VERSION, Some(identity)))
        );
        assert_eq!(Identity::decode(&[0, 0, 0, 4, 9]), Some((4, None)));
        assert_eq!(Identity::decode(&[0, 0, 0, 2, 9]), None);

        let vote = Vote {
            term: 1,
            vote: 2,
            commit: 3,
            last_conf_change: 4,
        };
        let encoded = vote.encode();
        assert_eq!(Vote::decode(FORMAT_VERSION, &encoded), Some(vote));
        assert_eq!(Vote::decode(FORMAT_VERSION, &encoded[1..]), None);
        let before = encode_u64s([1, 2, 3, 4]);
        assert_eq!(Vote::decode(FORMAT_VERSION_BEFORE, &before), Some(vote));
        assert_eq!(Vote::decode(FORMAT_VERSION, &before), None);

        let mut conf = Conf {
            index: 9,
            ..Conf::default()
        };
        conf.state.voters = vec![1, 2];
        assert_eq!(Conf::decode(&conf.encode()), Some(conf));
        assert_eq!(Conf::decode(&[0; 7]), None);

        let truncated = Truncated { index: 5, term: 2 };
        assert_eq!(Truncated::decode(&truncated.encode()), Some(truncated));

        assert_eq!(remover(&removal_note(MemberId(0xb2))), Some(MemberId(0xb2)));
        assert_eq!(remover(FORCING_NOTE), None);
        let former = |id, urls: &[&str]| FormerPeer {
            id: MemberId(id),
            urls: urls.iter().map(ToString::to_string).collect(),
            key: (urls.len() == 1).then_some([7; 32]),
        };
        let peers = [
            former(0xb2, &["http://a:1", "http://b:1"]),
            former(0xc3, &["http://c:1"]),
        ];
        let (urls, keys) = (encode_former_peers(&peers), encode_former_keys(&peers));
        assert_eq!(decode_former_peers(&urls, &keys), peers);

        let serial = Serial::first().next();
        assert_eq!(Serial::decode(&serial.encode()), Some(serial));
        assert_ne!(Serial::first().secret, Serial::first().secret);
    }
}
