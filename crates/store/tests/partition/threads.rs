//! Many threads at one partition.

use std::thread;

use store::block::memory::MemoryBlockDevice;
use store::{Batch, Error, Handle, Partition, PartitionConfig, WalMode, wait};

use crate::{account, key, records};

const BUFFER_BYTES: usize = 64 << 10;
const ROUNDS: u32 = 400;

fn spawn(device: MemoryBlockDevice, mode: WalMode) -> Handle {
    let config = PartitionConfig::default()
        .cache_size(16)
        .write_buffer_bytes(BUFFER_BYTES)
        .wal_mode(mode)
        .wal_pages(64);
    Handle::spawn("store", async move || {
        Partition::create_with(device, config).await
    })
    .unwrap()
}

/// Only futures that may move between threads get through.
fn run<T>(future: impl Future<Output = T> + Send) -> T {
    wait(future)
}

/// Each batch sets all of the writer's keys to the number of the round.
async fn write_rounds(db: &Handle, writer: u8) {
    for round in 1..=ROUNDS {
        let mut batch = Batch::new();
        (1..=20).for_each(|number| {
            batch.put(
                &[writer, number],
                &key(round).repeat(usize::from(number) * 20),
            )
        });
        db.batch(&batch).await.unwrap();
        assert!(
            db.get(&[writer, 20])
                .await
                .unwrap()
                .unwrap()
                .starts_with(&key(round))
        );
        assert!(db.stats().buffered_bytes <= 2 * BUFFER_BYTES as u64);
    }
}

#[test]
fn readers_see_whole_batches_in_order_beside_commits_and_compactions() {
    for mode in [WalMode::None, WalMode::PerOp] {
        let db = &spawn(MemoryBlockDevice::new(0), mode);
        thread::scope(|scope| {
            for writer in 0..3 {
                let writing = scope.spawn(move || run(write_rounds(db, writer)));
                scope.spawn(move || {
                    let mut seen = Vec::new();
                    while !writing.is_finished() {
                        let found = run(records(run(db.scan(&[writer], Some(&[writer + 1])))));
                        let round = found
                            .first()
                            .map_or(Vec::new(), |(_, value)| value[..4].to_vec());
                        assert!(round >= seen && found.len() % 20 == 0);
                        assert!(found.iter().all(|(_, value)| value.ends_with(&round)));
                        seen = round;
                        thread::yield_now();
                    }
                });
            }
            for _ in 0..20 {
                run(db.compact()).unwrap();
                run(account(db));
            }
        });
        run(db.close()).unwrap();
    }
}

#[test]
fn closing_beside_a_writer_keeps_exactly_what_was_acknowledged() {
    for mode in [WalMode::None, WalMode::PerOp].repeat(10) {
        let device = MemoryBlockDevice::new(0);
        let db = &spawn(device.clone(), mode);
        let acknowledged = thread::scope(|scope| {
            let accepts = |number: &u32| {
                if *number == 100 {
                    scope.spawn(|| run(db.close()).unwrap());
                }
                run(db.put(&key(*number), &[0; 500]))
                    .inspect_err(|error| assert!(matches!(error, Error::Closed)))
                    .is_ok()
            };
            (0..100_000).take_while(accepts).count()
        });
        let db = Handle::spawn("store", async || Partition::open(device).await).unwrap();
        assert_eq!(db.stats().keys, acknowledged as u64);
    }
}
