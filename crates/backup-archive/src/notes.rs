//! Notes: empty objects through which members tell each other about a timeline. Release 2ff4538 ignores them.
//!
//! ```text
//!   TIMELINE/note/keys-TIME-INDEX-KEYS         objects after INDEX are encrypted to the recipients with this
//!                                              fingerprint; 0: encryption was ended
//!                 sum-TIME-INDEX-BYTES-CRC     the size and CRC-32C of the base snapshot with this time and index
//!                 damage-TIME-INDEX            that base snapshot is damaged; with TIME 0, the log through INDEX
//!                 attempt-TIME                 a member has begun the proof that was due at TIME; it holds its ID
//!                 proof-TIME-DURATION          a replay matched the live cluster, and took DURATION milliseconds
//!                 check-TIME                   all objects of the newest point matched their checksums
//!                 reach-TIME-INDEX             a log object that ends at this time and index was uploaded
//! ```

use crate::{Objects, Result};
use bytes::Bytes;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// Its timeline.
    pub timeline: u32,
    /// The time in its name.
    pub time_ms: u64,
    /// What it says.
    pub remark: Remark,
}

/// What a [`Note`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remark {
    /// The recipients have changed.
    Keys {
        /// The last entry that may be encrypted to the earlier ones.
        index: u64,
        /// Of the new ones.
        fingerprint: u32,
    },
    /// A base snapshot was uploaded.
    Sum {
        /// Its index.
        index: u64,
        /// What was sent.
        sum: Sum,
    },
    /// An object is damaged.
    Damage {
        /// Its last entry.
        index: u64,
    },
    /// A proof has begun.
    Attempt,
    /// A replay has matched the live cluster.
    Proof {
        /// How long the restore took.
        took_ms: u64,
    },
    /// The checksums have matched.
    Check,
    /// A log object was uploaded. If the log ends before it, objects are lost.
    Reach {
        /// Its last entry.
        index: u64,
    },
}

/// The size and the CRC-32C of an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sum {
    /// The size.
    pub bytes: u64,
    /// The checksum.
    pub crc: u32,
}

impl Sum {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }
}

impl Note {
    /// Its name in the store.
    pub fn name(&self) -> String {
        let time_ms = self.time_ms;
        let file = match self.remark {
            Remark::Keys { index, fingerprint } => format!("keys-{time_ms}-{index}-{fingerprint}"),
            Remark::Sum { index, sum } => {
                format!("sum-{time_ms}-{index}-{}-{}", sum.bytes, sum.crc)
            }
            Remark::Damage { index } => format!("damage-{time_ms}-{index}"),
            Remark::Attempt => format!("attempt-{time_ms}"),
            Remark::Proof { took_ms } => format!("proof-{time_ms}-{took_ms}"),
            Remark::Check => format!("check-{time_ms}"),
            Remark::Reach { index } => format!("reach-{time_ms}-{index}"),
        };
        format!("{:08}/note/{file}", self.timeline)
    }

    /// Uploads it.
    pub fn write(&self, objects: &dyn Objects) -> Result<()> {
        objects.create_once(&self.name(), Bytes::new())
    }

    /// None unless rusd writes exactly this name.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (timeline, file) = name.split_once("/note/")?;
        let mut fields = file.split('-');
        let word = fields.next()?;
        let mut next = || fields.next()?.parse().ok().filter(|it: &u64| *it < 1 << 62);
        let time_ms = next()?;
        let remark = match word {
            "keys" => Remark::Keys {
                index: next()?,
                fingerprint: next()?.try_into().ok()?,
            },
            "sum" => Remark::Sum {
                index: next()?,
                sum: Sum {
                    bytes: next()?,
                    crc: next()?.try_into().ok()?,
                },
            },
            "damage" => Remark::Damage { index: next()? },
            "attempt" => Remark::Attempt,
            "proof" => Remark::Proof { took_ms: next()? },
            "reach" => Remark::Reach { index: next()? },
            _ => Remark::Check,
        };
        let note = Self {
            timeline: timeline.parse().ok()?,
            time_ms,
            remark,
        };
        (note.name() == name).then_some(note)
    }
}
