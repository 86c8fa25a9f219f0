//! How much memory the process may use.

use rusd_messages::{Clock, MemoryBudget, MemoryLimit};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Below this limit, the pages that the allocator keeps after they are freed could fill the reserve.
const TIGHT_BYTES: u64 = 1 << 30;

const CGROUP_MOUNT: &str = "/sys/fs/cgroup";
/// The lines of `memory.stat` for kernel memory that counts against the limit, and cannot be reclaimed.
const KERNEL_STATS: [&str; 4] = ["sock", "kernel_stack", "pagetables", "slab_unreclaimable"];
/// Reading that file makes the kernel add up counters of all CPUs, so a reading is reused for this long.
const KERNEL_REUSE_MS: u64 = 100;

static BUDGET: OnceLock<MemoryBudget> = OnceLock::new();

/// The `memory.stat` of the process's cgroup, if that group sets the limit in force.
static CGROUP_STAT: OnceLock<(PathBuf, Clock)> = OnceLock::new();

/// The smallest of `--memory-limit`, the host's memory, and the limits of the process's cgroup and its ancestors, in
/// bytes. None if none of them is known.
pub fn memory_limit() -> Option<u64> {
    budget().limit.bytes().or_else(system_limit)
}

/// Fixes the limit from which pools, queues and caches are sized. Only the first call in a process has an effect. The
/// program passes the resulting budget to its parts.
pub fn limit_memory(configured_bytes: Option<u64>) -> &'static MemoryBudget {
    if let Some(bytes) = configured_bytes.into_iter().chain(system_limit()).min() {
        BUDGET.get_or_init(|| MemoryBudget::of(MemoryLimit::of_bytes(bytes)));
        rusd_proto::txn_parts::limit(budget().clients.txn_parts);
        if let Some(stat) = own_stat(&own_cgroups(), Path::new(CGROUP_MOUNT), bytes) {
            CGROUP_STAT.get_or_init(|| (stat, Clock::start()));
        }
        if bytes < TIGHT_BYTES {
            super::allocator::keep_no_free_pages();
        }
    }
    budget()
}

/// The budget that [`limit_memory`] has fixed. Other crates are given theirs, so that their tests can choose it.
pub(crate) fn budget() -> &'static MemoryBudget {
    BUDGET.get().unwrap_or(&MemoryBudget::AMPLE)
}

/// What counts against the limit. None on systems without /proc.
pub fn used_bytes() -> Option<u64> {
    static READ_AGAIN_MS: AtomicU64 = AtomicU64::new(0);
    static KERNEL_BYTES: AtomicU64 = AtomicU64::new(0);
    if let Some((stat, clock)) = CGROUP_STAT.get()
        && clock.now_ms() >= READ_AGAIN_MS.load(Ordering::Relaxed)
    {
        READ_AGAIN_MS.store(clock.now_ms() + KERNEL_REUSE_MS, Ordering::Relaxed);
        let text = std::fs::read_to_string(stat).unwrap_or_default();
        KERNEL_BYTES.store(kernel_bytes(&text), Ordering::Relaxed);
    }
    Some(anonymous_bytes()?.saturating_add(KERNEL_BYTES.load(Ordering::Relaxed)))
}

fn kernel_bytes(stat: &str) -> u64 {
    let lines = stat.lines().filter_map(|line| line.split_once(' '));
    let counted = lines.filter(|(name, _)| KERNEL_STATS.contains(name));
    counted
        .filter_map(|(_, bytes)| bytes.parse().ok())
        .fold(0, u64::saturating_add)
}

/// The `memory.stat` of the process's own group in cgroup v2. None unless the group's limit is about `limit_bytes`: a
/// wider group may hold the sockets of other programs.
fn own_stat(cgroups: &str, mount: &Path, limit_bytes: u64) -> Option<PathBuf> {
    let group = cgroups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let dir = mount.join(group.trim_start_matches('/'));
    let own_bytes = lowest(&dir, "", &["memory.max", "memory.high"])?;
    (own_bytes / 2 < limit_bytes).then(|| dir.join("memory.stat"))
}

fn own_cgroups() -> String {
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// The resident memory that the kernel cannot reclaim by dropping file pages. None on systems without /proc.
fn anonymous_bytes() -> Option<u64> {
    let mut text = [0; 128];
    let mut file = std::fs::File::open("/proc/self/statm").ok()?;
    let length = file.read(&mut text).ok()?;
    let pages = anonymous_pages(std::str::from_utf8(text.get(..length)?).ok()?)?;
    Some(pages.saturating_mul(super::page_bytes()))
}

/// The second number of /proc/self/statm counts all resident pages, and the third those of files.
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut pages = statm.split(' ').skip(1).map(str::parse::<u64>);
    pages.next()?.ok()?.checked_sub(pages.next()?.ok()?)
}

fn system_limit() -> Option<u64> {
    let of_cgroup = cgroup_limit(&own_cgroups(), Path::new(CGROUP_MOUNT));
    of_cgroup
        .into_iter()
        .chain(super::limits::host_memory_bytes())
        .min()
}

/// `cgroups` is the text of /proc/self/cgroup, and `mount` is where the hierarchies are mounted.
fn cgroup_limit(cgroups: &str, mount: &Path) -> Option<u64> {
    let limits = cgroups.lines().filter_map(|line| {
        let (_hierarchy, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(':')?;
        if controllers.is_empty() {
            // Above memory.high the kernel throttles the process, so that is a limit too.
            lowest(mount, group, &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            lowest(&mount.join("memory"), group, &["memory.limit_in_bytes"])
        } else {
            None
        }
    });
    limits.min()
}

/// The lowest number in these files of a group and its ancestors. A container may see only its own group, at the root.
fn lowest(root: &Path, group: &str, files: &[&str]) -> Option<u64> {
    let groups = Path::new(group.trim_start_matches('/')).ancestors();
    let paths = groups.flat_map(|group| files.iter().map(move |file| root.join(group).join(file)));
    // "max" is no number, and no limit.
    let limits = paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok());
    limits.min()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mount.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        cgroup_limit(cgroups, mount.path())
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let files = [
            ("pod/memory.max", "2000\n"),
            ("pod/rusd/memory.max", "max\n"),
            ("pod/other/memory.max", "5\n"),
            ("pod/throttled/memory.high", "1500\n"),
        ];
        assert_eq!(limit("0::/pod/rusd\n", &files), Some(2000));
        assert_eq!(limit("0::/pod/throttled\n", &files), Some(1500));
        assert_eq!(limit("0::/\n", &files), None);
        assert_eq!(limit("0::/\n", &[("memory.max", "700\n")]), Some(700));
    }

    #[test]
    fn a_container_with_cgroup_v1_finds_its_limit_at_the_root() {
        let cgroups = "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n0::/\nnonsense\n";
        let files = [("memory/memory.limit_in_bytes", "4096\n")];
        assert_eq!(limit(cgroups, &files), Some(4096));
    }

    #[test]
    fn the_sockets_of_a_group_count_if_it_sets_the_limit() {
        let mount = tempfile::tempdir().unwrap();
        let group = mount.path().join("pod/rusd");
        std::fs::create_dir_all(group.join("child")).unwrap();
        std::fs::write(group.join("memory.max"), "1000\n").unwrap();
        let stat = |cgroups, limit_bytes| own_stat(cgroups, mount.path(), limit_bytes);
        assert_eq!(stat("0::/pod/rusd\n", 900), Some(group.join("memory.stat")));
        assert_eq!(stat("0::/pod/rusd\n", 100), None);
        assert_eq!(stat("0::/pod/rusd/child\n", 1000), None);
        assert_eq!(stat("4:memory:/pod/rusd\n", 1000), None);
        let text =
            "anon 9000\nfile 8000\nkernel 700\nsock 40\nslab_reclaimable 600\npagetables 2\nsock\n";
        assert_eq!(kernel_bytes(text), 42);
    }

    #[test]
    fn pages_of_files_do_not_count_as_used() {
        assert_eq!(anonymous_pages("9000 700 200 5 0 800 0\n"), Some(500));
        assert_eq!(anonymous_pages("9000 700"), None);
    }

    #[test]
    fn the_host_has_a_limit() {
        assert!(memory_limit().is_some_and(|bytes| bytes > 1 << 20));
    }
}
