//! The write-ahead log by itself.

use crate::simulator::power_failures;
use fastrand::Rng;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use store::block::PAGE_BYTES;
use store::block::memory::{Image, MemoryBlockDevice};
use store::block::simulated::{Fault, SimulatedBlockDevice};
use store::executor::{Executor, sleep, spawn};
use store::wal::{Full, Position, Region, Replay, Wal, WalMode};

struct Bench {
    wal: Wal,
    region: Region,
    device: SimulatedBlockDevice,
    medium: MemoryBlockDevice,
}

fn with_log(pages: u64, mode: WalMode, test: impl AsyncFnOnce(Bench)) {
    let region = Region {
        first_page: 2,
        pages,
        salt: 0x5a17,
    };
    let medium = MemoryBlockDevice::new(pages + 2);
    let device = SimulatedBlockDevice::over(medium.clone(), pages);
    Executor::simulated().block_on(async {
        let wal = Wal::create(Arc::new(device.clone()), region, mode)
            .await
            .unwrap();
        test(Bench {
            wal,
            region,
            device,
            medium,
        })
        .await;
    });
}

impl Bench {
    async fn log(&self, record: &[u8]) -> io::Result<()> {
        self.wal
            .acknowledged(self.wal.append(record).unwrap())
            .await
    }

    async fn replay(
        &self,
        medium: &MemoryBlockDevice,
        start: Position,
    ) -> io::Result<(Vec<Vec<u8>>, Wal)> {
        let (mut replay, mut records) = (
            Replay::new(Arc::new(medium.clone()), self.region, start),
            Vec::new(),
        );
        while let Some(record) = replay.next().await? {
            records.push(record.to_vec());
        }
        Ok((records, replay.finish(WalMode::PerOp).await?))
    }

    async fn written(&self) -> usize {
        self.replay(&self.medium, Position(0))
            .await
            .unwrap()
            .0
            .len()
    }
}

#[test]
fn every_power_failure_leaves_a_prefix_that_can_be_continued() {
    for seed in 0..30 {
        with_log(5 + seed, WalMode::PerOp, async |bench| {
            let (mut rng, mut records, mut acknowledged) =
                (Rng::with_seed(seed), Vec::new(), Vec::new());
            let mut cuts = vec![(0, Position(0), 0)];
            for number in 0..25 {
                let record = vec![number; rng.choice([0, 100, 4060, 4061, 13_000]).unwrap()];
                if bench.wal.used_pages() + 4 > bench.region.pages {
                    cuts.push((bench.device.now(), bench.wal.cut(), records.len()));
                    bench.wal.release(bench.wal.cut());
                }
                bench.log(&record).await.unwrap();
                acknowledged.push(bench.device.now());
                records.push(record);
            }
            let history = bench.device.history();
            for (moment, survivors) in power_failures(&history, &mut rng) {
                let medium = history
                    .after_power_failure(Image::new(7 + seed), moment, survivors)
                    .into();
                let (_, start, skipped) = *cuts.iter().rfind(|cut| cut.0 <= moment).unwrap();
                let (mut found, wal) = bench.replay(&medium, start).await.unwrap();
                assert!(records[skipped..].starts_with(&found), "seed {seed}");
                assert!(
                    skipped + found.len() >= acknowledged.partition_point(|at| *at <= moment),
                    "seed {seed}"
                );
                found.extend(wal.append(b"more").map(|_| b"more".to_vec()));
                wal.close().await.unwrap();
                assert!(
                    bench.replay(&medium, start).await.unwrap().0 == found,
                    "seed {seed}"
                );
            }
        });
    }
}

#[test]
fn the_largest_record_fits_wherever_it_begins() {
    for pages in [1, 3, 600] {
        with_log(pages, WalMode::PerOp, async |bench| {
            let bytes = (0..pages as usize * PAGE_BYTES)
                .rfind(|bytes| bench.wal.can_hold(*bytes))
                .unwrap();
            for number in 0..8 {
                let (start, record) = (
                    bench.wal.cut(),
                    vec![number; if number % 2 == 0 { bytes } else { 1 }],
                );
                bench.wal.release(start);
                bench.log(&record).await.unwrap();
                assert_eq!(bench.wal.append(&vec![0; bytes]), Err(Full));
                assert!(bench.replay(&bench.medium, start).await.unwrap().0 == [record]);
            }
        });
    }
}

#[test]
fn damage_before_the_last_frame_is_reported() {
    with_log(400, WalMode::PerOp, async |bench| {
        for bytes in [100, 256 * PAGE_BYTES - 36, 100] {
            bench.log(&vec![1; bytes]).await.unwrap();
        }
        for (page, byte) in (0..40)
            .map(|byte| (2, byte))
            .chain([(3, 0), (100, 0), (258, 4095)])
        {
            let mut image = bench.medium.image();
            image.page_mut(page)[byte] ^= 1;
            let error = bench
                .replay(&image.into(), Position(0))
                .await
                .err()
                .unwrap();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
        }
        let mut image = bench.medium.image();
        for header in [2, 3] {
            image.page_mut(header).fill(0);
        }
        assert!(bench.replay(&image.into(), Position(0)).await.is_err());
    });
}

#[test]
fn concurrent_writers_share_each_write() {
    with_log(64, WalMode::PerOp, async |bench| {
        let bench = Rc::new(bench);
        let writer = async |bench: Rc<Bench>| {
            for _ in 0..10 {
                bench.log(b"record").await.unwrap();
            }
        };
        for writer in [(); 64].map(|()| spawn(writer(bench.clone()))) {
            writer.await;
        }
        assert_eq!((bench.written().await, bench.wal.used_pages()), (640, 10));
    });
}

#[test]
fn batches_are_written_by_time_and_by_size() {
    let interval = Duration::from_secs(1);
    with_log(
        64,
        WalMode::Batched {
            interval,
            bytes: 1000,
        },
        async |bench| {
            for (bytes, written) in [(1, 0), (1, 0), (1, 3), (1000, 4)] {
                bench.log(&vec![0; bytes]).await.unwrap();
                sleep(interval * 2 / 5).await;
                assert_eq!(bench.written().await, written);
            }
            for logged in 5..20 {
                bench.log(&[0; 900]).await.unwrap();
                assert!(bench.written().await + 2 >= logged, "no back-pressure");
            }
        },
    );
}

#[test]
fn after_a_failure_nothing_is_acknowledged() {
    for mode in [
        WalMode::PerOp,
        WalMode::Batched {
            interval: Duration::MAX,
            bytes: 1000,
        },
    ] {
        with_log(8, mode, async |bench| {
            bench.device.inject(Fault::NoSpace, 0);
            bench.wal.append(b"first").unwrap();
            assert_eq!(
                bench.wal.sync().await.unwrap_err().kind(),
                ErrorKind::StorageFull
            );
            bench.device.heal();
            assert_eq!(
                bench.log(b"second").await.unwrap_err().kind(),
                ErrorKind::StorageFull
            );
            assert!(bench.wal.close().await.is_err());
        });
    }
}
