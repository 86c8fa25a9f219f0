//! Compression with zstd, and optional encryption with age.

#[cfg_attr(feature = "encryption", path = "with_age.rs")]
#[cfg_attr(not(feature = "encryption"), path = "without_age.rs")]
mod keys;

pub use keys::{Identities, Recipients};
use std::io::{self, Write};

/// zstd's fastest regular level.
const LEVEL: i32 = 1;
/// The first bytes of an age file.
pub(crate) const AGE_MAGIC: &[u8] = b"age-encryption.org/";

/// A writer of one zstd frame with a checksum.
pub(crate) fn compress<W: Write>(output: W) -> io::Result<zstd::Encoder<'static, W>> {
    let mut encoder = zstd::Encoder::new(output, LEVEL)?;
    encoder.include_checksum(true)?;
    Ok(encoder)
}
