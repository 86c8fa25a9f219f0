//! Blocks of LZ4 with a dictionary, by the library that the log links already. lz4_flex, which is safe, indexes the
//! dictionary anew for each block, which for a record costs many times its compression.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ops::RangeInclusive;

use bytes::BufMut;
use lz4_sys::{LZ4_compressBound, LZ4_createStream, LZ4_freeStream, LZ4StreamEncode};

type State = *mut LZ4StreamEncode;

/// A value of such a size is copied behind the dictionary. LZ4 then searches one buffer instead of two, which saves a
/// fifth of its time. A shorter value does not repay the copy of the dictionary's index.
pub(super) const ADJOINED_BYTES: RangeInclusive<usize> = 4 << 10..=64 << 10;
/// LZ4's acceleration for those values. With pods it saves a tenth of the time, and adds 2% to the size.
const ADJOINED_ACCELERATION: c_int = 2;

// As in lz4.h of 1.10, which lz4-sys builds but does not declare in full.
#[rustfmt::skip]
unsafe extern "C" {
    fn LZ4_loadDictSlow(state: State, dictionary: *const u8, bytes: c_int) -> c_int;
    fn LZ4_sizeofState() -> c_int;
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
    /// Its spare capacity takes an adjoined value. It never grows, because the states point into it.
    dictionary: Vec<u8>,
}

impl Encoder {
    /// `None` if there is no memory for it.
    pub fn new(content: &[u8]) -> Option<Self> {
        let (indexed, bytes) = (Stream::new()?, length(content)?);
        let mut dictionary = Vec::with_capacity(content.len() + ADJOINED_BYTES.end());
        dictionary.extend_from_slice(content);
        // SAFETY: the state points into the vector from now on, which stays beside it and keeps these bytes.
        unsafe { LZ4_loadDictSlow(indexed.0, dictionary.as_mut_ptr(), bytes) };
        Some(Self {
            working: Stream::new()?,
            indexed,
            dictionary,
        })
    }

    /// Appends the block to `out`; `None` if the value is too long for one.
    pub fn encode(&mut self, value: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let bytes = length(value)?;
        // SAFETY: plain numbers.
        let room = Some(unsafe { LZ4_compressBound(bytes) }).filter(|room| *room > 0)?;
        out.reserve(room as usize);
        let (from, acceleration) = self.prepare(value);
        let to = out.spare_capacity_mut().as_mut_ptr().cast();
        // SAFETY: `from` has `bytes`, and `to` has `room`. With this much room the call cannot fail, so the state
        // stays valid. It returns how many bytes it has initialized.
        unsafe {
            let written =
                LZ4_compress_fast_continue(self.working.0, from, to, bytes, room, acceleration);
            (written > 0).then(|| out.advance_mut(written as usize))
        }
    }

    /// Makes the working state know the dictionary and forget the value before, which may be gone. Returns where to
    /// read the value, and the acceleration.
    fn prepare(&mut self, value: &[u8]) -> (*const u8, c_int) {
        let (working, indexed) = (self.working.0, self.indexed.0);
        if !ADJOINED_BYTES.contains(&value.len()) {
            // SAFETY: both states are valid, and the indexed one lives as long as the other.
            unsafe {
                LZ4_resetStream_fast(working);
                LZ4_attach_dictionary(working, indexed);
            }
            return (value.as_ptr(), 1);
        }
        // SAFETY: the states are separate allocations of this size, and lz4.h allows copying one that has loaded a
        // dictionary. `new` has reserved the largest adjoined size behind the dictionary.
        unsafe {
            let state_bytes = LZ4_sizeofState() as usize;
            std::ptr::copy_nonoverlapping::<u8>(indexed.cast(), working.cast(), state_bytes);
            let behind = self.dictionary.as_mut_ptr().add(self.dictionary.len());
            std::ptr::copy_nonoverlapping(value.as_ptr(), behind, value.len());
            (behind, ADJOINED_ACCELERATION)
        }
    }
}

/// Appends `value_bytes` to `out`; `None` unless the block makes exactly that much.
pub fn decode(
    block: &[u8],
    dictionary: &[u8],
    value_bytes: usize,
    out: &mut Vec<u8>,
) -> Option<()> {
    let (bytes, known) = (length(block)?, length(dictionary)?);
    let room = c_int::try_from(value_bytes).ok()?;
    out.reserve(value_bytes);
    let (from, to) = (block.as_ptr(), out.spare_capacity_mut().as_mut_ptr().cast());
    // SAFETY: the buffers have the lengths that are given, and it stays within them whatever the block holds. It
    // returns how many bytes it has written.
    unsafe {
        let made = LZ4_decompress_safe_usingDict(from, to, bytes, room, dictionary.as_ptr(), known);
        (made == room).then(|| out.advance_mut(value_bytes))
    }
}

/// As [`decode`], with the content of `window` as the dictionary. LZ4 takes 40% less time if the value directly follows
/// its dictionary.
pub(super) fn decode_adjoined(
    block: &[u8],
    value_bytes: usize,
    window: &mut Vec<u8>,
) -> Option<()> {
    let (bytes, known) = (length(block)?, length(window)?);
    let room = c_int::try_from(value_bytes).ok()?;
    window.reserve(value_bytes);
    let start = window.as_mut_ptr();
    // SAFETY: the allocation has `known` initialized bytes, and `room` after them. The call stays within those and the
    // block, whatever the block holds. It returns how many bytes it has written.
    unsafe {
        let to = start.add(window.len());
        let made = LZ4_decompress_safe_usingDict(block.as_ptr(), to, bytes, room, start, known);
        (made == room).then(|| window.advance_mut(value_bytes))
    }
}
