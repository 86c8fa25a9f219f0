//! Blocks of LZ4 with a dictionary, by the library that the log links already. lz4_flex, which is safe, indexes the
//! dictionary anew for each block, which for a record costs many times its compression.
#![allow(unsafe_code)]

use std::ffi::c_int;

use lz4_sys::{LZ4_compressBound, LZ4_createStream, LZ4_freeStream, LZ4StreamEncode};

type State = *mut LZ4StreamEncode;

// As in lz4.h of 1.10, which lz4-sys builds but does not declare in full.
#[rustfmt::skip]
unsafe extern "C" {
    fn LZ4_loadDictSlow(state: State, dictionary: *const u8, bytes: c_int) -> c_int;
    fn LZ4_resetStream_fast(state: State);
    fn LZ4_attach_dictionary(state: State, indexed: State);
    fn LZ4_compress_fast_continue(
        state: State, from: *const u8, to: *mut u8, bytes: c_int, room: c_int, acceleration: c_int,
    ) -> c_int;
    fn LZ4_decompress_safe_usingDict(
        from: *const u8, to: *mut u8, bytes: c_int, room: c_int, dictionary: *const u8, dictionary_bytes: c_int,
    ) -> c_int;
}

fn length(bytes: &[u8]) -> Option<c_int> {
    bytes.len().try_into().ok()
}

/// A state of the library, never null.
struct Stream(State);

// SAFETY: it is plain memory with one owner, tied to no thread.
unsafe impl Send for Stream {}

impl Stream {
    fn new() -> Option<Self> {
        // SAFETY: it only allocates.
        let state = unsafe { LZ4_createStream() };
        (!state.is_null()).then(|| Self(state))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // SAFETY: it was created in `new`, and is not used again.
        unsafe { LZ4_freeStream(self.0) };
    }
}

/// Makes blocks that refer to one dictionary, and not to each other.
pub struct Encoder {
    working: Stream,
    indexed: Stream,
    _dictionary: Vec<u8>,
}

impl Encoder {
    /// `None` if there is no memory for it.
    pub fn new(dictionary: &[u8]) -> Option<Self> {
        let (indexed, dictionary) = (Stream::new()?, dictionary.to_vec());
        // SAFETY: the state points into the vector from now on, which stays beside it and is never touched.
        unsafe { LZ4_loadDictSlow(indexed.0, dictionary.as_ptr(), length(&dictionary)?) };
        Some(Self {
            working: Stream::new()?,
            indexed,
            _dictionary: dictionary,
        })
    }

    /// Appends the block to `out`; `None` if the value is too long for one.
    pub fn encode(&mut self, value: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let (bytes, start) = (length(value)?, out.len());
        // SAFETY: plain numbers.
        let room = Some(unsafe { LZ4_compressBound(bytes) }).filter(|room| *room > 0)?;
        out.resize(start + room as usize, 0);
        let (from, to) = (value.as_ptr(), out[start..].as_mut_ptr());
        // SAFETY: both slices have the lengths that are given. The reset makes the state forget the value before,
        // which may be gone. With this much room the call cannot fail, so the state stays valid.
        let written = unsafe {
            LZ4_resetStream_fast(self.working.0);
            LZ4_attach_dictionary(self.working.0, self.indexed.0);
            LZ4_compress_fast_continue(self.working.0, from, to, bytes, room, 1)
        };
        (written > 0).then(|| out.truncate(start + written as usize))
    }
}

/// Fills `out`; `None` unless the block makes exactly that much.
pub fn decode(block: &[u8], dictionary: &[u8], out: &mut [u8]) -> Option<()> {
    let (bytes, room, known) = (length(block)?, length(out)?, length(dictionary)?);
    let (from, to) = (block.as_ptr(), out.as_mut_ptr());
    // SAFETY: the slices have the lengths that are given, and it stays within them whatever the block holds.
    let made =
        unsafe { LZ4_decompress_safe_usingDict(from, to, bytes, room, dictionary.as_ptr(), known) };
    (made == room).then_some(())
}
