//! What `etcdutl snapshot status` says of an image.

use std::collections::HashSet;

use crc32c::crc32c_append;
use prost::Message;
use rusd_proto::ids::Revision;
use rusd_proto::mvccpb::KeyValue;
use rusd_storage::RecordRevision;

use crate::{BackupError, Image, Progress, schema};

/// See the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C of the name, keys and values of each bucket.
    pub hash: u32,
    /// That of the newest record; 0 if there is none.
    pub revision: Revision,
    /// How many keys are alive.
    pub keys: usize,
    /// The size of the image.
    pub bytes: u64,
    /// The storage version; empty before 3.6.
    pub version: String,
}

impl Status {
    /// Reads all of it, and holds its live keys meanwhile.
    pub fn of(image: &Image<'_>, progress: Progress<'_>) -> Result<Self, BackupError> {
        let (mut hash, mut revision, mut alive) = (0, Revision(0), HashSet::new());
        for bucket in &image.buckets {
            hash = crc32c_append(hash, &bucket.name);
            image.reader.scan(bucket, |key, value| {
                hash = crc32c_append(crc32c_append(hash, key), value);
                progress((key.len() + value.len()) as u64);
                if bucket.name == schema::KEY.as_bytes() {
                    let read = RecordRevision::from_wire_key(key).zip(KeyValue::decode(value).ok());
                    let ((at, tombstone), record) =
                        read.ok_or_else(|| BackupError::record(schema::KEY, key))?;
                    revision = at.main;
                    match tombstone {
                        true => alive.remove(&record.key),
                        false => alive.insert(record.key),
                    };
                }
                Ok::<_, BackupError>(())
            })?;
        }
        Ok(Self {
            hash,
            revision,
            keys: alive.len(),
            bytes: image.reader.size(),
            version: image.storage_version()?,
        })
    }
}
