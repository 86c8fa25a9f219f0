//! Has mimalloc return freed memory to the system.
//!
//! It keeps freed pages for a second, and returns them only during later allocations. These calls do nothing for a
//! program that embeds the server and has another allocator.

use libmimalloc_sys::{mi_collect, mi_option_set_default, mi_option_t};

/// `mi_option_purge_delay` of mimalloc.h, for which the crate has no name.
const PURGE_DELAY_MS: mi_option_t = 15;

/// From now on, freed pages go back at once. That costs page faults when they are needed again.
pub(super) fn keep_no_free_pages() {
    release(true);
    // SAFETY: It takes no pointer, and stores one aligned word in a static table. A thread that reads the option
    // meanwhile gets the old delay or the new one, and either is valid.
    unsafe { mi_option_set_default(PURGE_DELAY_MS, 0) }
}

/// Returns the pages that have been free for a second, or `all` free pages.
pub(crate) fn release(all: bool) {
    // SAFETY: It takes no pointer, may be called on any thread, and touches only memory that was freed.
    unsafe { mi_collect(all) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_option_is_the_one_whose_default_is_a_second() {
        // SAFETY: It takes no pointer, and only reads the table of options.
        let value = unsafe { libmimalloc_sys::mi_option_get(super::PURGE_DELAY_MS) };
        assert_eq!(value, 1000);
    }
}
