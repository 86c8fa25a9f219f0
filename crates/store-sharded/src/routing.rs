//! Which shard has a key.
//!
//! ```text
//!   ROUTING := "store-sharded 1\n"  rule  XXH3-64 of all before       (integers are u64, little-endian)
//!   rule    := 'h' shards | 'r' (length split)*
//! ```

use std::ops::Range;

use twox_hash::XxHash3_64;

use crate::{Error, Result};

/// The most shards there can be.
pub const SHARDS_MAX: usize = 256;

const MAGIC: &[u8] = b"store-sharded 1\n";

/// How keys are spread over shards. It is the same on every machine and in every version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routing(Rule);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rule {
    Hash { shards: usize },
    Range { splits: Vec<Vec<u8>> },
}

impl Routing {
    /// Evenly over so many shards.
    pub fn hash(shards: usize) -> Result<Self> {
        Self(Rule::Hash { shards }).bounded()
    }

    /// In order, over one shard more than there are splits. A split is the first key of its shard.
    pub fn range(splits: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Result<Self> {
        let splits: Vec<Vec<u8>> = splits.into_iter().map(Into::into).collect();
        if let Some(pair) = splits.windows(2).find(|pair| pair[0] >= pair[1]) {
            let (first, second) = (pair[0].escape_ascii(), pair[1].escape_ascii());
            return Err(Error::Routing(format!(
                "splits have to ascend, but \"{second}\" follows \"{first}\""
            )));
        }
        Self(Rule::Range { splits }).bounded()
    }

    fn bounded(self) -> Result<Self> {
        match self.shards() {
            1..=SHARDS_MAX => Ok(self),
            shards => Err(Error::Routing(format!(
                "there can be 1 to {SHARDS_MAX} shards, not {shards}"
            ))),
        }
    }

    /// How many shards there are.
    pub fn shards(&self) -> usize {
        match &self.0 {
            Rule::Hash { shards } => *shards,
            Rule::Range { splits } => splits.len() + 1,
        }
    }

    /// The number of the shard that has a key.
    pub fn shard_of(&self, key: &[u8]) -> usize {
        match &self.0 {
            Rule::Hash { shards } => (XxHash3_64::oneshot(key) % *shards as u64) as usize,
            Rule::Range { splits } => splits.partition_point(|split| &split[..] <= key),
        }
    }

    /// The shards that can have keys of `[start, end)`.
    pub(crate) fn shards_of(&self, start: &[u8], end: Option<&[u8]>) -> Range<usize> {
        match &self.0 {
            Rule::Hash { shards } => 0..*shards,
            Rule::Range { splits } => {
                let last = splits.partition_point(|split| end.is_none_or(|end| &split[..] < end));
                self.shard_of(start)..last + 1
            }
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        match &self.0 {
            Rule::Hash { shards } => {
                out.push(b'h');
                out.extend((*shards as u64).to_le_bytes());
            }
            Rule::Range { splits } => {
                out.push(b'r');
                for split in splits {
                    out.extend((split.len() as u64).to_le_bytes());
                    out.extend(split);
                }
            }
        }
        out.extend(XxHash3_64::oneshot(&out).to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let number = |bytes: &[u8; 8]| usize::try_from(u64::from_le_bytes(*bytes)).ok();
        let (body, checksum) = bytes.split_last_chunk()?;
        if XxHash3_64::oneshot(body).to_le_bytes() != *checksum {
            return None;
        }
        match body.strip_prefix(MAGIC)?.split_first()? {
            (b'h', shards) => Self::hash(number(shards.try_into().ok()?)?).ok(),
            (b'r', mut rest) => {
                let mut splits = Vec::new();
                while !rest.is_empty() {
                    let length;
                    (length, rest) = rest.split_first_chunk()?;
                    splits.push(rest.split_off(..number(length)?)?);
                }
                Self::range(splits).ok()
            }
            _ => None,
        }
    }
}
