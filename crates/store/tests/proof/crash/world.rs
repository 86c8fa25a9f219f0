//! A machine on which processes open a partition, work and are killed, and whose power fails.

use super::oracle::{Contents, Journal, Violation, WRITERS, contents};
use super::planted::{Bug, Planted};
use super::workload::{MODES, Writer, config};
use crate::simulator::power_failures;
use fastrand::Rng;
use futures_util::future::{Either, join_all, select};
use std::os::unix::fs::FileExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use store::block::file::FileBlockDevice;
use store::block::memory::{Image, MemoryBlockDevice};
use store::block::simulated::{Moment, SimulatedBlockDevice, Survivors};
use store::block::{BlockDevice, DeviceKind, PAGE_BYTES};
use store::executor::{Executor, sleep};
use store::{Error, Partition, WalMode};

pub struct World {
    pub rng: Rng,
    pub device: SimulatedBlockDevice,
    pub bug: Option<Bug>,
    /// What a fault of the device may lead to.
    pub excuses: fn(&Violation) -> bool,
    /// How many images were opened and judged.
    pub images: usize,
    pub height_max: u32,
    rung: DeviceKind,
    mode: WalMode,
    /// What the medium held when the power came on.
    base: Image,
    journals: [Journal; WRITERS],
}

fn medium(rung: DeviceKind, image: Image) -> Arc<dyn BlockDevice> {
    if rung == DeviceKind::Memory {
        return Arc::new(MemoryBlockDevice::from(image));
    }
    let named = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    named
        .as_file()
        .set_len(image.pages() * PAGE_BYTES as u64)
        .unwrap();
    for page in image.written() {
        named
            .as_file()
            .write_all_at(image.page(page), page * PAGE_BYTES as u64)
            .unwrap();
    }
    Arc::new(FileBlockDevice::open_at_most(named.path(), 0, rung).unwrap())
}

impl World {
    pub fn new(seed: u64, rung: DeviceKind) -> Self {
        // A partition draws its identity from there.
        fastrand::seed(seed);
        let mut rng = Rng::with_seed(seed);
        Self {
            device: SimulatedBlockDevice::over(medium(rung, Image::new(0)), rng.u64(..)),
            rng,
            bug: None,
            excuses: |_| false,
            images: 0,
            height_max: 0,
            rung,
            mode: MODES[seed as usize % MODES.len()],
            base: Image::new(0),
            journals: Default::default(),
        }
    }

    /// A process, which may be killed at any point from its recovery to its close.
    pub fn run_process(&mut self) -> Result<(), Violation> {
        let micros_max = self.rng.choice([1000, 10_000, 20_000, 1 << 40]).unwrap();
        let lifetime = Duration::from_micros(self.rng.u64(..micros_max));
        let outcome = Executor::simulated().block_on(async {
            match select(pin!(self.work()), sleep(lifetime)).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right(_) => {
                    assert!(lifetime.as_secs() < 10, "the partition hangs");
                    Ok(())
                }
            }
        });
        self.excuse(outcome)
    }

    /// Recovers, writes and closes.
    pub async fn work(&mut self) -> Result<(), Violation> {
        let device = Arc::new(Planted {
            device: self.device.clone(),
            bug: self.bug,
        });
        // One that has a log may be opened in any mode.
        let mode = if self.mode != WalMode::None && self.rng.u32(..4) == 0 {
            MODES[self.rng.usize(..3)]
        } else {
            self.mode
        };
        let (db, mode) =
            match Partition::open_with(device.clone(), config(mode, &mut self.rng)).await {
                Err(Error::NotAStore) => (
                    Partition::create_with(device, config(self.mode, &mut self.rng)).await?,
                    self.mode,
                ),
                opened => (opened?, mode),
            };
        let found = self.judge(&db, self.device.now()).await?;
        let now = self.device.now();
        for (journal, records) in self.journals.iter_mut().zip(found) {
            journal.recovered(records, now);
        }
        // Chance seldom picks this moment, at which an opening may have shown what a kill left volatile.
        if self.device.history().volatile_at(now) > 0 {
            self.examine(self.image(), now)?;
        }
        let (device, db) = (&self.device, &db);
        let writers = self
            .journals
            .iter_mut()
            .enumerate()
            .map(|(number, journal)| {
                Writer {
                    number,
                    db,
                    mode,
                    device,
                    journal,
                    rng: self.rng.fork(),
                }
                .run()
            });
        let outcomes = join_all(writers).await;
        let closed = db.close().await;
        for (number, outcome) in outcomes.into_iter().enumerate() {
            if outcome.is_ok() && closed.is_ok() {
                self.journals[number].acknowledge(device.now());
            }
            self.excuse(outcome)?;
        }
        Ok(closed?)
    }

    /// Judges up to `count` of the power failures that could have happened since the last, and has one happen.
    pub fn fail_power(&mut self, count: usize) -> Result<(), Violation> {
        let history = self.device.history();
        let failures = power_failures(&history, &mut self.rng);
        for &(moment, survivors) in self
            .rng
            .choose_multiple(&failures, count.min(failures.len()))
        {
            let image = history.after_power_failure(self.base.clone(), moment, survivors);
            self.examine(image, moment)
                .inspect_err(|_| println!("power failed at {moment}, leaving {survivors:?}"))?;
        }
        let (moment, survivors) = failures[self.rng.usize(failures.len() / 2..failures.len())];
        self.restart(moment, survivors);
        Ok(())
    }

    /// Goes on from what a power failure at `moment` leaves.
    pub fn restart(&mut self, moment: Moment, survivors: Survivors) {
        self.base = self
            .device
            .history()
            .after_power_failure(self.base.clone(), moment, survivors);
        self.journals
            .iter_mut()
            .for_each(|journal| journal.rewind(moment));
        self.device =
            SimulatedBlockDevice::over(medium(self.rung, self.base.clone()), self.rng.u64(..));
    }

    /// What is durable now.
    pub fn image(&self) -> Image {
        self.device.history().after_power_failure(
            self.base.clone(),
            self.device.now(),
            Survivors::Prefix(0),
        )
    }

    /// Opens what was left at `moment`, reads all of it and counts its pages.
    pub fn examine(&mut self, image: Image, moment: Moment) -> Result<(), Violation> {
        self.images += 1;
        let outcome = Executor::new().block_on(async {
            let db = match Partition::open(medium(self.rung, image)).await {
                Err(Error::NotAStore) => return self.compare(&Contents::default(), moment),
                opened => opened?,
            };
            self.height_max = self.height_max.max(db.stats().height);
            self.judge(&db, moment).await?;
            let pages = db.check().await?;
            assert_eq!(pages.reachable + pages.free + pages.pending, pages.total);
            Ok(())
        });
        self.excuse(outcome)
    }

    async fn judge(&self, db: &Partition, moment: Moment) -> Result<Contents, Violation> {
        let found = contents(&db.snapshot()?).await?;
        // Creation writes generation 0 and then 1. No later crash may leave a generation that looks damaged.
        let fell_back = db.recovery().fell_back && db.recovery().generation > 0;
        match self.compare(&found, moment) {
            Ok(()) | Err(Violation::Lost) if fell_back => self.excuse(Err(Violation::FellBack))?,
            outcome => self.excuse(outcome)?,
        }
        Ok(found)
    }

    fn compare(&self, found: &Contents, moment: Moment) -> Result<(), Violation> {
        let verdicts = self
            .journals
            .iter()
            .zip(found)
            .map(|(journal, records)| journal.judge(records, moment));
        let worst = verdicts
            .filter_map(Result::err)
            .max_by_key(|violation| matches!(violation, Violation::Invented));
        worst.map_or(Ok(()), Err)
    }

    fn excuse(&self, outcome: Result<(), Violation>) -> Result<(), Violation> {
        outcome.or_else(|violation| {
            if (self.excuses)(&violation) {
                Ok(())
            } else {
                Err(violation)
            }
        })
    }
}
