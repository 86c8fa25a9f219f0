//! What every engine is put through.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use store::block::PAGE_BYTES;

use crate::engines::{Engine, Load, Settings};
use crate::machine;
use crate::records::{Change, RECORD_BYTES, key, put, random, shuffled};

pub const NAMES: &[&str] = &[
    "cached",
    "device",
    "durable",
    "overwrites",
    "mvcc",
    "reopen",
];

/// Gets in flight.
pub const DEPTHS: [usize; 2] = [1, 32];
/// Caches, and how many times the data is larger. The second has room for little but inner pages.
pub const SMALL_CACHES: [(&str, u64); 2] = [("cache of a tenth", 10), ("no cache", 64)];
pub const DURABLE_BATCHES: [usize; 3] = [1, 64, 256];

const LOAD_BATCH: usize = 1000;
const SCAN_RECORDS: u64 = 100;
const LOGGED_RECORDS: u64 = 10_000;
const TIMED: Duration = Duration::from_millis(600);

pub fn say(label: &str, value: f64) {
    println!("{label}\t{value}");
}

/// Repeats a step of so many operations for a while: operations a second, and how many there were.
pub async fn repeat(operations: usize, mut step: impl AsyncFnMut()) -> (f64, f64) {
    let (began, mut done) = (Instant::now(), 0.0);
    while began.elapsed() < TIMED {
        step().await;
        done += operations as f64;
    }
    (done / began.elapsed().as_secs_f64(), done)
}

pub async fn run<E: Engine>(scenario: &str, keys: u64, dir: &Path) {
    let tenth_bytes = (keys * RECORD_BYTES / 10) as usize;
    let settings = |load| Settings {
        dir,
        load,
        cache_bytes: tenth_bytes,
        buffer_bytes: tenth_bytes,
    };
    let roomy = |load| Settings {
        cache_bytes: 30 * tenth_bytes,
        ..settings(load)
    };
    match scenario {
        "cached" => cached::<E>(keys, roomy(Load::Unsynced)).await,
        "device" => device::<E>(keys, roomy(Load::Unsynced)).await,
        "durable" => durable::<E>(keys, roomy(Load::Durable)).await,
        "overwrites" => overwrites::<E>(keys, settings(Load::Unsynced)).await,
        "mvcc" => mvcc::<E>(keys, roomy(Load::Unsynced)).await,
        "reopen" => reopen::<E>(keys, roomy(Load::Durable)).await,
        "die flushed" => die::<E>(0..keys, true, roomy(Load::Durable)).await,
        _ => die::<E>(keys..keys + LOGGED_RECORDS, false, roomy(Load::Durable)).await,
    }
}

async fn write_all(engine: &impl Engine, changes: impl Iterator<Item = Change>) {
    let (mut changes, mut batch) = (changes.peekable(), Vec::new());
    while changes.peek().is_some() {
        batch.clear();
        batch.extend(changes.by_ref().take(LOAD_BATCH));
        engine.write(&batch).await;
    }
}

async fn filled<E: Engine>(keys: u64, settings: Settings<'_>) -> E {
    let engine = E::open(settings).await;
    write_all(&engine, (0..keys).map(|number| put(number, 0))).await;
    engine.flush().await;
    engine
}

async fn check_scan(engine: &impl Engine, first: u64, records: u64) {
    let sum = engine.scan(&key(first), records as usize).await;
    assert_eq!(sum, (first..first + records).sum());
}

async fn cached<E: Engine>(keys: u64, settings: Settings<'_>) {
    let engine = filled::<E>(keys, settings).await;
    check_scan(&engine, 0, keys).await;
    engine.check_gets(0..keys).await;
    let mut numbers = random(1, keys - SCAN_RECORDS);
    let gets = async || engine.check_gets(numbers.by_ref().take(1000)).await;
    say("all cached: gets/s", repeat(1000, gets).await.0);
    let scan = async || check_scan(&engine, numbers.next().unwrap(), SCAN_RECORDS).await;
    say("all cached: scans of 100/s", repeat(1, scan).await.0);
    say(
        "all cached, with a hop: gets/s",
        gets_with_a_hop(&engine, numbers),
    );
    engine.close().await;
}

/// What gets would cost if they did not run on the caller's thread.
fn gets_with_a_hop(engine: &impl Engine, mut numbers: impl Iterator<Item = u64>) -> f64 {
    std::thread::scope(|scope| {
        let ((ask, asked), (answer, answered)) = (sync_channel::<u64>(1), sync_channel(1));
        scope.spawn(move || {
            for number in asked {
                answer.send(store::wait(engine.get(&key(number)))).unwrap();
            }
        });
        let get = async || {
            let number = numbers.next().unwrap();
            ask.send(number).unwrap();
            assert_eq!(answered.recv().unwrap(), number);
        };
        store::wait(repeat(1, get)).0
    })
}

/// Gets come in slices that touch a tenth of the pages, and before each the kernel's cache is emptied.
async fn device<E: Engine>(keys: u64, mut settings: Settings<'_>) {
    filled::<E>(keys, settings).await.close().await;
    let (dir, data_bytes) = (settings.dir, keys * RECORD_BYTES);
    let slice = data_bytes as usize / PAGE_BYTES / 10;
    // What is mapped stays cached: it is a tenth after the first slice, and no less is to be had.
    let (caches, slices) = if E::MAPS { (1, 1) } else { (2, 4) };
    settings.load = Load::Uncached;
    for (cache, share) in &SMALL_CACHES[..caches] {
        settings.cache_bytes = (data_bytes / share) as usize;
        for depth in DEPTHS {
            machine::evict(dir);
            let engine = E::open(settings).await;
            let mut numbers = random(2, keys);
            engine.check_gets(numbers.by_ref().take(slice)).await;
            let (mut took, before) = (Duration::ZERO, machine::read_bytes(dir));
            for _ in 0..slices {
                let lane = |_| numbers.by_ref().take(slice / depth).collect();
                let lanes = (0..depth).map(lane).collect();
                machine::evict(dir);
                let began = Instant::now();
                engine.check_gets_at_once(lanes).await;
                took += began.elapsed();
            }
            let gets = (slice / depth * depth * slices) as f64;
            say(
                &format!("{cache}, {depth} in flight: gets/s"),
                gets / took.as_secs_f64(),
            );
            if depth == 1 {
                let pages = (machine::read_bytes(dir) - before) / PAGE_BYTES as f64;
                say(&format!("{cache}: pages read for a get"), pages / gets);
            }
            engine.close().await;
        }
    }
}

async fn durable<E: Engine>(keys: u64, settings: Settings<'_>) {
    let engine = filled::<E>(keys, settings).await;
    let mut puts = random(3, keys)
        .zip(1..)
        .map(|(number, version)| put(number, version));
    for batch in DURABLE_BATCHES {
        let sync_us = machine::sync_time(settings.dir).as_secs_f64() * 1e6;
        say("durable: µs of a plain sync at the time", sync_us);
        let before = machine::written_bytes(settings.dir);
        let write = async || write_all(&engine, puts.by_ref().take(batch)).await;
        let (rate, done) = repeat(batch, write).await;
        engine.flush().await;
        let written = machine::written_bytes(settings.dir) - before;
        say(&format!("durable, batches of {batch}: puts/s"), rate);
        say(
            &format!("durable, batches of {batch}: bytes written for a put"),
            written / done,
        );
    }
    engine.close().await;
}

async fn overwrites<E: Engine>(keys: u64, settings: Settings<'_>) {
    let (dir, data_bytes) = (settings.dir, (keys * RECORD_BYTES) as f64);
    let idle_bytes = machine::peak_resident_bytes();
    let mut engine = E::open(settings).await;
    for (name, versions) in [("random load", 0..1), ("3 overwrites", 1..4)] {
        let (began, before) = (Instant::now(), machine::written_bytes(dir));
        let puts = (keys * (versions.end - versions.start)) as f64;
        for version in versions {
            let numbers = shuffled(version, keys);
            write_all(&engine, numbers.map(|number| put(number, version))).await;
            engine.flush().await;
        }
        say(
            &format!("{name}: puts/s"),
            puts / began.elapsed().as_secs_f64(),
        );
        let written = machine::written_bytes(dir) - before;
        say(&format!("{name}: bytes written for a put"), written / puts);
    }
    let allowed_bytes = (settings.cache_bytes + 2 * settings.buffer_bytes) as f64;
    let grown_bytes = machine::peak_resident_bytes() - idle_bytes;
    say(
        "3 overwrites: peak memory to what is allowed",
        grown_bytes / allowed_bytes,
    );
    say(
        "3 overwrites: disk to data",
        machine::disk_bytes(dir) / data_bytes,
    );
    if engine.compact().await {
        say(
            "compacted: disk to data",
            machine::disk_bytes(dir) / data_bytes,
        );
    }
    check_scan(&engine, 0, keys).await;
    engine.close().await;
}

/// Revisions are appended, and again and again all but the last tenth are deleted.
async fn mvcc<E: Engine>(keys: u64, settings: Settings<'_>) {
    const STEPS: u64 = 10;
    let kept = keys / STEPS;
    let engine = filled::<E>(kept, settings).await;
    let (began, before) = (Instant::now(), machine::written_bytes(settings.dir));
    let mut stall = Duration::ZERO;
    for first in (1..=STEPS).map(|step| step * kept) {
        write_all(&engine, (first..first + kept).map(|number| put(number, 0))).await;
        write_all(
            &engine,
            (first - kept..first).map(|number| (key(number), None)),
        )
        .await;
        let asked = Instant::now();
        assert_eq!(engine.scan(&key(0), 1).await, first);
        stall = stall.max(asked.elapsed());
        engine.flush().await;
    }
    let revisions = (STEPS * kept) as f64;
    say(
        "append and compact: revisions/s",
        revisions / began.elapsed().as_secs_f64(),
    );
    let written = machine::written_bytes(settings.dir) - before;
    say(
        "append and compact: bytes written for a revision",
        written / revisions,
    );
    say(
        "append and compact: ms of the slowest first read",
        stall.as_secs_f64() * 1e3,
    );
    engine.close().await;
}

async fn reopen<E: Engine>(keys: u64, settings: Settings<'_>) {
    for (death, last, label) in [
        (
            "die flushed",
            keys - 1,
            "killed after a flush: ms to reopen",
        ),
        (
            "die",
            keys + LOGGED_RECORDS - 1,
            "killed 10,000 durable puts later: ms to reopen",
        ),
    ] {
        let status = crate::child(E::NAME, death, keys, settings.dir).status();
        assert_eq!(status.unwrap().signal(), Some(libc::SIGKILL));
        machine::evict(settings.dir);
        let began = Instant::now();
        let engine = E::open(settings).await;
        engine.check_gets(last..=last).await;
        say(label, began.elapsed().as_secs_f64() * 1e3);
        engine.close().await;
    }
}

async fn die<E: Engine>(numbers: std::ops::Range<u64>, flushed: bool, settings: Settings<'_>) {
    let engine = E::open(settings).await;
    write_all(&engine, numbers.map(|number| put(number, 0))).await;
    if flushed {
        engine.flush().await;
    }
    // SAFETY: it takes a plain number.
    unsafe { libc::raise(libc::SIGKILL) };
}
