//! `O_DIRECT` through io_uring.

use super::{blocking, offset};
use crate::block::{Buffer, DeviceKind, FramePool, Io, PAGE_BYTES, Request, ready};
use crate::executor::{Lent, Ring};
use io_uring::{opcode, squeue, types};
use rustix::fs::{OFlags, fcntl_setfl, fstatfs};
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;

/// Tries each rung up to `highest`, and leaves the file set for the last that held.
pub(super) fn climb(file: &File, highest: DeviceKind) -> DeviceKind {
    // tmpfs accepts the flag, but its pages are the page cache, and the ring would hand each transfer to a thread.
    let is_memory = fstatfs(file)
        .is_ok_and(|system| i128::from(system.f_type) == i128::from(libc::TMPFS_MAGIC));
    if is_memory {
        return DeviceKind::Buffered;
    }
    let Ok(ring) = Ring::new() else {
        return DeviceKind::Buffered;
    };
    if fcntl_setfl(file, OFlags::DIRECT).is_err() {
        return DeviceKind::Buffered;
    }
    // Some file systems object only at the first transfer, or need more alignment than a page's.
    let probe = file.read_at(&mut Buffer::zeroed(1), offset(1));
    if probe.is_err_and(|error| error.kind() == ErrorKind::InvalidInput)
        && fcntl_setfl(file, OFlags::empty()).is_ok()
    {
        return DeviceKind::Buffered;
    }
    let can_register =
        || FramePool::frame_of_full_slab().is_some_and(|frame| ring.slot_of(&frame).is_some());
    if highest <= DeviceKind::DirectFixed && can_register() {
        DeviceKind::DirectFixed
    } else {
        DeviceKind::Direct
    }
}

pub(super) fn start(
    ring: &Rc<Ring>,
    file: &Arc<File>,
    request: Request,
    fixed: bool,
) -> Io<Request> {
    let Ok(bytes) = u32::try_from(request.pages() * PAGE_BYTES) else {
        return ready(Err(std::io::Error::new(
            ErrorKind::InvalidInput,
            "a transfer of 4 GiB or more",
        )));
    };
    let mut lent = Lent {
        request,
        spans: Vec::new(),
    };
    let entry = entry(types::Fd(file.as_raw_fd()), &mut lent, bytes, |buffer| {
        fixed.then(|| ring.slot_of(buffer)).flatten()
    });
    // SAFETY: the entry names `file`, and the buffers and spans of `lent` with their own lengths. Only a read
    // has the kernel write, to a buffer that the request owns alone.
    let completion = unsafe { ring.start(entry.into(), file.clone(), lent) };
    let file = Arc::downgrade(file);
    Box::pin(async move {
        let (outcome, mut lent) = completion.await;
        match outcome {
            Ok(transferred) if transferred == bytes => {}
            Err(error)
                if !matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) =>
            {
                return Err(error);
            }
            // Cut short, which is rare. Doing it again by plain calls ends it, or brings out the reason.
            _ => blocking::perform(
                &*file.upgrade().ok_or(ErrorKind::BrokenPipe)?,
                &mut lent.request,
            )?,
        }
        Ok(lent.request)
    })
}

fn entry(
    fd: types::Fd,
    lent: &mut Lent,
    bytes: u32,
    slot_of: impl Fn(&Buffer) -> Option<u16>,
) -> squeue::Entry {
    match &mut lent.request {
        Request::Read { page, buffer } => match slot_of(buffer) {
            Some(slot) => opcode::ReadFixed::new(fd, buffer.as_mut_ptr(), bytes, slot)
                .offset(offset(*page))
                .build(),
            None => opcode::Read::new(fd, buffer.as_mut_ptr(), bytes)
                .offset(offset(*page))
                .build(),
        },
        Request::Write {
            page,
            buffers,
            durable,
        } => {
            let (at, flags) = (offset(*page), if *durable { libc::RWF_DSYNC } else { 0 });
            if let [buffer] = &buffers[..]
                && let Some(slot) = slot_of(buffer)
            {
                return opcode::WriteFixed::new(fd, buffer.as_ptr(), bytes, slot)
                    .offset(at)
                    .rw_flags(flags)
                    .build();
            }
            lent.spans.extend(buffers.iter().map(|buffer| libc::iovec {
                iov_base: buffer.as_ptr().cast_mut().cast(),
                iov_len: buffer.len(),
            }));
            opcode::Writev::new(fd, lent.spans.as_ptr(), buffers.len() as u32)
                .offset(at)
                .rw_flags(flags)
                .build()
        }
        Request::Flush => opcode::Fsync::new(fd)
            .flags(types::FsyncFlags::DATASYNC)
            .build(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No read can tell whether a write was synced, so this looks at what the kernel is told.
    #[test]
    fn durability_is_asked_of_the_kernel() {
        let told = |request, slot| {
            let mut lent = Lent {
                request,
                spans: Vec::new(),
            };
            // SAFETY: an entry is a `struct io_uring_sqe`, built from 64 zeros.
            let words: [i32; 16] =
                unsafe { std::mem::transmute(entry(types::Fd(0), &mut lent, 0, |_| slot)) };
            (words[0].to_ne_bytes()[0], words[7])
        };
        let page = || Arc::new(Buffer::zeroed(1));
        for (slot, code) in [
            (None, opcode::Writev::CODE),
            (Some(0), opcode::WriteFixed::CODE),
        ] {
            assert_eq!(told(Request::write(0, vec![page()]), slot), (code, 0));
            assert_eq!(
                told(Request::write_durable(0, page()), slot),
                (code, libc::RWF_DSYNC)
            );
        }
        assert_eq!(told(Request::Flush, None).0, opcode::Fsync::CODE);
    }
}
