//! What the operating system lets the process use, and the units that it counts in.

/// How many files this process may open; None if unlimited or unknown.
pub fn open_files_limit() -> Option<u64> {
    soft_limit(libc::RLIMIT_NOFILE)
}

/// How much virtual memory this process may use, in bytes; None if unlimited or unknown.
pub(crate) fn virtual_memory_limit() -> Option<u64> {
    soft_limit(libc::RLIMIT_AS)
}

/// glibc has a type of its own for the name of a limit.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
type Resource = libc::c_int;

fn soft_limit(resource: Resource) -> Option<u64> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: getrlimit writes one rlimit struct through the pointer, which is valid for that.
    let failed = unsafe { libc::getrlimit(resource, &mut limit) } != 0;
    if failed || limit.rlim_cur == libc::RLIM_INFINITY {
        return None;
    }
    Some(limit.rlim_cur)
}

/// How many files this process has open; None if unknown.
pub fn open_files() -> Option<u64> {
    match cfg!(target_os = "linux") {
        true => reported_or_listed("/proc/self/fd"),
        false => listed("/dev/fd"),
    }
}

/// From 6.2, Linux reports the number of descriptors as the size of their directory. Before, that size is 0.
fn reported_or_listed(directory: &str) -> Option<u64> {
    let size = std::fs::metadata(directory).ok().map(|it| it.len());
    size.filter(|it| *it > 0).or_else(|| listed(directory))
}

fn listed(directory: &str) -> Option<u64> {
    Some(std::fs::read_dir(directory).ok()?.count() as u64)
}

/// The size of a page of memory, in bytes.
pub fn page_bytes() -> u64 {
    system_constant(libc::_SC_PAGESIZE)
}

/// The host's physical memory in bytes; None if unknown.
pub(super) fn host_memory_bytes() -> Option<u64> {
    let pages = system_constant(libc::_SC_PHYS_PAGES);
    (pages > 1).then(|| pages.saturating_mul(page_bytes()))
}

/// How many ticks a second has where the kernel counts time in ticks.
pub fn ticks_per_second() -> f64 {
    system_constant(libc::_SC_CLK_TCK) as f64
}

/// Never 0, so that it can be divided by.
fn system_constant(name: libc::c_int) -> u64 {
    // SAFETY: sysconf touches no memory of ours. An unknown name gives -1.
    let value = unsafe { libc::sysconf(name) };
    u64::try_from(value).unwrap_or(1).max(1)
}

/// Raises the soft limit of open files to the hard one, as Go programs do at start.
pub fn raise_open_files_limit() {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: both calls get a pointer to one valid rlimit struct.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max.min(kernel_files_max()).max(limit.rlim_cur);
            libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
        }
    }
}

/// On macOS the hard limit is usually infinite, but a process can open no more than `kern.maxfilesperproc` files.
#[cfg(target_os = "macos")]
fn kernel_files_max() -> libc::rlim_t {
    /// `OPEN_MAX`, which setrlimit always accepts.
    const FALLBACK: libc::c_int = 10_240;
    let mut files = FALLBACK;
    let mut bytes = size_of_val(&files);
    // SAFETY: the name ends with a zero, and sysctlbyname writes at most `bytes` bytes to `files`.
    let status = unsafe {
        libc::sysctlbyname(
            c"kern.maxfilesperproc".as_ptr(),
            (&raw mut files).cast(),
            &mut bytes,
            std::ptr::null_mut(),
            0,
        )
    };
    let files = if status == 0 { files } else { FALLBACK };
    files.unsigned_abs().into()
}

#[cfg(not(target_os = "macos"))]
fn kernel_files_max() -> libc::rlim_t {
    libc::RLIM_INFINITY
}

/// Always fails: only Linux can lock all memory of a process.
#[cfg(not(target_os = "linux"))]
pub fn lock_memory() -> std::io::Result<()> {
    Err(std::io::Error::new(
        std::io::ErrorKind::Unsupported,
        "memory can be locked only on Linux; remove the flag",
    ))
}

/// Keeps every page in memory that the process has touched or will touch.
#[cfg(target_os = "linux")]
pub fn lock_memory() -> std::io::Result<()> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the first two calls get a pointer to one valid rlimit struct; mlockall changes no memory.
    let failed = unsafe {
        libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit);
        // Under a finite limit allocations would fail some day. Under 0 locking fails now, unless no limit applies.
        let is_unlimited = limit.rlim_max == libc::RLIM_INFINITY;
        limit.rlim_cur = if is_unlimited { limit.rlim_max } else { 0 };
        libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit) != 0
            || libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) != 0
    };
    match failed {
        true => Err(std::io::Error::last_os_error()),
        false => Ok(()),
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn p_13_open_files_are_listed_only_if_the_kernel_reports_no_number() {
        // A regular file has a size, and cannot be listed.
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(10_000).unwrap();
        assert_eq!(
            reported_or_listed(file.path().to_str().unwrap()),
            Some(10_000)
        );
        // This directory has the same entries as that of the descriptors, and the size 0.
        assert!(reported_or_listed("/proc/self/fdinfo").unwrap() > 1);
        assert!(open_files().unwrap() > 0);
    }
}
