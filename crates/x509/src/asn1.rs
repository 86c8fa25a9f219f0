//! Strict reading of DER. Every function here consumes its input to the last byte, or fails.

use der::asn1::{AnyRef, BitStringRef, IntRef, Null};
use der::{Decode, Length, Reader, SliceReader, Tag, TagNumber, Tagged};
use std::fmt::{self, Write};

/// Certificates nest about ten levels deep.
const DEPTH_MAX: usize = 32;
/// ObjectDescriptor, GraphicString and UniversalString: valid tags that `der` does not know.
const RARE_STRING_TAGS: [u8; 3] = [0x07, 0x19, 0x1c];
/// A longer object identifier is not quoted in a message.
const PRINTED_OID_BYTES_MAX: usize = 64;

/// Why a certificate or a revocation list cannot be parsed.
#[derive(Debug)]
pub struct Malformed(String);

pub(crate) type Result<T> = std::result::Result<T, Malformed>;

impl Malformed {
    pub(crate) fn new(fault: impl Into<String>) -> Self {
        Self(fault.into())
    }

    /// Names the field that has the fault.
    pub(crate) fn within(self, field: impl fmt::Display) -> Self {
        Self(format!("{field}: {}", self.0))
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Malformed {}

impl From<der::Error> for Malformed {
    fn from(error: der::Error) -> Self {
        Self(error.kind().to_string())
    }
}

pub(crate) fn require(condition: bool, fault: &str) -> Result<()> {
    condition.then_some(()).ok_or_else(|| Malformed::new(fault))
}

/// The tag `[number]` of a primitive value.
pub(crate) const fn primitive(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: false,
        number: TagNumber(number),
    }
}

/// The tag `[number]` of a constructed value.
pub(crate) const fn constructed(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(number),
    }
}

/// The unread elements of a constructed value.
pub(crate) struct Fields<'a>(SliceReader<'a>);

impl<'a> Fields<'a> {
    pub(crate) fn any(&mut self) -> Result<AnyRef<'a>> {
        Ok(self.0.decode()?)
    }

    /// The contents of the next element, which must have this tag.
    pub(crate) fn take(&mut self, tag: Tag) -> Result<&'a [u8]> {
        let element = self.any()?;
        element.tag().assert_eq(tag)?;
        Ok(element.value())
    }

    /// The contents of the next element, if it has this tag.
    pub(crate) fn optional(&mut self, tag: Tag) -> Result<Option<&'a [u8]>> {
        let is_present = !self.0.is_finished() && Tag::peek(&self.0)? == tag;
        is_present.then(|| self.take(tag)).transpose()
    }

    /// The next element with its header.
    pub(crate) fn encoded(&mut self) -> Result<&'a [u8]> {
        Ok(self.0.tlv_bytes()?)
    }

    /// The encoded elements that are left.
    pub(crate) fn rest(&mut self) -> Result<&'a [u8]> {
        Ok(self.0.read_slice(self.0.remaining_len())?)
    }

    /// Reads the fields of the next element, which is a SEQUENCE.
    pub(crate) fn sequence<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        fields(self.take(Tag::Sequence)?, read)
    }

    /// Reads the items of the next element, which is a SEQUENCE OF.
    pub(crate) fn list<T>(&mut self, read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        items(self.take(Tag::Sequence)?, read)
    }

    /// A `BOOLEAN DEFAULT FALSE`. DER omits FALSE, but many CAs write it, and it has only one meaning.
    pub(crate) fn flag(&mut self) -> Result<bool> {
        Ok(self.optional(Tag::Boolean)? == Some(&[0xff]))
    }

    /// An optional INTEGER that is not negative.
    pub(crate) fn count(&mut self, tag: Tag) -> Result<Option<u64>> {
        let decode = |contents| Ok(AnyRef::new(Tag::Integer, contents)?.decode_as()?);
        self.optional(tag)?.map(decode).transpose()
    }

    /// A BIT STRING of whole bytes.
    pub(crate) fn octets(&mut self) -> Result<&'a [u8]> {
        let bits: BitStringRef<'a> = self.any()?.decode_as()?;
        bits.as_bytes()
            .ok_or_else(|| Malformed::new("a key or a signature ends within a byte"))
    }
}

/// Reads `contents` with `read`, which must leave nothing over.
pub(crate) fn fields<'a, T>(
    contents: &'a [u8],
    read: impl FnOnce(&mut Fields<'a>) -> Result<T>,
) -> Result<T> {
    let mut fields = Fields(SliceReader::new(contents)?);
    let value = read(&mut fields)?;
    require(
        fields.0.is_finished(),
        "unexpected data after the last field",
    )?;
    Ok(value)
}

/// Calls `read` until `contents` is used up. Each call must consume an element.
pub(crate) fn items<'a, T>(
    contents: &'a [u8],
    mut read: impl FnMut(&mut Fields<'a>) -> Result<T>,
) -> Result<Vec<T>> {
    let (mut fields, mut all) = (Fields(SliceReader::new(contents)?), Vec::new());
    while !fields.0.is_finished() {
        all.push(read(&mut fields)?);
    }
    Ok(all)
}

/// Checks the encoding of every element at every depth, also of those that nothing else reads.
pub(crate) fn check_encoding(der: &[u8]) -> Result<()> {
    check_elements(der, DEPTH_MAX)
}

fn check_elements(der: &[u8], depth_left: usize) -> Result<()> {
    require(depth_left > 0, "its values are nested too deeply")?;
    let mut reader = SliceReader::new(der)?;
    while let Some(first) = reader.peek_byte() {
        if RARE_STRING_TAGS.contains(&first) {
            reader.read_byte()?;
            let length = Length::decode(&mut reader)?;
            reader.read_slice(length)?;
            continue;
        }
        let element = AnyRef::decode(&mut reader)?;
        match element.tag().is_constructed() {
            true => check_elements(element.value(), depth_left - 1)?,
            false => check_primitive(element)?,
        }
    }
    Ok(())
}

fn check_primitive(element: AnyRef<'_>) -> Result<()> {
    match element.tag() {
        Tag::Boolean => _ = element.decode_as::<bool>()?,
        Tag::Integer => _ = element.decode_as::<IntRef<'_>>()?,
        Tag::Null => _ = element.decode_as::<Null>()?,
        Tag::BitString => {
            let bits = element.decode_as::<BitStringRef<'_>>()?;
            let last = bits.raw_bytes().last().copied().unwrap_or(0);
            let is_zero = last.trailing_zeros() >= bits.unused_bits().into();
            require(is_zero, "the padding of a BIT STRING is not zero")?;
        }
        // The type of `der` is limited to numbers of 32 bits.
        Tag::ObjectIdentifier => {
            let is_minimal = |arc: &[u8]| arc.first() != Some(&0x80);
            let is_complete = element.value().last().is_some_and(|last| *last < 0x80);
            require(
                is_complete && arcs(element.value()).all(is_minimal),
                "an OBJECT IDENTIFIER is padded or incomplete",
            )?;
        }
        _ => {}
    }
    Ok(())
}

fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}

/// The contents of an OBJECT IDENTIFIER in dotted form, for a message.
pub(crate) fn oid_text(oid: &[u8]) -> String {
    if oid.len() > PRINTED_OID_BYTES_MAX {
        return format!("({} bytes)", oid.len());
    }
    let digit = |sum: u128, byte: &u8| sum.saturating_mul(128) | u128::from(byte & 0x7f);
    let mut numbers = arcs(oid).map(|arc| arc.iter().fold(0, digit));
    let first_two = numbers.next().unwrap_or(0);
    let first = (first_two / 40).min(2);
    let mut text = format!("{first}.{}", first_two - 40 * first);
    for number in numbers {
        _ = write!(text, ".{number}");
    }
    text
}
