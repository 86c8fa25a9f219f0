//! One suite for every device.

use fastrand::Rng;
use std::io::ErrorKind;
use std::sync::Arc;
use store::block::file::FileBlockDevice;
use store::block::memory::MemoryBlockDevice;
use store::block::simulated::SimulatedBlockDevice;
use store::block::{BlockDevice, Buffer, DeviceKind, FramePool, GATHER_MAX, PAGE_BYTES};
use store::executor::{block_on, yield_now};

/// More than a slab has frames, and than a ring has entries.
pub const PAGES: u64 = 1200;

pub fn noise(pages: usize, seed: u64) -> Arc<Buffer> {
    let mut buffer = Buffer::zeroed(pages);
    Rng::with_seed(seed).fill(&mut buffer);
    Arc::new(buffer)
}

pub fn conforms(device: &dyn BlockDevice) {
    assert_eq!(device.pages(), PAGES);
    block_on(async {
        // Twice, for the second pool is likely to get the addresses of the first.
        moves_many_frames_at_once(device, 0).await;
        moves_many_frames_at_once(device, PAGES).await;
        gathers(device).await;
        refuses_what_is_out_of_bounds(device).await;
        shrinks_and_grows(device).await;
    });
    returns_the_buffers_of_dropped_reads(device);
}

async fn holds(device: &dyn BlockDevice, page: u64, expected: &[u8]) {
    let pages = expected.len() / PAGE_BYTES;
    assert!(*device.read(page, Buffer::zeroed(pages)).await.unwrap() == *expected);
    let mut buffer = Buffer::zeroed(pages);
    std::thread::scope(|scope| {
        drop(scope.spawn(|| device.read_blocking(page, &mut buffer).unwrap()))
    });
    assert!(*buffer == *expected);
}

async fn moves_many_frames_at_once(device: &dyn BlockDevice, seed: u64) {
    let pool = FramePool::new(PAGES as usize);
    let write = |page| {
        let mut frame = pool.take().unwrap();
        frame.copy_from_slice(&noise(1, seed + page));
        device.write(page, vec![Arc::new(frame)])
    };
    for write in (0..PAGES).map(write).collect::<Vec<_>>() {
        write.await.unwrap();
    }
    device.flush().await.unwrap();
    let read = |page| {
        let mut frame = pool.take().unwrap();
        frame.fill(0);
        (page, device.read(page, frame))
    };
    for (page, read) in (0..PAGES).map(read).collect::<Vec<_>>().into_iter().rev() {
        assert!(
            *read.await.unwrap() == **noise(1, seed + page),
            "page {page}"
        );
    }
}

async fn gathers(device: &dyn BlockDevice) {
    let parts: Vec<_> = (0..GATHER_MAX).map(|at| noise(at % 4, at as u64)).collect();
    let mut whole = parts
        .iter()
        .map(|part| &part[..])
        .collect::<Vec<_>>()
        .concat();
    device.write(7, parts).await.unwrap();
    device.write_durable(8, noise(70, 1)).await.unwrap();
    device.write(9, Vec::new()).await.unwrap();
    whole[PAGE_BYTES..71 * PAGE_BYTES].copy_from_slice(&noise(70, 1));
    holds(device, 7, &whole).await;
    holds(device, 7, &[]).await;
}

async fn refuses_what_is_out_of_bounds(device: &dyn BlockDevice) {
    for page in [device.pages() - 1, device.pages(), 1 << 52, u64::MAX] {
        let errors = [
            device.read(page, Buffer::zeroed(2)).await.unwrap_err(),
            device
                .read_blocking(page, &mut Buffer::zeroed(2))
                .unwrap_err(),
            device.write(page, vec![noise(1, 0); 2]).await.unwrap_err(),
            device.write_durable(page, noise(2, 0)).await.unwrap_err(),
        ];
        assert_eq!(
            errors.map(|error| error.kind()),
            [ErrorKind::UnexpectedEof; 4]
        );
    }
    let error = device
        .write(0, vec![noise(1, 0); GATHER_MAX + 1])
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
}

async fn shrinks_and_grows(device: &dyn BlockDevice) {
    device.write(0, vec![noise(10, 2)]).await.unwrap();
    for pages in [11, PAGES] {
        device.resize(pages).await.unwrap();
        assert_eq!(device.pages(), pages);
        device
            .write(pages - 1, vec![noise(1, pages)])
            .await
            .unwrap();
        refuses_what_is_out_of_bounds(device).await;
        holds(device, pages - 1, &noise(1, pages)).await;
        holds(device, 0, &noise(10, 2)).await;
    }
}

fn returns_the_buffers_of_dropped_reads(device: &dyn BlockDevice) {
    let pool = FramePool::new(400);
    let mut kept = Vec::new();
    block_on(async {
        for round in 0..200 {
            let read = device.read(0, pool.take().unwrap());
            if round % 2 == 0 {
                yield_now().await;
            }
            drop(read);
            // If the frame came back too early, this is it, and the kernel will spoil it.
            kept.push(pool.take().unwrap());
            kept[round].fill(7);
        }
    });
    assert!(kept.iter().all(|frame| **frame == [7; PAGE_BYTES]));
    assert_eq!(pool.in_use(), kept.len());
}

#[test]
fn memory_conforms() {
    conforms(&MemoryBlockDevice::new(PAGES));
}

#[test]
fn the_simulated_device_conforms() {
    conforms(&SimulatedBlockDevice::over(
        MemoryBlockDevice::new(PAGES),
        1,
    ));
}

#[test]
fn a_file_conforms_on_every_rung_and_holds_the_same() {
    let directory = crate::directory();
    let files = [
        DeviceKind::DirectFixed,
        DeviceKind::Direct,
        DeviceKind::Buffered,
    ]
    .map(|highest| {
        let path = directory.path().join(highest.to_string());
        let device = FileBlockDevice::open_at_most(&path, PAGES, highest).unwrap();
        println!("at most {highest}: {}", device.kind());
        assert!(device.kind() >= highest);
        conforms(&device);
        std::fs::read(path).unwrap()
    });
    assert!(files[0] == files[1] && files[1] == files[2]);
}

#[test]
fn a_file_has_one_opener_and_keeps_its_size() {
    let directory = crate::directory();
    let path = directory.path().join("pages");
    let first = FileBlockDevice::open(&path, 3).unwrap();
    let error = FileBlockDevice::open(&path, 3).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    assert!(error.to_string().contains(path.to_str().unwrap()));
    drop(first);
    assert_eq!(store::block::open(&path, 100).unwrap().pages(), 3);
}

#[test]
fn a_short_read_is_an_error() {
    let directory = crate::directory();
    let path = directory.path().join("pages");
    let device = FileBlockDevice::open(&path, 4).unwrap();
    std::fs::write(&path, [1; PAGE_BYTES]).unwrap();
    let error = block_on(async { device.read(0, Buffer::zeroed(2)).await }).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn a_pool_grows_by_slabs_up_to_its_bound() {
    let pool = FramePool::new(600);
    assert_eq!(pool.resident_bytes(), 0);
    let first = pool.take().unwrap();
    assert_eq!(pool.resident_bytes(), 256 << 10);
    let mut rest: Vec<_> = std::iter::from_fn(|| pool.take()).take(64).collect();
    assert_eq!(pool.resident_bytes(), (256 << 10) + (2 << 20));
    rest.extend(std::iter::from_fn(|| pool.take()));
    assert_eq!((rest.len(), pool.resident_bytes()), (599, 600 * PAGE_BYTES));
    std::thread::spawn(|| drop(first)).join().unwrap();
    assert!(pool.take().is_some());
}
