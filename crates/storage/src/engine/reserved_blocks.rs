//! Whether this process may write to the reserved blocks of ext2, ext3 or ext4.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

const CAP_SYS_RESOURCE: u32 = 24;
/// The mount table can be long, and only a remount changes the answer.
const CACHE_TIME: Duration = Duration::from_secs(10);

/// False if it is unknown, and inside a user namespace, whose IDs and capabilities are not the host's.
pub(super) fn are_usable(path: &Path) -> bool {
    static BY_DEVICE: Mutex<BTreeMap<u64, (Instant, bool)>> = Mutex::new(BTreeMap::new());
    let is_ext4 = rustix::fs::statfs(path)
        .is_ok_and(|it| i128::from(it.f_type) == i128::from(libc::EXT4_SUPER_MAGIC));
    let Some(Ok(device)) = is_ext4.then(|| path.metadata().map(|it| it.dev())) else {
        return false;
    };
    let mut known = BY_DEVICE.lock();
    // A failed read keeps the last answer, so that a lack of file descriptors does not look like a full disk.
    if known
        .get(&device)
        .is_none_or(|(at, _)| at.elapsed() >= CACHE_TIME)
        && let Some(is_usable) = ask_kernel(device)
    {
        known.insert(device, (Instant::now(), is_usable));
    }
    known.get(&device).is_some_and(|(_, is_usable)| *is_usable)
}

fn ask_kernel(device: u64) -> Option<bool> {
    let read = |name| {
        let bytes = std::fs::read(Path::new("/proc/self").join(name)).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    };
    let is_host = read("uid_map")?
        .split_whitespace()
        .eq(["0", "0", "4294967295"]);
    let device = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    Some(is_host && is_entitled(&read("status")?, &read("mountinfo")?, &device) == Some(true))
}

/// The kernel's rule, on the texts of `/proc/self`. None if they lack the device or a field.
fn is_entitled(status: &str, mountinfo: &str, device: &str) -> Option<bool> {
    let mount = mountinfo
        .lines()
        .find(|it| it.split(' ').nth(2) == Some(device))?;
    let options = mount.rsplit(' ').next()?;
    // The kernel lists these options unless they are 0, also if they come from the superblock.
    let option = |name: &str| {
        options
            .split(',')
            .find_map(|it| it.strip_prefix(name))
            .unwrap_or("0")
    };
    let field = |name: &str| {
        Some(
            status
                .lines()
                .find_map(|it| it.strip_prefix(name))?
                .split_whitespace(),
        )
    };
    let capabilities = u64::from_str_radix(field("CapEff:")?.next()?, 16).ok()?;
    // The fourth ID is the one for file access.
    let mut groups = field("Gid:")?.skip(3).chain(field("Groups:")?);
    Some(
        capabilities & (1 << CAP_SYS_RESOURCE) != 0
            || field("Uid:")?.nth(3)? == option("resuid=")
            || groups.any(|it| it != "0" && it == option("resgid=")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_are_for_the_named_user_the_named_group_and_the_capability() {
        for (uid, gid, capabilities, options, expected) in [
            (0, 0, "feffffff", "rw", true),
            (0, 0, "feffffff", "rw,resuid=1000", false),
            (0, 0, "01000000", "rw,resuid=1000", true),
            (1000, 0, "0", "rw", false),
            (1000, 5, "0", "rw,resuid=1000,discard", true),
            (100, 5, "0", "rw,resuid=1000,resgid=50", false),
            (100, 5, "0", "rw,resgid=5", true),
            (100, 5, "0", "rw,resgid=27", true),
        ] {
            let status = format!(
                "Uid:\t9\t9\t9\t{uid}\nGid:\t9\t9\t9\t{gid}\nGroups:\t4 27 \nCapEff:\t{capabilities}"
            );
            let mounts = format!(
                "20 1 8:10 / / rw - ext4 /dev/sda10 rw,resuid={uid}\n\
                 21 20 8:1 / /my\\040data rw shared:1 - ext4 /dev/sda1 {options}\n"
            );
            assert_eq!(
                is_entitled(&status, &mounts, "8:1"),
                Some(expected),
                "{status} {options}"
            );
            assert_eq!(is_entitled(&status, &mounts, "8:2"), None);
        }
    }
}
