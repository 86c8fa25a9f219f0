//! Commands and identify structures, by the NVM Express Base and NVM Command Set specifications.

use crate::block::{Buffer, PAGE_BYTES};
use std::io::{self, ErrorKind};

const FLUSH: u8 = 0x00;
const WRITE: u8 = 0x01;
const READ: u8 = 0x02;
const IDENTIFY: u8 = 0x06;
const FORCE_UNIT_ACCESS: u32 = 1 << 30;
const STATUS_TYPE_AND_CODE: u32 = 0x7ff;
const CAPACITY_EXCEEDED: u32 = 0x81;
/// 128 KiB: within what the kernel's drivers map for one command, however scattered the memory.
const TRANSFER_PAGES_SHIFT_MAX: u8 = 5;

/// A command without its data.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    opcode: u8,
    namespace: u32,
    /// Command dwords 10 and 11.
    operand: u64,
    /// Command dword 12.
    control: u32,
}

impl Command {
    /// As Linux's `struct nvme_uring_cmd`, which `struct nvme_passthru_cmd` matches, padded to fill a wide entry.
    pub fn encode(self, data: &mut [u8]) -> [u8; 80] {
        let address = if data.is_empty() {
            0
        } else {
            data.as_mut_ptr().expose_provenance() as u64
        };
        let mut bytes = [0; 80];
        bytes[0] = self.opcode;
        bytes[4..8].copy_from_slice(&self.namespace.to_ne_bytes());
        bytes[24..32].copy_from_slice(&address.to_ne_bytes());
        bytes[36..40].copy_from_slice(&(data.len() as u32).to_ne_bytes());
        bytes[40..44].copy_from_slice(&(self.operand as u32).to_ne_bytes());
        bytes[44..48].copy_from_slice(&((self.operand >> 32) as u32).to_ne_bytes());
        bytes[48..52].copy_from_slice(&self.control.to_ne_bytes());
        bytes
    }

    pub(super) fn check(self, status: u32) -> io::Result<()> {
        let kind = match status & STATUS_TYPE_AND_CODE {
            0 => return Ok(()),
            CAPACITY_EXCEEDED => ErrorKind::StorageFull,
            _ => ErrorKind::Other,
        };
        Err(io::Error::new(
            kind,
            format!("NVMe status {status:#x} for {self:?}"),
        ))
    }
}

/// How pages map to the logical blocks of a namespace.
#[derive(Clone, Copy)]
pub(super) struct Geometry {
    namespace: u32,
    block_shift: u8,
    pub(super) capacity_pages: u64,
    pub(super) transfer_pages_max: usize,
}

impl Geometry {
    pub(super) fn identify(
        namespace: u32,
        admin: impl Fn(Command) -> io::Result<Buffer>,
    ) -> io::Result<Self> {
        let identify = |namespace, operand| {
            admin(Command {
                opcode: IDENTIFY,
                namespace,
                operand,
                control: 0,
            })
        };
        let (of_namespace, of_controller) = (identify(namespace, 0)?, identify(0, 1)?);
        // FLBAS holds the index of the format in bits 0 to 3 and 5 to 6.
        let index = usize::from(of_namespace[26] & 0x0f | (of_namespace[26] & 0x60) >> 1);
        let format = &of_namespace[128 + 4 * index..];
        let (metadata_bytes, block_shift) = (u16::from_le_bytes([format[0], format[1]]), format[2]);
        if metadata_bytes != 0 || !(9..=12).contains(&block_shift) {
            let text = format!(
                "blocks of 2^{block_shift} bytes with {metadata_bytes} of metadata: \
                 format the namespace with 512 to 4096 and none"
            );
            return Err(io::Error::new(ErrorKind::Unsupported, text));
        }
        let blocks = u64::from_le_bytes(std::array::from_fn(|at| of_namespace[at]));
        // MDTS: a power of two, in units of at least 4 KiB; zero for no limit.
        let transfer_shift = match of_controller[77] {
            0 => TRANSFER_PAGES_SHIFT_MAX,
            shift => shift.min(TRANSFER_PAGES_SHIFT_MAX),
        };
        let capacity_pages = blocks / (PAGE_BYTES as u64 >> block_shift);
        Ok(Self {
            namespace,
            block_shift,
            capacity_pages,
            transfer_pages_max: 1 << transfer_shift,
        })
    }

    pub(super) fn read(self, page: u64, bytes: usize) -> Command {
        let operand = page * (PAGE_BYTES as u64 >> self.block_shift);
        // The number of blocks counts from zero.
        Command {
            opcode: READ,
            namespace: self.namespace,
            operand,
            control: (bytes >> self.block_shift) as u32 - 1,
        }
    }

    pub(super) fn write(self, page: u64, bytes: usize, durable: bool) -> Command {
        let read = self.read(page, bytes);
        Command {
            opcode: WRITE,
            control: read.control | if durable { FORCE_UNIT_ACCESS } else { 0 },
            ..read
        }
    }

    pub(super) fn flush(self) -> Command {
        Command {
            opcode: FLUSH,
            namespace: self.namespace,
            operand: 0,
            control: 0,
        }
    }
}
