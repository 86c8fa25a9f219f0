//! The simulated device is as harsh as the contract allows, and no harsher.

use std::collections::BTreeSet;
use std::sync::Arc;
use store::block::memory::{Image, MemoryBlockDevice};
use store::block::simulated::{
    Fault, History, Moment, SECTOR_BYTES, SimulatedBlockDevice, Survivors,
};
use store::block::{BlockDevice, Buffer, PAGE_BYTES};
use store::executor::Executor;

/// At each critical moment: every prefix of the volatile changes, two subsets, and two ways to tear them.
pub fn power_failures(history: &History, rng: &mut fastrand::Rng) -> Vec<(Moment, Survivors)> {
    let at = |moment| {
        let (subset, sectors) = (Survivors::Subset, Survivors::Sectors);
        let random = [subset, subset, sectors, sectors].map(|kind| kind(rng.u64(..)));
        (0..=history.volatile_at(moment))
            .map(Survivors::Prefix)
            .chain(random)
            .map(move |kept| (moment, kept))
    };
    history
        .critical_moments()
        .into_iter()
        .flat_map(at)
        .collect()
}

fn ones() -> Arc<Buffer> {
    Arc::new(Buffer::padded(&[1; PAGE_BYTES]))
}

/// How many sectors of the first page a power failure after `work` may leave written.
fn sectors_left(work: impl AsyncFnOnce(&SimulatedBlockDevice)) -> BTreeSet<usize> {
    let device = SimulatedBlockDevice::over(MemoryBlockDevice::new(100), 1);
    Executor::simulated().block_on(work(&device));
    let left = |survivors| {
        let image = device
            .history()
            .after_power_failure(Image::new(100), device.now(), survivors);
        image
            .page(0)
            .chunks(SECTOR_BYTES)
            .filter(|sector| *sector == [1; SECTOR_BYTES])
            .count()
    };
    (0..2000)
        .map(Survivors::Sectors)
        .chain([Survivors::Prefix(0)])
        .map(left)
        .collect()
}

#[test]
fn only_a_later_flush_covers_a_write() {
    let uncovered = sectors_left(async |device| {
        let (write, flush) = (device.write(0, vec![ones()]), device.flush());
        write.await.and(flush.await).unwrap();
        device.write_durable(1, ones()).await.unwrap();
    });
    assert_eq!(uncovered, (0..=8).collect());
    assert_eq!(
        sectors_left(async |device| device.write_durable(0, ones()).await.unwrap()),
        [8].into()
    );
}

#[test]
fn each_fault_does_what_it_says() {
    for (fault, is_told, sectors) in [
        (Fault::ReadError, true, 8..=8),
        (Fault::FlushError, true, 0..=8),
        (Fault::NoSpace, true, 0..=0),
        (Fault::DroppedFlush, false, 0..=8),
        (Fault::LostWrite, false, 0..=0),
        (Fault::MisdirectedWrite, false, 0..=0),
        (Fault::BitRot, false, 7..=7),
    ] {
        let left = sectors_left(async |device| {
            device.inject(fault, 0);
            let written = device
                .write(0, vec![ones()])
                .await
                .and(device.flush().await);
            assert_eq!(
                written
                    .and(device.read(0, Buffer::zeroed(1)).await)
                    .is_err(),
                is_told
            );
            assert!(device.heal());
            if is_told {
                device.flush().await.unwrap();
            }
        });
        assert_eq!(left, sectors.collect(), "{fault:?}");
    }
}
