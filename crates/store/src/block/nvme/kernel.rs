//! The controller behind a character device, by `<linux/nvme_ioctl.h>`.

use super::{Command, Controller};
use crate::block::{Buffer, Io, Request, file, ready, request};
use crate::executor::{Lent, ring};
use io_uring::{opcode, types};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;

const GROUP: u32 = b'N' as u32;
const IOCTL_ID: libc::Ioctl = libc::_IO(GROUP, 0x40);
const IOCTL_ADMIN_CMD: libc::Ioctl = libc::_IOWR::<[u8; 72]>(GROUP, 0x41);
const IOCTL_IO_CMD: libc::Ioctl = libc::_IOWR::<[u8; 72]>(GROUP, 0x43);
const URING_CMD_IO: u32 = libc::_IOWR::<[u8; 72]>(GROUP, 0x80) as u32;

/// Private, because the kernel trusts the number of blocks in a command to match the length of its data.
pub(super) struct Kernel(Arc<File>);

/// The controller, and the id of the namespace.
pub(super) fn open(path: &Path) -> io::Result<(Kernel, u32)> {
    let device = File::options().read(true).write(true).open(path)?;
    // SAFETY: the request takes no argument.
    let namespace = unsafe { libc::ioctl(device.as_raw_fd(), IOCTL_ID, 0) };
    if namespace <= 0 {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "not an NVMe namespace, such as /dev/ng0n1",
        ));
    }
    file::lock(&device)?;
    Ok((Kernel(Arc::new(device)), namespace.unsigned_abs()))
}

impl Kernel {
    fn call(&self, request: libc::Ioctl, command: Command, data: &mut Buffer) -> io::Result<u32> {
        let mut encoded = command.encode(data);
        // SAFETY: the kernel uses 72 bytes of `encoded`, and `data`. Both are ours alone until the call returns.
        let status = unsafe { libc::ioctl(self.0.as_raw_fd(), request, encoded.as_mut_ptr()) };
        u32::try_from(status).map_err(|_| io::Error::last_os_error())
    }
}

impl Controller for Kernel {
    fn admin(&self, command: Command, data: &mut Buffer) -> io::Result<u32> {
        self.call(IOCTL_ADMIN_CMD, command, data)
    }

    fn execute(&self, command: Command, data: &mut Buffer) -> io::Result<u32> {
        self.call(IOCTL_IO_CMD, command, data)
    }

    fn submit(&self, command: Command, mut data: Buffer) -> Io<(u32, Buffer)> {
        let Some(ring) = ring() else {
            return ready(
                self.execute(command, &mut data)
                    .map(|status| (status, data)),
            );
        };
        let entry = opcode::UringCmd80::new(types::Fd(self.0.as_raw_fd()), URING_CMD_IO)
            .buf_index(ring.slot_of(&data))
            .cmd(command.encode(&mut data));
        // Lent as a read whichever way the data goes: nobody else holds it.
        let lent = Lent {
            request: Request::Read {
                page: 0,
                buffer: data,
            },
            spans: Vec::new(),
        };
        // SAFETY: the entry names the descriptor and the buffer of `lent`, with the buffer's own length.
        let completion = unsafe { ring.start(entry.build(), self.0.clone(), lent) };
        Box::pin(async {
            let (status, lent) = completion.await;
            Ok((status?, request::filled(ready(Ok(lent.request))).await?))
        })
    }
}
