//! Aligned memory: buffers of their own, and frames carved from slabs that a ring can register.

use super::PAGE_BYTES;
use parking_lot::Mutex;
use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::{fmt, ptr, slice};

/// 2 MiB. Registering a slab makes all of it resident, so a pool grows by small ones.
const SLAB_FRAMES: usize = 512;
/// The first slab is smaller, because an empty store needs no more.
const FIRST_SLAB_FRAMES: usize = 64;
/// A sub-pool takes so many frames from its parent at a time.
const REFILL_FRAMES: usize = 32;

/// Whole pages of memory, aligned for direct I/O. They stay where they are when the buffer moves.
pub struct Buffer(Memory);

enum Memory {
    /// The pages are `bytes[start..]`. Aligning by hand spares the allocator `memalign`, which fragments its heap.
    Heap {
        bytes: Vec<u8>,
        start: usize,
    },
    Frame {
        frame: Frame,
        pool: FramePool,
    },
}

impl Buffer {
    /// `pages` pages of zeros, from the heap.
    pub fn zeroed(pages: usize) -> Self {
        let mut bytes = vec![0_u8; pages.saturating_add(1).saturating_mul(PAGE_BYTES)];
        let start = bytes.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        bytes.truncate(start + pages * PAGE_BYTES);
        Self(Memory::Heap { bytes, start })
    }

    /// A copy of `bytes`, with zeros up to the end of the last page.
    pub fn padded(bytes: &[u8]) -> Self {
        let mut buffer = Self::zeroed(bytes.len().div_ceil(PAGE_BYTES));
        buffer[..bytes.len()].copy_from_slice(bytes);
        buffer
    }

    /// The size.
    pub fn pages(&self) -> usize {
        self.len() / PAGE_BYTES
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn slab(&self) -> Option<&Arc<Slab>> {
        match &self.0 {
            Memory::Heap { .. } => None,
            Memory::Frame { frame, .. } => Some(&frame.slab),
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Heap { bytes, start } => &bytes[*start..],
            // SAFETY: the frame lies in a mapping that it keeps alive and that the kernel initialised. The pool lends a
            // frame to one buffer at a time, so borrowing the buffer is borrowing the bytes.
            Memory::Frame { frame, .. } => unsafe {
                slice::from_raw_parts(frame.start(), PAGE_BYTES)
            },
        }
    }
}

impl DerefMut for Buffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Heap { bytes, start } => &mut bytes[*start..],
            // SAFETY: as in `deref`, and this borrow is exclusive.
            Memory::Frame { frame, .. } => unsafe {
                slice::from_raw_parts_mut(frame.start(), PAGE_BYTES)
            },
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Memory::Frame { frame, pool } = &self.0 {
            let (slab, address) = (frame.slab.clone(), frame.address);
            pool.0.lock().free.push(Frame { slab, address });
        }
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} pages)", self.pages())
    }
}

/// The right to one page of a slab.
struct Frame {
    slab: Arc<Slab>,
    address: usize,
}

impl Frame {
    #[inline]
    fn start(&self) -> *mut u8 {
        ptr::with_exposed_provenance_mut(self.address)
    }
}

/// An anonymous mapping: unlike the heap's memory, it surely returns to the system.
pub(crate) struct Slab {
    address: usize,
    bytes: usize,
}

impl Slab {
    fn map(frames: usize) -> Self {
        let bytes = frames * PAGE_BYTES;
        let (access, kind) = (
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
        );
        // SAFETY: a new mapping at an address of the kernel's choice touches no memory in use.
        let start = unsafe { libc::mmap(ptr::null_mut(), bytes, access, kind, -1, 0) };
        if start == libc::MAP_FAILED {
            handle_alloc_error(Layout::new::<[u8; SLAB_FRAMES * PAGE_BYTES]>());
        }
        // One entry of the TLB for a whole slab. If the kernel declines, pages are small as before.
        #[cfg(target_os = "linux")]
        // SAFETY: advice about our own mapping, which changes none of its contents.
        unsafe {
            libc::madvise(start, bytes, libc::MADV_HUGEPAGE)
        };
        Self {
            address: start.expose_provenance(),
            bytes,
        }
    }

    pub(crate) fn span(&self) -> libc::iovec {
        libc::iovec {
            iov_base: ptr::with_exposed_provenance_mut(self.address),
            iov_len: self.bytes,
        }
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: the mapping is ours, and every frame in it holds the slab, so none is left.
        unsafe { libc::munmap(self.span().iov_base, self.bytes) };
    }
}

/// A bounded supply of one-page buffers. A buffer returns to it when dropped, on whichever thread.
#[derive(Clone)]
pub struct FramePool(Arc<Mutex<Frames>>);

struct Frames {
    free: Vec<Frame>,
    mapped: usize,
    max: usize,
    parent: Option<FramePool>,
}

impl Frames {
    /// Adds free frames if there are none, as far as `max` allows.
    fn refill(&mut self) {
        let room = self.max - self.mapped;
        if !self.free.is_empty() || room == 0 {
            return;
        }
        if let Some(parent) = &self.parent {
            let mut parent = parent.0.lock();
            parent.refill();
            let left = parent.free.len().saturating_sub(REFILL_FRAMES.min(room));
            self.free.extend(parent.free.drain(left..));
        } else {
            let count = room.min(match self.mapped {
                0 => FIRST_SLAB_FRAMES,
                _ => SLAB_FRAMES,
            });
            let slab = Arc::new(Slab::map(count));
            let frame = |at| Frame {
                slab: slab.clone(),
                address: slab.address + at * PAGE_BYTES,
            };
            self.free.extend((0..count).rev().map(frame));
        }
        self.mapped += self.free.len();
    }
}

impl FramePool {
    /// A pool that takes memory as it is needed, up to `frames_max` pages.
    pub fn new(frames_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Frames {
            free: Vec::new(),
            mapped: 0,
            max: frames_max,
            parent: None,
        })))
    }

    /// For a probe of the kernel's limits, which a pool's small first slab would not show.
    #[cfg(target_os = "linux")]
    pub(crate) fn frame_of_full_slab() -> Option<Buffer> {
        let pool = Self::new(usize::MAX);
        pool.0.lock().mapped = FIRST_SLAB_FRAMES;
        pool.take()
    }

    /// A pool with a lock of its own, which takes up to `frames_max` frames from this one and keeps them. Sub-pools
    /// share slabs, so a nearly empty cache makes only one resident.
    pub(crate) fn sub_pool(&self, frames_max: usize) -> Self {
        let pool = Self::new(frames_max);
        pool.0.lock().parent = Some(self.clone());
        pool
    }

    /// A frame, which holds what its last user left in it; `None` if all are in use.
    pub fn take(&self) -> Option<Buffer> {
        let mut frames = self.0.lock();
        frames.refill();
        let frame = frames.free.pop()?;
        Some(Buffer(Memory::Frame {
            frame,
            pool: self.clone(),
        }))
    }

    /// How many frames are lent.
    pub fn in_use(&self) -> usize {
        let frames = self.0.lock();
        frames.mapped - frames.free.len()
    }

    /// The size of the slabs so far.
    pub fn resident_bytes(&self) -> usize {
        self.0.lock().mapped * PAGE_BYTES
    }
}
