//! What the operating system lets the process use, and the units that it counts in.

/// How many files this process may open; None if unlimited or unknown.
pub fn open_files_limit() -> Option<u64> {
    soft_limit(libc::RLIMIT_NOFILE)
}

/// How much virtual memory this process may use, in bytes; None if unlimited or unknown.
pub fn virtual_memory_limit() -> Option<u64> {
    soft_limit(libc::RLIMIT_AS)
}

fn soft_limit(resource: libc::__rlimit_resource_t) -> Option<u64> {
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
    let files = std::fs::read_dir("/proc/self/fd").ok()?;
    Some(files.count() as u64)
}

/// The size of a page of memory, in bytes.
pub fn page_bytes() -> u64 {
    system_constant(libc::_SC_PAGESIZE)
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
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
        }
    }
}

/// Keeps every page in memory that the process has touched or will touch.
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
