//! Writes to the arguments that the kernel has put into this process.

use std::ffi::{CStr, OsString, c_char};
use std::ops::Range;

/// Fills the ranges of each word with `*`.
///
/// # Safety
///
/// The process must have no other thread, and `words` must be its arguments as the kernel has laid them out.
pub(crate) unsafe fn overwrite(words: &[OsString], secrets: &[Vec<Range<usize>>]) {
    let mut next = first_argument();
    if next.is_null() {
        return;
    }
    for (word, secrets) in words.iter().zip(secrets) {
        let word = word.as_encoded_bytes();
        // SAFETY: The kernel stores the arguments one after another on the stack, each with its NUL. `next` is the
        // first one, or follows one that was not the last. So it points to a string that lives as long as the process.
        let found = unsafe { CStr::from_ptr(next) };
        // A loader that is run by hand can replace the first argument.
        if found.to_bytes() != word {
            return;
        }
        for at in secrets
            .iter()
            .cloned()
            .flatten()
            .filter(|at| *at < word.len())
        {
            // SAFETY: The byte is inside that string, the stack is writable, and no other thread reads it. The write
            // is volatile, because only the kernel reads the result.
            unsafe { next.add(at).cast::<u8>().write_volatile(b'*') };
        }
        next = next.wrapping_add(word.len() + 1);
    }
}

#[cfg(target_os = "linux")]
fn first_argument() -> *mut c_char {
    unsafe extern "C" {
        static program_invocation_name: *mut c_char;
    }
    // SAFETY: glibc and musl set it to `argv[0]` before `main`, and nothing changes it later.
    unsafe { program_invocation_name }
}

#[cfg(target_os = "macos")]
fn first_argument() -> *mut c_char {
    unsafe extern "C" {
        fn _NSGetArgv() -> *mut *mut *mut c_char;
    }
    // SAFETY: It returns the address of `argv`, which has at least its final null pointer.
    unsafe { **_NSGetArgv() }
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn first_argument() -> *mut c_char {
    std::ptr::null_mut()
}
