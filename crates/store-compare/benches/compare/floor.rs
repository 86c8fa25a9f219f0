//! The disk alone, in the same minute: random direct reads of a page, and synced appends to a file that was filled
//! before.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

use store::block::file::FileBlockDevice;
use store::block::{BlockDevice, Buffer, PAGE_BYTES};

use crate::machine;
use crate::records::{RECORD_BYTES, random};
use crate::scenarios::{DEPTHS, DURABLE_BATCHES, SMALL_CACHES, repeat, say};

pub async fn run(scenario: &str, keys: u64, dir: &Path) {
    let (path, bytes) = (dir.join("floor"), keys * RECORD_BYTES);
    let fill = || {
        let mut file = File::create(&path).unwrap();
        // Page by page: larger writes make larger folios, which every later sync would pay for.
        for _ in 0..bytes.div_ceil(PAGE_BYTES as u64) {
            file.write_all(&[1; PAGE_BYTES]).unwrap();
        }
        file.sync_all().unwrap();
        file
    };
    match scenario {
        "device" => {
            fill();
            machine::evict(dir);
            reads(Rc::new(FileBlockDevice::open(&path, 0).unwrap())).await;
        }
        "durable" => appends(&fill(), bytes).await,
        _ => {}
    }
}

async fn lane(device: Rc<FileBlockDevice>, seed: u64) -> f64 {
    let mut pages = random(seed, device.pages());
    let mut buffer = Some(Buffer::zeroed(1));
    let read = async || {
        let read = device.read(pages.next().unwrap(), buffer.take().unwrap());
        buffer = Some(read.await.unwrap());
    };
    repeat(1, read).await.0
}

async fn reads(device: Rc<FileBlockDevice>) {
    for depth in DEPTHS {
        let start = |seed| store::executor::spawn(lane(device.clone(), seed));
        let mut rate = 0.0;
        for lane in (0..depth as u64).map(start).collect::<Vec<_>>() {
            rate += lane.await;
        }
        for (cache, _) in SMALL_CACHES {
            say(&format!("{cache}, {depth} in flight: gets/s"), rate);
        }
    }
}

async fn appends(file: &File, file_bytes: u64) {
    for batch in DURABLE_BATCHES {
        let data = vec![2; batch * RECORD_BYTES as usize];
        let mut offsets = (0..file_bytes - data.len() as u64)
            .step_by(data.len())
            .cycle();
        let append = async || {
            file.write_all_at(&data, offsets.next().unwrap()).unwrap();
            file.sync_data().unwrap();
        };
        say(
            &format!("durable, batches of {batch}: puts/s"),
            repeat(batch, append).await.0,
        );
    }
}
