//! Has mimalloc return freed memory to the system.
//!
//! It keeps freed pages for a second, and returns them only during later allocations. These calls do nothing for a
//! program that embeds the server and has another allocator.

use libmimalloc_sys::{mi_collect, mi_option_purge_delay, mi_option_set_default};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicBool, Ordering};

/// A block up to this size is not worth a system call.
const KEPT_BYTES_MAX: usize = 8 << 10;

static IS_TIGHT: AtomicBool = AtomicBool::new(false);
static DISCARDS: AtomicBool = AtomicBool::new(false);

/// mimalloc, as the server uses it. Near a tight memory limit, a freed block returns its memory at once.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: Each call goes to mimalloc with the caller's arguments.
unsafe impl GlobalAlloc for Allocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: See the impl.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline(always)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: See the impl.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline(always)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: See the impl.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() > KEPT_BYTES_MAX && DISCARDS.load(Ordering::Relaxed) {
            // SAFETY: The caller has given up the block, and mimalloc does not have it yet.
            unsafe { discard(block, layout.size()) }
        }
        // SAFETY: See the impl.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Returns the system pages that lie wholly within a block. Their contents are lost.
///
/// # Safety
///
/// The caller must have exclusive access to the block, which must be on the heap.
#[cold]
unsafe fn discard(block: *mut u8, bytes: usize) {
    // SAFETY: It takes no pointer, and allocates nothing.
    let Ok(page_bytes @ 1..) = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }) else {
        return;
    };
    let start = block.addr().next_multiple_of(page_bytes);
    let end = (block.addr() + bytes) / page_bytes * page_bytes;
    if start < end {
        // SAFETY: Both ends are page boundaries within the block, so the kernel touches nothing outside it. The pages
        // stay mapped. If the call fails, as it does for locked memory, they stay resident too.
        unsafe {
            libc::madvise(
                block.with_addr(start).cast(),
                end - start,
                libc::MADV_DONTNEED,
            )
        };
    }
}

/// Sets whether a freed block returns its memory at once, under a tight limit. Otherwise it stays resident while its
/// mimalloc page has a live block. Each thread has such pages of 512 KiB for each size.
pub(super) fn discard_freed_blocks(is_on: bool) {
    DISCARDS.store(is_on && IS_TIGHT.load(Ordering::Relaxed), Ordering::Relaxed);
}

/// From now on, freed pages go back at once. That costs page faults when they are needed again.
pub(super) fn keep_no_free_pages() {
    IS_TIGHT.store(true, Ordering::Relaxed);
    release(true);
    // SAFETY: It takes no pointer, and stores the option atomically.
    unsafe { mi_option_set_default(mi_option_purge_delay, 0) }
}

/// Returns the pages that have been free for a second, or `all` free pages.
pub fn release(all: bool) {
    // SAFETY: It takes no pointer, may be called on any thread, and touches only memory that was freed.
    unsafe { mi_collect(all) }
}

#[cfg(test)]
mod tests {
    #[test]
    #[cfg(target_os = "linux")]
    fn discarding_a_block_keeps_its_neighbours() {
        let (start, end) = (100_001, 400_003);
        let mut heap = vec![7_u8; 500_000];
        // SAFETY: The block is a part of the vector, and is borrowed exclusively.
        unsafe { super::discard(heap[start..end].as_mut_ptr(), end - start) };
        assert!(heap[..start].iter().chain(&heap[end..]).all(|&it| it == 7));
        assert_eq!(heap[250_000], 0);
    }
}
