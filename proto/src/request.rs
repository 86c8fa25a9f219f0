//! A proposal: `etcdserverpb.InternalRaftRequest`, the header id that finds its caller again, and the id's scheme.

use crate::apply_mode::ApplyMode;
use crate::etcdserverpb::InternalRaftRequest;
use crate::ids::{MemberId, RequestId};
use crate::kind::RequestKind;
use crate::odd_entry::{OddEntry, is_known_v2};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::sync::atomic::{AtomicU64, Ordering};

/// The role that may do everything, and the user who has it whenever auth is on.
pub const ROOT: &str = "root";

/// Fields of `InternalRaftRequest` that are no requests.
const OLD_ID: u32 = 1;
pub(crate) const HEADER: u32 = 100;

/// The field of `RequestHeader` that holds the id.
const HEADER_ID: u32 = 1;

/// Makes header ids as etcd does: two bytes of the member id, five bytes of the start time in milliseconds,
/// and a one-byte counter that overflows into the time. So ids differ between members and between two
/// incarnations of one member, as long as fewer than 256 ids a millisecond are used on average.
#[derive(Debug)]
pub struct RequestIds {
    prefix: u64,
    suffix: AtomicU64,
}

impl RequestIds {
    /// `now_ms` is the wall clock in milliseconds since the epoch, at the start of this incarnation.
    pub fn new(member: MemberId, now_ms: u64) -> Self {
        Self {
            prefix: (member.0 & 0xffff) << 48,
            suffix: AtomicU64::new((now_ms & 0xff_ffff_ffff) << 8),
        }
    }

    /// The next id; never 0.
    pub fn next(&self) -> RequestId {
        let suffix = self.suffix.fetch_add(1, Ordering::Relaxed) + 1;
        RequestId(self.prefix | (suffix & 0xffff_ffff_ffff))
    }
}

/// Encodes `request` under `id`, for the user in its header if it has one. The result owns its memory: it shares
/// nothing with a network buffer.
pub fn encode(id: RequestId, mut request: InternalRaftRequest) -> Bytes {
    request.header.get_or_insert_default().id = id.0;
    Bytes::from(request.encode_to_vec())
}

/// The header id of an encoded proposal, without decoding the rest; None if there is none or the
/// bytes are not a proposal.
pub fn request_id(data: &[u8]) -> Option<RequestId> {
    let header = Fields(data).find(|field| field.is(HEADER, WireType::LengthDelimited))?;
    let id = Fields(header.value).find(|field| field.is(HEADER_ID, WireType::Varint))?;
    decode_varint(&mut &*id.value).ok().map(RequestId)
}

/// The number of the first field of an encoded proposal that is a request: not the header, nor the old place of the id.
/// None if there is none, or the bytes before it are not a proposal.
pub fn first_request_field(data: &[u8]) -> Option<u32> {
    Fields(data)
        .map(|field| field.number)
        .find(|number| ![OLD_ID, HEADER].contains(number))
}

/// Whether a request brings a password that is not hashed, as those of etcd before 3.5 did. Each member would salt it
/// in its own way.
pub fn has_plain_password(request: &InternalRaftRequest) -> bool {
    let added = request.auth_user_add.iter();
    let added = added.filter(|add| !add.options.is_some_and(|options| options.no_password));
    let changed = request.auth_user_change_password.iter();
    added
        .map(|add| (&add.password, &add.hashed_password))
        .chain(changed.map(|change| (&change.password, &change.hashed_password)))
        .any(|(plain, hashed)| !plain.is_empty() && hashed.is_empty())
}

fn sets_unknown_mode(request: &InternalRaftRequest) -> bool {
    request.cluster_member_attr_set.is_some()
        && matches!(ApplyMode::attached(request.header.as_ref()), Some(Err(_)))
}

/// Whether every member can apply an entry with this data: a request of a kind that it keeps, under an id. One that it
/// cannot apply ends a member. The v2 requests that etcd 3.5 forwards have no header id.
pub fn is_applicable(data: &Bytes) -> bool {
    let request = InternalRaftRequest::decode(data.clone());
    let is_odd = |_| matches!(OddEntry::read(data), Some(OddEntry::Request(_)));
    request.map_or_else(is_odd, |request| {
        !has_plain_password(&request) && !sets_unknown_mode(&request)
    }) && request_id(data).is_some_and(|id| id.0 != 0)
        && RequestKind::of(data) != RequestKind::Unknown
        || is_known_v2(data)
}

/// A field of an encoded message.
pub(crate) struct Field<'a> {
    pub(crate) number: u32,
    wire_type: WireType,
    /// Of a message or a string without its length.
    pub(crate) value: &'a [u8],
}

impl Field<'_> {
    fn is(&self, number: u32, wire_type: WireType) -> bool {
        self.number == number && self.wire_type == wire_type
    }
}

/// The fields of an encoded message, up to the first one that cannot be read.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let rest = &mut self.0;
        let (number, wire_type) = decode_key(rest).ok()?;
        let value = if wire_type == WireType::LengthDelimited {
            let len = usize::try_from(decode_varint(rest).ok()?).ok()?;
            rest.split_off(..len)?
        } else {
            let from = *rest;
            skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
            from.get(..from.len() - rest.len())?
        };
        Some(Field {
            number,
            wire_type,
            value,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::{AuthUserAddRequest, PutRequest};

    #[test]
    fn the_id_is_found_without_decoding_the_request() {
        let ids = RequestIds::new(MemberId(0xabcd_1234), 1_700_000_000_000);
        let id = ids.next();
        let request = InternalRaftRequest {
            put: Some(PutRequest {
                key: Bytes::from_static(b"k"),
                value: Bytes::from(vec![7; 1000]),
                ..PutRequest::default()
            }),
            ..InternalRaftRequest::default()
        };
        let data = encode(id, request);
        assert_eq!(request_id(&data), Some(id));
        assert_eq!(id.0 >> 48, 0x1234);
        for cut in 0..data.len() {
            let found = request_id(&data[..cut]);
            assert!(
                found.is_none() || found == Some(id),
                "cut at {cut}: {found:?}"
            );
        }
    }

    #[test]
    fn what_no_member_can_apply_is_told_apart() {
        let put = || InternalRaftRequest {
            put: Some(PutRequest::default()),
            ..InternalRaftRequest::default()
        };
        let add = |password: &str, hashed_password: &str| InternalRaftRequest {
            auth_user_add: Some(AuthUserAddRequest {
                password: password.into(),
                hashed_password: hashed_password.into(),
                ..AuthUserAddRequest::default()
            }),
            ..InternalRaftRequest::default()
        };
        let id = RequestId(7);
        assert!(is_applicable(&encode(id, put())));
        assert!(is_applicable(&encode(id, add("", "aGFzaA=="))));
        let unknown_field = [
            &encode(id, InternalRaftRequest::default())[..],
            &[0xf2, 0x7f, 0],
        ];
        let unknown_mode = InternalRaftRequest {
            header: Some(crate::etcdserverpb::RequestHeader {
                username: "rusd:apply-mode=x".into(),
                ..Default::default()
            }),
            cluster_member_attr_set: Some(Default::default()),
            ..InternalRaftRequest::default()
        };
        for data in [
            encode(id, unknown_mode),
            // A broken transaction in front of the fields of a v2 request.
            Bytes::from_static(b"\x32\x01\xff\x12\x04QGET"),
            encode(id, add("plain", "")),
            encode(id, InternalRaftRequest::default()),
            encode(RequestId(0), put()),
            put().encode_to_vec().into(),
            unknown_field.concat().into(),
            Bytes::from_static(b"\xff"),
            Bytes::new(),
        ] {
            assert!(!is_applicable(&data), "{data:?}");
        }
    }

    #[test]
    fn pp_45_the_v2_requests_that_etcd_3_5_forwards_are_applicable() {
        let v2 = |method: &str, path: &str, value: &str| {
            let mut data = vec![0x08, 7];
            for (field, text) in (2..).zip([method, path, value]) {
                prost::encoding::string::encode(field, &text.to_owned(), &mut data);
            }
            // `Dir`, which etcd always writes.
            data.extend([0x28, 0]);
            is_applicable(&data.into())
        };
        assert!(v2("PUT", "/0/members/1f/attributes", r#"{"name":"m"}"#));
        assert!(v2("PUT", "/0/version", "3.5.0"));
        assert!(v2("QGET", "/1", ""));
        assert!(!v2("PUT", "/1/key", "value"));
        assert!(!v2("DELETE", "/1/key", ""));
    }

    #[test]
    fn ids_of_two_incarnations_differ() {
        let first = RequestIds::new(MemberId(1), 1_000).next();
        let second = RequestIds::new(MemberId(1), 2_000).next();
        assert_ne!(first, second);
    }
}
