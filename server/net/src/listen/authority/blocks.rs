//! Header blocks in which every `:authority` is one that `h2` takes.
//!
//! A block is a sequence of representations (RFC 7541, section 6). All that is needed is where each begins and ends,
//! and whether its name is `:authority`; values of other fields are not looked at. The dynamic table of the connection
//! is not kept either: an index into it counts from the newest entry, so to know whether an entry is an `:authority` it
//! is enough to remember that of each insertion.
//!
//! What takes the place of a value is shorter. Where it is inserted, the decoder's table is then smaller than the
//! client believes, so it may keep entries for longer, which nobody refers to, but loses none too early. Nothing is
//! shorter than an empty value: where a client insists to insert one, the decoder is not told to, and what refers to
//! older entries from then on is renumbered.

use httlib_huffman::{DecoderSpeed, decode, encode};
use http::uri::Authority;
use std::collections::VecDeque;
use std::sync::LazyLock;

const NAME: &[u8] = b":authority";
/// The index of `:authority`, with an empty value, in the static table.
const STATIC_INDEX: usize = 1;
/// The index of the newest entry of the dynamic table.
const DYNAMIC_INDEX: usize = 62;
/// What a table of the size that the server offers, 4096 bytes, holds at most: an entry counts as 32 bytes and more.
const ENTRIES_MAX: usize = 4096 / 32;
/// An integer that needs more bytes than this is none (`h2` is as strict).
const INTEGER_BYTES_MAX: usize = 5;
/// The first bits of a field that is in a table.
const INDEXED: u8 = 0x80;
/// The first bits of a literal that is inserted into the dynamic table.
const INSERTED: u8 = 0x40;
/// The first bits of a literal that is not.
const NOT_INSERTED: u8 = 0x00;

/// The name as clients write it that compress strings.
static COMPRESSED_NAME: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut compressed = Vec::new();
    // Fails for none of these letters.
    let _always = encode(NAME, &mut compressed);
    compressed
});

/// What is known of the header blocks of one connection.
#[derive(Debug, Default)]
pub(crate) struct Blocks {
    /// What the client believes to be in the dynamic table, and more; the newest first.
    inserted: VecDeque<Entry>,
    /// Whether an entry was ever withheld. Until then, no index is renumbered.
    has_withheld: bool,
}

/// An entry of the dynamic table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Authority,
    /// An empty `:authority`, which the decoder does not have.
    Withheld,
    Other,
}

/// A string as it is in a block.
struct Text<'a> {
    is_compressed: bool,
    bytes: &'a [u8],
}

/// A block cannot be read: `h2` will say so.
struct Malformed;

struct Reader<'a> {
    block: &'a [u8],
    at: usize,
    /// Where the field begins that is being read.
    field_at: usize,
}

impl<'a> Reader<'a> {
    /// Begins the next field.
    fn field(&mut self) -> Result<u8, Malformed> {
        self.field_at = self.at;
        self.byte()
    }

    /// Replaces the field, or as much of it as lies before `end`.
    fn edit(&self, end: usize, with: Vec<u8>) -> Edit {
        Edit {
            from: self.field_at,
            to: end,
            with,
        }
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        let byte = self.block.get(self.at).ok_or(Malformed)?;
        self.at += 1;
        Ok(*byte)
    }

    /// An integer whose first bits are in `first`, in so many of its bits.
    fn integer(&mut self, first: u8, bits: u32) -> Result<usize, Malformed> {
        let mask = (1_usize << bits) - 1;
        let mut value = usize::from(first) & mask;
        if value < mask {
            return Ok(value);
        }
        for position in 0..INTEGER_BYTES_MAX {
            let byte = self.byte()?;
            let part = usize::from(byte & 0x7f) << (7 * position);
            value = value.checked_add(part).ok_or(Malformed)?;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    fn text(&mut self) -> Result<Text<'a>, Malformed> {
        let first = self.byte()?;
        let length = self.integer(first, 7)?;
        let end = self.at.checked_add(length).ok_or(Malformed)?;
        let bytes = self.block.get(self.at..end).ok_or(Malformed)?;
        self.at = end;
        Ok(Text {
            is_compressed: first & 0x80 != 0,
            bytes,
        })
    }
}

/// A part of a block that is to be replaced.
struct Edit {
    from: usize,
    to: usize,
    with: Vec<u8>,
}

impl Blocks {
    /// The block with what `h2` would not take replaced; `None` if there is nothing of that.
    ///
    /// Every block of a connection has to pass here, in order.
    pub fn replace(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let mut edits = Vec::new();
        // What was read before it turned out malformed does not matter: the connection ends.
        let _read = self.read(block, &mut edits);
        if edits.is_empty() {
            return None;
        }
        let mut replaced = Vec::with_capacity(block.len());
        let mut copied = 0;
        for Edit { from, to, with } in edits {
            replaced.extend_from_slice(&block[copied..from]);
            replaced.extend_from_slice(&with);
            copied = to;
        }
        replaced.extend_from_slice(&block[copied..]);
        Some(replaced)
    }

    fn read(&mut self, block: &[u8], edits: &mut Vec<Edit>) -> Result<(), Malformed> {
        let mut reader = Reader {
            block,
            at: 0,
            field_at: 0,
        };
        while reader.at < block.len() {
            let first = reader.field()?;
            // Most fields are an index of one byte, other than that of the empty `:authority`.
            if matches!(first, 0x82..=0xfe) && !self.has_withheld {
                continue;
            }
            edits.extend(match first {
                INDEXED.. => {
                    let with = self.indexed(reader.integer(first, 7)?);
                    with.map(|with| reader.edit(reader.at, with))
                }
                INSERTED.. => self.literal(&mut reader, first, INSERTED, 6)?,
                0x20.. => {
                    reader.integer(first, 5)?;
                    None
                }
                // Not to be inserted, here or by anybody.
                _ => self.literal(&mut reader, first, first & 0x10, 4)?,
            });
        }
        Ok(())
    }

    /// What takes the place of a field that is in a table.
    fn indexed(&self, index: usize) -> Option<Vec<u8>> {
        match (index, self.renumbered(index)) {
            (STATIC_INDEX, _) | (_, Some(STATIC_INDEX)) => Some(replacement(NOT_INSERTED)),
            (_, Some(index)) => Some(integer(INDEXED, 7, index)),
            (_, None) => None,
        }
    }

    /// Reads a literal, and replaces what has to be.
    fn literal(
        &mut self,
        reader: &mut Reader<'_>,
        first: u8,
        kind: u8,
        bits: u32,
    ) -> Result<Option<Edit>, Malformed> {
        let index = reader.integer(first, bits)?;
        let is_authority = self.is_authority(index, reader)?;
        let value_at = reader.at;
        let value = reader.text()?;
        let replaced = |kind| Some(reader.edit(reader.at, replacement(kind)));
        let (entry, edit) = match is_authority {
            true if value.bytes.is_empty() => (Entry::Withheld, replaced(kind & !INSERTED)),
            true if !does(&value) => (Entry::Authority, replaced(kind)),
            _ => {
                let name = self.renumbered(index);
                let name = name.map(|index| reader.edit(value_at, integer(kind, bits, index)));
                (
                    if is_authority {
                        Entry::Authority
                    } else {
                        Entry::Other
                    },
                    name,
                )
            }
        };
        if kind == INSERTED {
            self.has_withheld |= entry == Entry::Withheld;
            self.inserted.push_front(entry);
            self.inserted.truncate(ENTRIES_MAX);
        }
        Ok(edit)
    }

    /// Whether the name of a literal is `:authority`.
    fn is_authority(&self, index: usize, reader: &mut Reader<'_>) -> Result<bool, Malformed> {
        Ok(match index {
            0 => {
                let name = reader.text()?;
                let expected = match name.is_compressed {
                    true => &COMPRESSED_NAME[..],
                    false => NAME,
                };
                name.bytes == expected
            }
            STATIC_INDEX => true,
            index if index >= DYNAMIC_INDEX => {
                let entry = self.inserted.get(index - DYNAMIC_INDEX);
                entry.is_some_and(|entry| *entry != Entry::Other)
            }
            _ => false,
        })
    }

    /// What the decoder calls an entry of the dynamic table, if the client calls it something else.
    fn renumbered(&self, index: usize) -> Option<usize> {
        let place = index
            .checked_sub(DYNAMIC_INDEX)
            .filter(|_| self.has_withheld)?;
        if self.inserted.get(place) == Some(&Entry::Withheld) {
            return Some(STATIC_INDEX);
        }
        let newer = self.inserted.iter().take(place);
        let withheld = newer.filter(|entry| **entry == Entry::Withheld).count();
        (withheld > 0).then(|| index - withheld)
    }
}

/// An `:authority` that will do, as a literal of this kind.
fn replacement(kind: u8) -> Vec<u8> {
    vec![kind | STATIC_INDEX as u8, 1, b'x']
}

/// An integer behind the first bits of its byte, in the so many that are left.
fn integer(kind: u8, bits: u32, value: usize) -> Vec<u8> {
    let mask = (1_usize << bits) - 1;
    if value < mask {
        return vec![kind | value as u8];
    }
    let mut bytes = vec![kind | mask as u8];
    let mut rest = value - mask;
    while rest >= 0x80 {
        bytes.push(0x80 | (rest & 0x7f) as u8);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// Whether a value will do for `h2`.
fn does(value: &Text<'_>) -> bool {
    if !value.is_compressed {
        return Authority::try_from(value.bytes).is_ok();
    }
    let mut plain = Vec::new();
    match decode(value.bytes, &mut plain, DecoderSpeed::OneBit) {
        Ok(()) => Authority::try_from(&plain[..]).is_ok(),
        // Not ours to say what it is.
        Err(_) => true,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn text(value: &str, is_compressed: bool) -> Vec<u8> {
        let (mut bytes, flag) = (Vec::new(), if is_compressed { 0x80 } else { 0 });
        if is_compressed {
            encode(value.as_bytes(), &mut bytes).unwrap();
        } else {
            bytes.extend_from_slice(value.as_bytes());
        }
        assert!(bytes.len() < 127);
        [&[flag | bytes.len() as u8][..], &bytes].concat()
    }

    /// `:method POST`, then an authority in every way to write one, then `te: trailers`.
    fn block(authority: &[u8]) -> Vec<u8> {
        [
            &[0x83][..],
            authority,
            &[0x40],
            &text("te", true),
            &text("trailers", false),
        ]
        .concat()
    }

    fn ways(value: &str) -> Vec<Vec<u8>> {
        let mut ways = Vec::new();
        for is_compressed in [false, true] {
            let value = text(value, is_compressed);
            for kind in [0x40, 0x00, 0x10] {
                ways.push([&[kind | 1][..], &value].concat());
                for name in [text(":authority", false), text(":authority", true)] {
                    ways.push([&[kind][..], &name, &value].concat());
                }
            }
        }
        ways
    }

    #[test]
    fn an_authority_passes_as_it_is() {
        for value in ["localhost:2379", "10.0.0.1", "[::1]:2379", "user@host:1"] {
            for authority in ways(value) {
                assert_eq!(Blocks::default().replace(&block(&authority)), None);
            }
        }
    }

    #[test]
    fn any_other_text_is_replaced_however_it_is_written() {
        for value in [
            "#initially=[localhost:2379]",
            "http://127.0.0.1:2379",
            "%2Frun%2Fetcd.sock",
            "/run/etcd.sock",
            "10.0.0.1:2379,10.0.0.2:2379",
            "",
            "a b",
            "h\u{e9}",
        ] {
            for authority in ways(value) {
                let kind = match authority[0] {
                    // An empty one is not inserted.
                    0x40.. if value.is_empty() => 0x00,
                    0x40.. => 0x40,
                    first => first & 0x10,
                };
                let expected = block(&[kind | 1, 1, b'x']);
                let mut blocks = Blocks::default();
                assert_eq!(
                    blocks.replace(&block(&authority)),
                    Some(expected),
                    "{value}"
                );
            }
        }
    }

    #[test]
    fn an_empty_one_of_the_static_table_is_replaced() {
        let expected = block(&[0x01, 1, b'x']);
        assert_eq!(Blocks::default().replace(&block(&[0x81])), Some(expected));
    }

    #[test]
    fn a_name_in_the_dynamic_table_is_known() {
        let mut blocks = Blocks::default();
        let good = [&[0x41][..], &text("host", false)].concat();
        assert_eq!(blocks.replace(&block(&good)), None);
        // Two insertions: `te` is the newest, `:authority` the one before.
        let bad = text("a/b", false);
        let by_authority = [&[0x40 | 63][..], &[0][..], &bad].concat();
        let expected = block(&[0x41, 1, b'x']);
        assert_eq!(blocks.replace(&block(&by_authority)), Some(expected));
        // Now `te` is the newest again, and two authorities and a `te` lie below.
        let by_te = [&[0x0f, 62 - 15][..], &bad].concat();
        assert_eq!(blocks.replace(&by_te), None);
        let by_older_authority = [&[0x0f, 65 - 15][..], &bad].concat();
        assert_eq!(
            blocks.replace(&by_older_authority),
            Some(vec![0x01, 1, b'x'])
        );
    }

    #[test]
    fn what_is_malformed_passes() {
        for block in [
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff][..],
            &[0x41, 0x7f],
            &[0x41, 0x05, b'a'],
            &[0x40],
            &[0x3f, 0x80],
        ] {
            assert_eq!(Blocks::default().replace(block), None);
        }
    }
}
