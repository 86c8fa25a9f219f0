//! Finds the cluster that has taken a member's place in its archive.
//!
//! A *successor* is a live line that was restored or forced from the member's own timeline, after that timeline's
//! last upload. A cluster that still runs beside such a line uploads again, and so has no successor.

use crate::{Catalog, Lines, Lister, Objects, Provenance, Result, Tie, time};
use std::collections::BTreeMap;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its open timeline.
    pub timeline: u32,
    /// The cluster ID in that timeline's claim.
    pub cluster: u64,
    /// The member that made the claim.
    pub member: u64,
    /// The last timeline of the cluster that it succeeds.
    pub follows: u32,
    /// For how much longer it counts as live if it gets no further upload.
    pub live_for_ms: u64,
}

impl Successor {
    /// Lists the archive of a member with this provenance.
    pub fn find(objects: &dyn Objects, provenance: &Provenance) -> Result<Option<Self>> {
        let mut lister = Lister::new(objects);
        // The outline of a large timeline takes many requests, and most archives have only one timeline.
        if !lister.has_several_timelines()? {
            return Ok(None);
        }
        let catalog = lister.outline(&BTreeMap::new())?.catalog;
        let now_ms = objects.clock().unwrap_or_else(time::now_ms);
        let lines = Lines::read(objects, &catalog, &Lines::default())?;
        Ok(Self::among(&lines, &catalog, provenance, now_ms))
    }

    fn among(
        lines: &Lines,
        catalog: &Catalog,
        provenance: &Provenance,
        now_ms: u64,
    ) -> Option<Self> {
        let mut own = None;
        for &timeline in catalog.timelines.keys() {
            let claim = lines.claim(timeline);
            // The member's cluster may have begun further timelines while the member was down.
            if claim.is_some_and(|it| provenance.through(Tie::Own, &it).is_some())
                || own.is_some_and(|it| lines.has_sealed(catalog, timeline, it))
            {
                own = Some(timeline);
            }
        }
        let own = own?;
        // A member that is forced while it lags behind the archive forks, and does not follow the end.
        let began_later = |it| catalog.timeline(own).uploaded_ms < catalog.timeline(it).claimed_ms;
        let succeeds = |it: &u32| {
            lines.contained(catalog, *it, own) > 0
                && (lines.follows(catalog, *it, own) || began_later(*it))
        };
        let mut later = lines.open(catalog).into_iter().rev().filter(succeeds);
        later.find_map(|timeline| {
            let claim = lines.claim(timeline)?;
            Some(Self {
                timeline,
                cluster: claim.cluster,
                member: claim.member,
                follows: own,
                live_for_ms: lines.live_for_ms(catalog, timeline, now_ms)?,
            })
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::names::Named;
    use crate::{Access, Claim, Descent, LogObject, Shape, Store, Tip};

    /// An archive whose timelines all end at entry 5, and a member of timeline 1.
    struct World {
        store: Store,
        catalog: Catalog,
        provenance: Provenance,
        _directory: tempfile::TempDir,
    }

    enum Origin {
        Bootstrap,
        Restore(u32),
        Gap(u32),
    }

    impl World {
        fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let url = format!("file://{}", directory.path().display());
            let mut world = Self {
                store: Store::open(&url.parse().unwrap(), Access::Upload).unwrap(),
                catalog: Catalog::default(),
                provenance: Provenance::default(),
                _directory: directory,
            };
            let own = world.begin(1, Origin::Bootstrap);
            world.provenance.note(Tie::Own, &own, 5);
            world
        }

        fn lines(&self) -> Lines {
            Lines::read(&self.store, &self.catalog, &Lines::default()).unwrap()
        }

        /// Timeline N begins and uploads at N seconds.
        fn begin(&mut self, timeline: u32, origin: Origin) -> Claim {
            let mut descent = Descent::new(None, Some(100));
            if let Origin::Restore(from) | Origin::Gap(from) = origin {
                descent.inherit(&self.lines(), &self.catalog, from, 5);
            }
            if let Origin::Gap(from) = origin {
                descent.replace(from, (5, u64::MAX));
            }
            let claim = Claim {
                timeline,
                id: 1,
                cluster: 0xa,
                member: 1,
                is_restored: false,
                start: Tip::default(),
            };
            claim.write_with_descent(&self.store, &descent).unwrap();
            let time_ms = u64::from(timeline) * 1_000;
            self.catalog.add(Named::Claim(timeline), time_ms);
            self.upload(timeline, time_ms);
            claim
        }

        fn upload(&mut self, timeline: u32, time_ms: u64) {
            let mut tip = Tip::default();
            (tip.point.index, tip.point.time_ms) = (5, time_ms);
            let object = LogObject {
                timeline,
                after: 0,
                tip,
                shape: Shape::Segment,
                writer: 1,
                crc: 0,
                bytes: 1,
            };
            self.catalog.add(Named::Log(object), time_ms);
        }

        fn successor(&self, now_ms: u64) -> Option<(u32, u32)> {
            let found = Successor::among(&self.lines(), &self.catalog, &self.provenance, now_ms);
            found.map(|it| (it.timeline, it.follows))
        }
    }

    #[test]
    fn a_restored_line_succeeds_while_it_is_live_and_the_own_line_has_not_gone_on() {
        let mut world = World::new();
        assert_eq!(world.successor(2_000), None);
        world.begin(2, Origin::Restore(1));
        assert_eq!(world.successor(14_500), Some((2, 1)));
        assert_eq!(world.successor(14_501), None);
        world.upload(1, 3_000);
        assert_eq!(world.successor(3_000), None);
    }

    #[test]
    fn a_line_that_has_forked_succeeds_until_the_own_line_goes_on() {
        let mut world = World::new();
        world.begin(2, Origin::Restore(1));
        // The forced member did not have this upload.
        world.upload(1, 1_500);
        assert_eq!(world.lines().open(&world.catalog), [1, 2]);
        assert_eq!(world.successor(2_000), Some((2, 1)));
        world.upload(1, 3_000);
        assert_eq!(world.successor(3_000), None);
    }

    #[test]
    fn a_later_timeline_of_the_own_cluster_or_of_a_stranger_is_no_successor() {
        let mut world = World::new();
        world.begin(2, Origin::Gap(1));
        world.begin(3, Origin::Bootstrap);
        assert_eq!(world.successor(3_000), None);
        world.begin(4, Origin::Restore(2));
        world.begin(5, Origin::Gap(4));
        assert_eq!(world.successor(5_000), Some((5, 2)));
    }

    #[test]
    fn a_forced_member_and_a_member_of_the_successor_have_none() {
        let mut world = World::new();
        let restored = world.begin(2, Origin::Restore(1));
        world.provenance.force();
        assert_eq!(world.successor(2_000), None);
        world.provenance.note(Tie::Own, &restored, 5);
        assert_eq!(world.successor(2_000), None);
    }
}
