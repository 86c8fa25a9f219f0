//! The NVMe device against a controller that decodes its commands as kernel and specification lay them out.

use crate::devices::{PAGES, conforms, noise};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use store::block::nvme::{Command, Controller, NvmeBlockDevice};
use store::block::{BlockDevice, Buffer, Io};
use store::executor::block_on;

const NAMESPACE: u32 = 3;

#[derive(Clone, Default)]
struct Fake {
    block_shift: u8,
    metadata_bytes: u8,
    mdts: u8,
    blocks: u64,
    /// A block, and the status of commands that touch it.
    bad: Option<(u64, u32)>,
    medium: Arc<Mutex<BTreeMap<u64, Block>>>,
}

struct Block {
    bytes: Vec<u8>,
    is_durable: bool,
}

impl Fake {
    fn new(block_shift: u8, mdts: u8) -> Self {
        Self {
            block_shift,
            mdts,
            blocks: PAGES << 12 >> block_shift,
            ..Self::default()
        }
    }

    fn attach(&self) -> io::Result<NvmeBlockDevice> {
        NvmeBlockDevice::attach(self.clone(), NAMESPACE)
    }

    fn durable_blocks(&self) -> Vec<u64> {
        self.medium
            .lock()
            .unwrap()
            .iter()
            .filter(|(_, block)| block.is_durable)
            .map(|(at, _)| *at)
            .collect()
    }
}

/// Opcode, namespace, and command dwords 10 to 12.
fn decode(command: Command, data: &mut Buffer) -> (u8, u32, [u32; 3]) {
    let bytes = command.encode(data);
    let dword = |at: usize| u32::from_ne_bytes(bytes[4 * at..][..4].try_into().unwrap());
    let address = u64::from_ne_bytes(bytes[24..32].try_into().unwrap());
    assert_eq!(
        address,
        if data.is_empty() {
            0
        } else {
            data.as_ptr() as u64
        }
    );
    assert_eq!(dword(9) as usize, data.len());
    assert!(bytes[1..4] == [0; 3] && (2..6).chain([8]).chain(13..20).all(|at| dword(at) == 0));
    (bytes[0], dword(1), [10, 11, 12].map(dword))
}

impl Controller for Fake {
    fn admin(&self, command: Command, data: &mut Buffer) -> io::Result<u32> {
        match decode(command, data) {
            (6, 0, [1, 0, 0]) => data[77] = self.mdts,
            (6, NAMESPACE, [0, 0, 0]) => {
                data[..8].copy_from_slice(&self.blocks.to_le_bytes());
                // Format 18, whose index needs the upper bits.
                data[26] = 0b010_0010;
                data[200..203].copy_from_slice(&[self.metadata_bytes, 0, self.block_shift]);
            }
            other => panic!("{other:?}"),
        }
        Ok(0)
    }

    fn execute(&self, command: Command, data: &mut Buffer) -> io::Result<u32> {
        let (opcode, namespace, [low, high, control]) = decode(command, data);
        assert_eq!((namespace, control & 0xbfff_0000), (NAMESPACE, 0));
        let mut medium = self.medium.lock().unwrap();
        if opcode == 0 {
            medium
                .values_mut()
                .for_each(|block| block.is_durable = true);
            return Ok(0);
        }
        let (first, count) = (
            u64::from(high) << 32 | u64::from(low),
            u64::from(control & 0xffff) + 1,
        );
        assert_eq!(count << self.block_shift, data.len() as u64);
        assert!(first + count <= self.blocks && (self.mdts == 0 || data.pages() <= 1 << self.mdts));
        for (at, bytes) in (first..).zip(data.chunks_mut(1 << self.block_shift)) {
            match (opcode, self.bad) {
                (_, Some((bad, status))) if bad == at => return Ok(status),
                (1, _) => drop(medium.insert(
                    at,
                    Block {
                        bytes: bytes.to_vec(),
                        is_durable: control >> 30 == 1,
                    },
                )),
                (2, _) => bytes.copy_from_slice(&medium[&at].bytes),
                _ => panic!("opcode {opcode}"),
            }
        }
        Ok(0)
    }

    fn submit(&self, command: Command, mut data: Buffer) -> Io<(u32, Buffer)> {
        let status = self.execute(command, &mut data);
        Box::pin(async { Ok((status?, data)) })
    }
}

#[test]
fn it_conforms_with_small_and_large_blocks() {
    conforms(&Fake::new(9, 2).attach().unwrap());
    conforms(&Fake::new(12, 0).attach().unwrap());
}

#[test]
fn a_durable_write_forces_unit_access_in_each_part() {
    let fake = Fake {
        blocks: 1 << 40,
        ..Fake::new(12, 1)
    };
    let (device, far) = (fake.attach().unwrap(), 1 << 35);
    block_on(device.write(5, vec![noise(1, 0)])).unwrap();
    block_on(device.write_durable(far, noise(3, 0))).unwrap();
    assert_eq!(fake.durable_blocks(), [far, far + 1, far + 2]);
    block_on(device.flush()).unwrap();
    assert_eq!(fake.durable_blocks()[0], 5);
}

#[test]
fn the_status_of_one_part_fails_the_whole() {
    for (status, kind) in [(0x4280, ErrorKind::Other), (0x4081, ErrorKind::StorageFull)] {
        let device = Fake {
            bad: Some((3, status)),
            ..Fake::new(12, 1)
        }
        .attach()
        .unwrap();
        assert_eq!(
            block_on(device.write(0, vec![noise(6, 0)]))
                .unwrap_err()
                .kind(),
            kind
        );
        assert_eq!(
            block_on(device.read(0, Buffer::zeroed(6)))
                .unwrap_err()
                .kind(),
            kind
        );
        assert_eq!(
            block_on(device.resize(PAGES + 1)).unwrap_err().kind(),
            ErrorKind::StorageFull
        );
    }
}

#[test]
fn other_formats_and_devices_are_refused() {
    for fake in [
        Fake::new(13, 0),
        Fake::new(0, 0),
        Fake {
            metadata_bytes: 8,
            ..Fake::new(9, 0)
        },
    ] {
        assert_eq!(fake.attach().err().unwrap().kind(), ErrorKind::Unsupported);
    }
    let error = store::block::open("/dev/null", 1).err().unwrap();
    assert!(
        error
            .to_string()
            .starts_with("/dev/null: not an NVMe namespace")
    );
}
