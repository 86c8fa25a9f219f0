//! An object store in memory. A request may fail, and a failed write may take effect at once or later.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rusd_backup_archive::{ArchiveError, Catalog, Fill, Kind, Listed, Objects, Page, Result};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The wall clock when a run starts.
pub const EPOCH_MS: u64 = 1_800_000_000_000;

/// The name of an object, and its new contents or None to delete it.
type Write = (String, Option<Bytes>);

pub struct Store {
    /// With the time of each write.
    pub objects: RefCell<BTreeMap<String, (Bytes, u64)>>,
    pub now_ms: Cell<u64>,
    pub failing_percent: Cell<u64>,
    pub writes: Cell<u64>,
    /// Listings, reads and deletions.
    pub other_requests: Cell<u64>,
    /// By how much its clock is ahead.
    pub skew_ms: Cell<i64>,
    /// Requests for names that contain this are denied.
    pub denied: Cell<Option<&'static str>>,
    /// Writes of names that contain this fail as in an outage.
    pub unavailable: Cell<Option<&'static str>>,
    /// Writes of names that contain this succeed, and have no effect.
    pub swallowed: Cell<Option<&'static str>>,
    pub is_directory: Cell<bool>,
    pub page_objects: Cell<usize>,
    pub pages: Cell<u64>,
    /// Deletes have no effect.
    pub is_locked: Cell<bool>,
    /// Deleted objects keep their places in the pages of a listing.
    pub deletes_softly: Cell<bool>,
    deleted: RefCell<BTreeSet<String>>,
    late: RefCell<Vec<(u64, Write)>>,
    random: RefCell<SmallRng>,
}

impl Store {
    pub fn new(seed: u64) -> Self {
        Self {
            objects: RefCell::default(),
            now_ms: Cell::new(0),
            failing_percent: Cell::new(0),
            writes: Cell::new(0),
            other_requests: Cell::new(0),
            skew_ms: Cell::new(0),
            denied: Cell::new(None),
            unavailable: Cell::new(None),
            swallowed: Cell::new(None),
            is_directory: Cell::new(false),
            page_objects: Cell::new(1_000),
            pages: Cell::new(0),
            is_locked: Cell::new(false),
            deletes_softly: Cell::new(false),
            deleted: RefCell::default(),
            late: RefCell::default(),
            random: RefCell::new(SmallRng::seed_from_u64(seed)),
        }
    }

    /// The run's only source of randomness.
    pub fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().random_range(0..end)
    }

    pub fn advance(&self, ms: u64) {
        let now_ms = self.now_ms.get() + ms;
        self.now_ms.set(now_ms);
        let mut late = self.late.borrow_mut();
        for (_, write) in late.extract_if(.., |(due_ms, _)| *due_ms <= now_ms) {
            let _exists = self.apply(write);
        }
    }

    /// Runs a check without faults.
    pub fn reliably<T>(&self, check: impl FnOnce() -> T) -> T {
        let percent = self.failing_percent.replace(0);
        let result = check();
        self.failing_percent.set(percent);
        result
    }

    /// The catalog, without an effect on later random choices.
    pub fn peek(&self) -> Catalog {
        let random = self.random.borrow().clone();
        let catalog = self.catalog();
        self.random.replace(random);
        catalog
    }

    pub fn catalog(&self) -> Catalog {
        Catalog::new(self.reliably(|| self.list(None)).unwrap())
    }

    fn time_ms(&self) -> u64 {
        (EPOCH_MS + self.now_ms.get()).saturating_add_signed(self.skew_ms.get())
    }

    /// The names that contain a text.
    pub fn names(&self, part: &str) -> Vec<String> {
        let objects = self.objects.borrow();
        objects
            .keys()
            .filter(|it| it.contains(part))
            .cloned()
            .collect()
    }

    fn count(&self) {
        self.other_requests.set(self.other_requests.get() + 1);
    }

    fn roll(&self) -> Result<()> {
        match self.below(100) < self.failing_percent.get() {
            true => Err(ArchiveError::new(Kind::Unavailable, "injected")),
            false => Ok(()),
        }
    }

    fn apply(&self, (name, bytes): Write) -> Result<()> {
        let mut objects = self.objects.borrow_mut();
        match bytes {
            Some(_) if objects.contains_key(&name) => {
                return Err(ArchiveError::new(Kind::Exists, name));
            }
            Some(bytes) => {
                self.writes.set(self.writes.get() + 1);
                objects.insert(name, (bytes, self.time_ms()))
            }
            None if self.is_locked.get() => None,
            None => {
                self.deleted
                    .borrow_mut()
                    .extend(self.deletes_softly.get().then(|| name.clone()));
                objects.remove(&name)
            }
        };
        Ok(())
    }

    fn write(&self, write: Write) -> Result<()> {
        let is_named =
            |part: &Cell<Option<&str>>| part.get().is_some_and(|it| write.0.contains(it));
        if is_named(&self.denied) {
            return Err(ArchiveError::new(Kind::Denied, "injected"));
        }
        if is_named(&self.unavailable) {
            return Err(ArchiveError::new(Kind::Unavailable, "injected"));
        }
        if is_named(&self.swallowed) {
            return Ok(());
        }
        let Err(error) = self.roll() else {
            return self.apply(write);
        };
        match self.below(3) {
            _ if self.failing_percent.get() == 100 => {}
            0 => drop(self.apply(write)),
            1 => self
                .late
                .borrow_mut()
                .push((self.now_ms.get() + self.below(3_000), write)),
            _ => {}
        }
        Err(error)
    }
}

impl Objects for Store {
    fn is_directory(&self) -> bool {
        self.is_directory.get()
    }

    fn list(&self, after: Option<&str>) -> Result<Vec<Listed>> {
        self.count();
        self.roll()?;
        let objects = self.objects.borrow();
        let listed = objects
            .iter()
            .filter(|(name, _)| Some(name.as_str()) > after);
        let listed = listed.map(|(name, (bytes, stored_ms))| Listed {
            name: name.clone(),
            bytes: bytes.len() as u64,
            stored_ms: *stored_ms,
        });
        Ok(listed.collect())
    }

    fn list_page(&self, prefix: &str, after: &str, token: Option<&str>) -> Result<Page> {
        self.pages.set(self.pages.get() + 1);
        self.count();
        self.roll()?;
        let (objects, deleted) = (self.objects.borrow(), self.deleted.borrow());
        let (start, size) = (
            format!("{}\0", token.unwrap_or(after).max(prefix)),
            self.page_objects.get(),
        );
        let live = objects.range(start.clone()..).map(|it| it.0).take(size + 1);
        let mut names = Vec::from_iter(live.chain(deleted.range(start..).take(size + 1)));
        names.retain(|it| it.starts_with(prefix));
        names.sort();
        names.dedup();
        let next = (names.len() > size).then(|| names[size - 1].clone());
        let listed = names.into_iter().take(size).filter_map(|name| {
            let (bytes, stored_ms) = objects.get(name)?;
            Some(Listed {
                name: name.clone(),
                bytes: bytes.len() as u64,
                stored_ms: *stored_ms,
            })
        });
        Ok(Page::new(listed.collect(), next))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.count();
        self.roll()?;
        let objects = self.objects.borrow();
        let missing = || ArchiveError::new(Kind::Missing, format!("cannot read {name}"));
        let (bytes, _) = objects.get(name).ok_or_else(missing)?;
        let range = range.map_or(0..bytes.len(), |it| it.start as usize..it.end as usize);
        Ok(bytes.slice(range))
    }

    fn clock(&self) -> Option<u64> {
        Some(self.time_ms())
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.write((name.to_owned(), Some(bytes)))
    }

    fn stream(&self, name: &str, fill: Fill<'_>) -> Result<()> {
        let mut bytes = Vec::new();
        fill(&mut bytes)?;
        self.create_once(name, bytes.into())
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        // One roll decides on the batch. If it fails, each deletion has its own fate.
        names.first().inspect(|_| self.count());
        let result = self.roll();
        for name in names {
            let write = (name.clone(), None);
            let _failed = if result.is_ok() {
                self.apply(write)
            } else {
                self.write(write)
            };
        }
        result
    }
}
