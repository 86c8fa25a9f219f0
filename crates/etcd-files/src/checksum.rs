//! The SHA-256 that makes a snapshot of an image (M-05).

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use rusd_bbolt::Source;

use crate::{BackupError, STEP_BYTES};

/// Every image is a multiple of it, which is how etcd tells whether something is behind one.
const SECTOR_BYTES: u64 = 512;

/// That of the bytes so far.
pub struct Checksum(Context);

impl Default for Checksum {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Checksum {
    /// Takes the next bytes of the image.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// What follows the image.
    pub fn finish(self) -> Bytes {
        Bytes::copy_from_slice(self.0.finish().as_ref())
    }
}

/// Whether a snapshot is as it was saved.
pub fn verify(snapshot: &dyn Source) -> Result<(), BackupError> {
    let (told, found) = digests(snapshot)?;
    match found == told {
        true => Ok(()),
        false => Err(BackupError::Checksum),
    }
}

/// The SHA-256 at the end of a snapshot, and that of the bytes before it.
pub fn digests(snapshot: &dyn Source) -> Result<(Bytes, Bytes), BackupError> {
    let (size, mut told) = (snapshot.size()?, [0; SHA256_OUTPUT_LEN]);
    if size % SECTOR_BYTES != told.len() as u64 {
        return Err(BackupError::NoChecksum);
    }
    let end = size - told.len() as u64;
    snapshot.fill(&mut told, end)?;
    let (mut found, mut buffer) = (Checksum::default(), vec![0; STEP_BYTES]);
    for offset in (0..end).step_by(STEP_BYTES) {
        buffer.truncate((end - offset).min(STEP_BYTES as u64) as usize);
        snapshot.fill(&mut buffer, offset)?;
        found.add(&buffer);
    }
    Ok((Bytes::copy_from_slice(&told), found.finish()))
}
