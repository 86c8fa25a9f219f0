//! The kernel really refuses, and the file device steps down.

use crate::devices::{PAGES, conforms, noise};
use std::os::unix::fs::OpenOptionsExt;
use store::block::file::FileBlockDevice;
use store::block::{BlockDevice, DeviceKind};
use store::executor::block_on;

/// Has a system call fail on this thread and those that it starts, as a container's seccomp profile does.
fn forbid(call: libc::c_long, errno: i32) {
    let step = |code: u32, k, jf| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let mut filter = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, call as u32, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32, 0),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: the kernel only reads the program, during the call.
    unsafe {
        assert_eq!(
            libc::prctl(
                libc::PR_SET_NO_NEW_PRIVS,
                1_usize,
                0_usize,
                0_usize,
                0_usize
            ),
            0
        );
        assert_eq!(
            libc::prctl(
                libc::PR_SET_SECCOMP,
                libc::SECCOMP_MODE_FILTER as usize,
                &program
            ),
            0
        );
    }
}

fn without<T: Send>(call: libc::c_long, errno: i32, work: impl FnOnce() -> T + Send) -> T {
    let work = || {
        forbid(call, errno);
        work()
    };
    std::thread::scope(|scope| scope.spawn(work).join().unwrap())
}

fn open_in(directory: &tempfile::TempDir) -> FileBlockDevice {
    FileBlockDevice::open(directory.path().join("pages"), PAGES).unwrap()
}

fn conforming_rung() -> DeviceKind {
    let directory = crate::directory();
    let device = open_in(&directory);
    conforms(&device);
    device.kind()
}

/// Found out without the engine.
fn has_ring_and_direct_io() -> bool {
    let directory = crate::directory();
    let mut options = std::fs::File::options();
    let file = options
        .write(true)
        .create_new(true)
        .custom_flags(libc::O_DIRECT)
        .open(directory.path().join("probe"));
    let ring: std::io::Result<io_uring::IoUring> =
        io_uring::IoUring::builder().setup_coop_taskrun().build(256);
    let is_tmpfs = |file| {
        i128::from(rustix::fs::fstatfs(file).unwrap().f_type) == i128::from(libc::TMPFS_MAGIC)
    };
    ring.is_ok() && file.is_ok_and(|file| !is_tmpfs(file))
}

#[test]
fn without_io_uring_it_is_buffered() {
    assert_eq!(
        without(libc::SYS_io_uring_setup, libc::EPERM, conforming_rung),
        DeviceKind::Buffered
    );
    assert_eq!(
        without(libc::SYS_io_uring_enter, libc::ENOSYS, conforming_rung),
        DeviceKind::Buffered
    );
}

#[test]
fn without_registration_it_is_direct() {
    let expected = if has_ring_and_direct_io() {
        DeviceKind::Direct
    } else {
        DeviceKind::Buffered
    };
    assert_eq!(
        without(libc::SYS_io_uring_register, libc::EPERM, conforming_rung),
        expected
    );
}

#[test]
fn a_thread_without_a_ring_can_use_a_direct_file() {
    let directory = crate::directory();
    let device = open_in(&directory);
    without(libc::SYS_io_uring_setup, libc::ENOMEM, || conforms(&device));
}

#[test]
fn on_tmpfs_it_is_buffered() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    let device = open_in(&directory);
    assert_eq!(device.kind(), DeviceKind::Buffered);
    conforms(&device);
}

#[test]
fn it_grows_without_fallocate_and_reports_a_full_disk() {
    without(libc::SYS_fallocate, libc::EOPNOTSUPP, conforming_rung);
    let directory = crate::directory();
    drop(open_in(&directory));
    let device = without(libc::SYS_fallocate, libc::ENOSPC, || open_in(&directory));
    assert_eq!(
        block_on(device.resize(2 * PAGES)).unwrap_err().kind(),
        std::io::ErrorKind::StorageFull
    );
    assert_eq!(device.pages(), PAGES);
}

#[test]
fn the_buffered_rung_syncs_when_it_promises_durability() {
    let directory = crate::directory();
    let open = || {
        FileBlockDevice::open_at_most(directory.path().join("pages"), 1, DeviceKind::Buffered)
            .unwrap()
    };
    let device = without(libc::SYS_fdatasync, libc::EIO, open);
    block_on(device.write(0, vec![noise(1, 0)])).unwrap();
    for durable in [device.flush(), device.write_durable(0, noise(1, 0))] {
        assert_eq!(
            block_on(durable).unwrap_err().raw_os_error(),
            Some(libc::EIO)
        );
    }
}

#[test]
fn with_little_lockable_memory_it_does_without() {
    if crate::child_argument().is_none() {
        let output = crate::child("ladder::with_little_lockable_memory_it_does_without", "")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        println!("{said}");
        return assert!(
            output.status.success() && said.contains("1 MiB"),
            "{output:?}"
        );
    }
    // CAP_IPC_LOCK, which root has, lifts the limit.
    let (mut header, mut sets) = ([0x2008_0522_u32, 0], [0_u32; 6]);
    // SAFETY: the arrays have the layout of version 3 of the calls' structures.
    unsafe {
        assert_eq!(libc::syscall(libc::SYS_capget, &mut header, &mut sets), 0);
        sets[0] &= !(1 << 14);
        assert_eq!(libc::syscall(libc::SYS_capset, &mut header, &sets), 0);
    }
    // Room for one of the suite's three slabs, then for none.
    for mebibytes in [3, 1] {
        let limit = libc::rlimit {
            rlim_cur: mebibytes << 20,
            rlim_max: mebibytes << 20,
        };
        // SAFETY: the kernel only reads the limit. It refuses if the limit is lower already, which is as good.
        unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit) };
        let rung = conforming_rung();
        println!("{mebibytes} MiB: {rung}");
        assert!(mebibytes > 1 || rung != DeviceKind::DirectFixed);
    }
}
