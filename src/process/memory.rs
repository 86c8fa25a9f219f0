//! How much memory the process may use.

use rusd_messages::MemoryLimit;
use std::io::Read;
use std::path::Path;

/// Below this limit, the pages that the allocator keeps after they are freed could fill the reserve.
const TIGHT_BYTES: u64 = 1 << 30;

/// A transaction may have one compare or operation for each so many bytes of the limit.
const BYTES_PER_TXN_PART: u64 = 8 << 10;

/// The smallest of `--memory-limit`, the host's memory, and the limits of the process's cgroup and its ancestors, in
/// bytes. None if none of them is known.
pub fn memory_limit() -> Option<u64> {
    MemoryLimit::of_process().bytes().or_else(system_limit)
}

/// Fixes the limit from which pools, queues and caches are sized. Only the first call in a process has an effect.
pub(crate) fn limit_memory(configured_bytes: Option<u64>) {
    if let Some(bytes) = configured_bytes.into_iter().chain(system_limit()).min() {
        MemoryLimit::of_bytes(bytes).install();
        rusd_proto::txn_parts::limit(MemoryLimit::of_process().share(BYTES_PER_TXN_PART));
        if bytes < TIGHT_BYTES {
            super::allocator::keep_no_free_pages();
        }
    }
}

/// The resident memory that the kernel cannot reclaim by dropping file pages. None on systems without /proc.
pub(crate) fn anonymous_bytes() -> Option<u64> {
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
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_cgroup = cgroup_limit(&cgroups, Path::new("/sys/fs/cgroup"));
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
    fn pages_of_files_do_not_count_as_used() {
        assert_eq!(anonymous_pages("9000 700 200 5 0 800 0\n"), Some(500));
        assert_eq!(anonymous_pages("9000 700"), None);
    }

    #[test]
    fn the_host_has_a_limit() {
        assert!(memory_limit().is_some_and(|bytes| bytes > 1 << 20));
    }
}
