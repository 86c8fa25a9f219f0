//! A value where it lies.

use std::fmt;
use std::ops::{Deref, Range};

use bytes::Bytes;

use crate::cache::Frame;
use crate::writebuf::Change;

/// The bytes of a value, not copied: it pins the page, or the chunk of a write buffer, that holds them. To keep many
/// for long, use [`into_bytes`](Self::into_bytes).
#[derive(Clone)]
pub struct Value(pub(crate) Source);

#[derive(Clone)]
pub(crate) enum Source {
    Buffered(Change),
    Paged(Frame, Range<usize>),
    /// Put together from several frames.
    Joined(Vec<u8>),
}

impl Value {
    /// The value in memory of its own.
    pub fn into_bytes(self) -> Bytes {
        match self.0 {
            Source::Joined(bytes) => bytes.into(),
            Source::Paged(ref extent, _) if extent.pages() > 1 => Bytes::from_owner(self),
            _ => Bytes::copy_from_slice(&self),
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Buffered(change) => change.value().unwrap_or_default(),
            Source::Paged(frame, span) => &frame[span.clone()],
            Source::Joined(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl<T: AsRef<[u8]>> PartialEq<T> for Value {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}
