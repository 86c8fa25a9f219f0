//! The file of an engine as of one write, for another member with the same engine.

use bytes::Bytes;

use super::EngineError;

/// A file that [`Import`](super::Import) makes an engine of. Later writes to the engine do not change it.
pub trait FileImage: Send + Sync {
    /// The engine and its formats. See [`EngineKind::file_format`](super::EngineKind::file_format).
    fn format(&self) -> &'static str;

    /// Its size.
    fn bytes(&self) -> u64;

    /// About `bytes_max` from an offset on; empty beyond the end. `offset` is 0, or where an earlier read ended.
    /// The bytes are not verified.
    fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, EngineError>;
}
