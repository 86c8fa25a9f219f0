//! What the index files hold of one record, besides its key.

use std::io;

use prost::encoding::encode_varint;
use rusd_proto::ids::{LeaseId, Revision};

use crate::engine::frames::{invalid, take_number};
use crate::record::Fields;
use crate::revision::RecordRevision;

/// A record without its key and value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub revision: RecordRevision,
    /// The revision that created the key, and its version. None for a tombstone.
    pub alive: Option<(Revision, i64)>,
    pub record_bytes: u32,
    pub lease: LeaseId,
}

impl IndexEntry {
    /// The user's key and the entry of a record of `kv_rev`.
    pub(super) fn of<'a>(engine_key: &[u8], record: &'a [u8]) -> io::Result<(&'a [u8], Self)> {
        let malformed = || invalid("a record is malformed");
        let (revision, tombstone) =
            RecordRevision::from_engine_key(engine_key).ok_or_else(malformed)?;
        let fields = Fields::read(record).map_err(|_| malformed())?;
        let alive = match (tombstone, record.is_empty()) {
            (true, _) => None,
            // The record that `--bump-revision` leaves: a put of the empty key.
            (false, true) => Some((revision.main, 1)),
            (false, false) if fields.version > 0 => Some((Revision(fields.create), fields.version)),
            (false, false) => return Err(malformed()),
        };
        let entry = Self {
            revision,
            alive,
            record_bytes: u32::try_from(record.len()).map_err(|_| malformed())?,
            lease: LeaseId(alive.map_or(0, |_| fields.lease)),
        };
        Ok((&record[fields.key], entry))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let RecordRevision { main, sub } = self.revision;
        let (create, version) = self.alive.unwrap_or((main, 0));
        let age = main.0.wrapping_sub(create.0);
        let bytes = i64::from(self.record_bytes);
        for number in [main.0, sub, version, age, bytes, self.lease.0] {
            encode_varint(number.cast_unsigned(), out);
        }
    }

    #[inline]
    pub(super) fn decode(from: &mut &[u8]) -> io::Result<Self> {
        let mut numbers = [0; 6];
        for number in &mut numbers {
            *number = take_number(from)?.cast_signed();
        }
        let [main, sub, version, age, bytes, lease] = numbers;
        Ok(Self {
            revision: RecordRevision {
                main: Revision(main),
                sub,
            },
            alive: (version != 0).then_some((Revision(main.wrapping_sub(age)), version)),
            record_bytes: u32::try_from(bytes).map_err(|_| invalid("a record is too long"))?,
            lease: LeaseId(lease),
        })
    }
}
