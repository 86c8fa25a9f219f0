//! `kill -9`, again and again, of a process that writes and compacts one real file.

use crate::crash::MODES;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;
use store::block::DeviceKind;
use store::block::file::FileBlockDevice;
use store::executor::{block_on, yield_now};
use store::{Batch, Handle, Partition, PartitionConfig, WalMode, wait};

const KILLS: usize = 30;
const COUNTER: &[u8] = b"batches";

fn config(mode: WalMode) -> PartitionConfig {
    PartitionConfig::default()
        .wal_mode(mode)
        .wal_pages(64)
        .cache_size(64)
        .write_buffer_bytes(64 << 10)
}

/// Each batch holds its own number, so a state says which prefix it claims to be.
fn batch(number: u64) -> Batch {
    let (mut batch, mut rng) = (Batch::new(), Rng::with_seed(number));
    for _ in 0..8 {
        let bytes_max = 1 << rng.u32(..17);
        batch.put(
            &rng.u16(..400).to_be_bytes(),
            &vec![rng.u8(..); rng.usize(..bytes_max)],
        );
    }
    batch.delete(&rng.u16(..400).to_be_bytes());
    batch.put(COUNTER, &number.to_be_bytes());
    batch
}

async fn batches(db: &Handle) -> u64 {
    db.get(COUNTER)
        .await
        .unwrap()
        .map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()))
}

/// If its parent is gone, printing ends it.
fn be_killed(argument: &str) {
    let (round, path) = argument.split_once(' ').unwrap();
    let round: usize = round.parse().unwrap();
    let (mode, rung) = (
        MODES[round % 3],
        [DeviceKind::DirectFixed, DeviceKind::Buffered][round % 2],
    );
    println!("durable 0");
    let device = FileBlockDevice::open_at_most(path, 0, rung).unwrap();
    let db = Handle::spawn("store", async move || {
        Partition::open_with(device, config(mode)).await
    })
    .unwrap();
    if round % 5 < 2 {
        let db = db.clone();
        std::thread::spawn(move || while wait(db.compact()).is_ok() {});
    }
    for number in wait(batches(&db)) + 1..=u64::MAX {
        wait(db.batch(&batch(number))).unwrap();
        if mode == WalMode::PerOp || (number % 3 == 0 && wait(db.sync()).is_ok()) {
            println!("durable {number}");
        }
    }
}

/// Returns the last batch that the victim called durable.
fn kill(argument: &str, rng: &mut Rng) -> u64 {
    let mut command = crate::child(
        "kill::a_killed_process_leaves_all_that_it_acknowledged",
        argument,
    );
    let mut victim = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(victim.stdout.take().unwrap()).lines();
    let mut durable = lines.filter_map(|line| line.unwrap().strip_prefix("durable ")?.parse().ok());
    let seen = durable.nth(rng.usize(..8)).unwrap();
    // Scatters the kills over the steps of a commit.
    std::thread::sleep(Duration::from_micros(rng.u64(..3000)));
    victim.kill().unwrap();
    assert_eq!(victim.wait().unwrap().signal(), Some(libc::SIGKILL));
    durable.fold(seen, u64::max)
}

/// On a busy disk, the last operations of a victim may hold its lock for longer than opening waits.
fn await_lock(path: &std::path::Path) {
    std::fs::File::open(path).unwrap().lock().unwrap();
}

#[test]
fn a_killed_process_leaves_all_that_it_acknowledged() {
    if let Some(argument) = crate::child_argument() {
        return be_killed(&argument);
    }
    let directory = crate::directory();
    let path = directory.path().join("pages");
    let device = || FileBlockDevice::open(&path, 0).unwrap();
    block_on(async {
        Partition::create_with(device(), config(WalMode::PerOp))
            .await?
            .close()
            .await
    })
    .unwrap();
    let (mut model, mut modelled, mut rng) = (BTreeMap::new(), 0, Rng::with_seed(1));
    for round in 0..KILLS * MODES.len() {
        let durable = kill(&format!("{round} {}", path.display()), &mut rng);
        await_lock(&path);
        // It is not closed, so that the next victim has the same to recover from.
        block_on(async {
            let db = Partition::open(device()).await.unwrap();
            let found = batches(&db).await;
            assert!(
                found >= durable.max(modelled) && !db.recovery().fell_back,
                "round {round}: {found} of {durable}"
            );
            for batch in (modelled + 1..=found).map(batch) {
                model.extend(
                    batch
                        .iter()
                        .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))),
                );
            }
            modelled = found;
            let mut scan = db.scan(b"", None).await.unwrap();
            for (key, value) in model
                .iter()
                .filter_map(|(key, value)| Some((key, value.as_ref()?)))
            {
                assert!(
                    scan.advance().await.unwrap() && scan.key() == key && scan.value() == value,
                    "round {round}"
                );
            }
            assert!(!scan.advance().await.unwrap());
            db.check().await.unwrap();
        });
    }
}

#[test]
fn a_partition_that_is_dropped_while_it_writes_opens_again_on_the_same_thread() {
    let directory = crate::directory();
    let device = || FileBlockDevice::open(directory.path().join("pages"), 0).unwrap();
    block_on(async {
        let mut db = Partition::create_with(device(), config(WalMode::PerOp))
            .await
            .unwrap();
        for turns in 1..6 {
            db.batch(&batch(2 * turns)).await.unwrap();
            assert!(
                futures_util::FutureExt::now_or_never(db.batch(&batch(2 * turns + 1))).is_none()
            );
            for _ in 1..turns {
                yield_now().await;
            }
            drop(db);
            db = Partition::open_with(device(), config(WalMode::PerOp))
                .await
                .unwrap();
            assert_eq!(batches(&db).await / 2, turns);
        }
    });
}
