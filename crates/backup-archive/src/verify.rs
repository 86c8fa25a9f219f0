//! Checks an archive: by its checksums, by a replay of every window, or by a replay up to the live member's state.

use crate::base::{self, Fingerprint};
use crate::catalog::no_base;
use crate::notes::{Note, Remark, Sum};
use crate::replay::Checks;
use crate::{
    Archive, ArchiveError, Base, Inventory, Kind, LogObject, Objects, Result, Target, Verified,
    Window, segment,
};
use rusd_etcd_files::Progress;

/// An object whose checksum can be verified without a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A base snapshot, and what was uploaded as it.
    Base(Base, Sum),
    /// A segment or a pack.
    Log(LogObject),
}

impl Piece {
    /// The objects that a restore of a timeline's newest point reads. A base without a recorded sum is left out.
    pub fn of_newest(inventory: &Inventory, number: u32) -> Vec<Self> {
        let timeline = inventory.catalog.timeline(number);
        let Some(base) = timeline.bases.last() else {
            return Vec::new();
        };
        let first = inventory.sum(base).map(|sum| Self::Base(*base, sum));
        let logs = timeline.chain(base.point.index).into_iter().map(Self::Log);
        first.into_iter().chain(logs).collect()
    }

    /// Its last entry.
    pub fn index(&self) -> u64 {
        match self {
            Self::Base(base, _) => base.point.index,
            Self::Log(object) => object.last(),
        }
    }

    /// Its size.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Base(_, sum) => sum.bytes,
            Self::Log(object) => object.bytes,
        }
    }

    /// The note that says that it is damaged.
    pub fn damage(&self) -> Note {
        let (timeline, time_ms) = match self {
            Self::Base(base, _) => (base.timeline, base.point.time_ms),
            Self::Log(object) => (object.timeline, 0),
        };
        Note {
            timeline,
            time_ms,
            remark: Remark::Damage {
                index: self.index(),
            },
        }
    }

    /// Reads it back. `check` is called between requests, and aborts it by failing.
    pub fn check(&self, objects: &dyn Objects, check: &dyn Fn() -> Result<()>) -> Result<()> {
        check()?;
        match self {
            Self::Base(base, sum) => base::check_sum(objects, base, *sum, check),
            Self::Log(object) => segment::fetch(objects, object).map(drop),
        }
    }
}

impl Archive<'_> {
    /// Replays every window from its first base, and compares it with the later bases and the recorded hashes.
    pub fn verify(&mut self, only: Option<u32>, progress: Progress<'_>) -> Result<Vec<Verified>> {
        let results = self.verify_each(only, progress)?.into_iter();
        results
            .map(|(window, hashes)| hashes.map(|hashes| Verified { window, hashes }))
            .collect()
    }

    /// As [`verify`](Self::verify), with a result for each window: the number of hashes compared, or its fault. After
    /// a fault, the rest of the window is verified from its next base snapshot, and has a result of its own.
    pub fn verify_each(
        &mut self,
        only: Option<u32>,
        progress: Progress<'_>,
    ) -> Result<Vec<(Window, Result<u64>)>> {
        let mut results = Vec::new();
        for (window, bases) in self.windows(only)? {
            let mut bases = bases.into_iter();
            let mut first = bases.next();
            while let Some(base) = first.take() {
                let mut window = Window {
                    start: base.point,
                    ..window
                };
                let result =
                    self.verify_from(&base, &mut bases, window.end.index, progress, &mut first);
                if let Err(error) = &result {
                    if matches!(error.kind, Kind::Unavailable | Kind::Denied | Kind::Local) {
                        return Err(error.clone());
                    }
                    first = first.or_else(|| bases.next());
                    window.end = first.map_or(window.end, |next| next.point);
                }
                results.push((window, result));
            }
        }
        Ok(results)
    }

    /// `pending` is the base that the replay has not reached, if the log before it has a fault.
    fn verify_from(
        &mut self,
        first: &Base,
        later: &mut impl Iterator<Item = Base>,
        through: u64,
        progress: Progress<'_>,
        pending: &mut Option<Base>,
    ) -> Result<u64> {
        // A restore uses the base's copy of a damaged claim. Members do not, so it is reported.
        if let Err(error) = crate::Claim::read(self.objects, first.timeline)
            && error.kind != Kind::Missing
        {
            return Err(error);
        }
        let mut replay = self.start(first, self.scratch.engine()?, Checks::Hashes, progress)?;
        for base in later {
            *pending = Some(base);
            let to_base = (Target::Newest, base.point.index);
            self.advance(&mut replay, to_base, progress, &mut |_, _, _| {})?;
            *pending = None;
            let read = self.read_base(&replay.claim, &base, progress);
            read.and_then(|(info, _)| replay.compare_base(&base, &info))
                .map_err(|error| error.and(format!("The log is intact through {}", replay.good)))?;
        }
        self.advance(
            &mut replay,
            (Target::Newest, through),
            progress,
            &mut |_, _, _| {},
        )?;
        Ok(replay.hashes)
    }

    /// Fails if an object is missing in one timeline or any, or if the newest point is not restorable.
    pub fn check_complete(&self, only: Option<u32>) -> Result<()> {
        for (window, _) in self.windows(only)? {
            self.outline()
                .timeline(window.timeline)
                .check_end(&window)?;
        }
        self.select(Target::Newest, only).map(drop)
    }

    /// The last entry of a timeline's newest window.
    fn newest_end(&mut self, number: u32) -> Result<Option<u64>> {
        let base = self.outline().timeline(number).bases.last();
        self.list_log(
            (number, base.map_or(u64::MAX, |it| it.point.index)),
            u64::MAX,
        )?;
        let windows = self.outline().timeline(number).windows();
        Ok(windows.last().map(|it| it.end.index))
    }

    /// Replays a timeline from its newest base to a state of the live member, and compares the two. While the archive
    /// has not reached that state, `wait` is called before each new listing. It ends the proof by failing.
    pub fn prove(
        &mut self,
        number: u32,
        live: &Fingerprint,
        wait: &mut dyn FnMut() -> Result<()>,
    ) -> Result<()> {
        while self.newest_end(number)? < Some(live.index) {
            wait()?;
            self.list_again()?;
        }
        let bases = &self.outline().timeline(number).bases;
        let base = bases
            .iter()
            .rfind(|it| it.point.index <= live.index)
            .copied();
        let base = base.ok_or_else(|| ArchiveError::new(Kind::Target, no_base(number, None)))?;
        self.list_log((number, base.point.index), live.index)?;
        let mut replay = self.start(&base, self.scratch.engine()?, Checks::Cheap, &|_| {})?;
        self.advance(
            &mut replay,
            (Target::Newest, live.index),
            &|_| {},
            &mut |_, _, _| {},
        )?;
        replay.compare_live(live)
    }
}
