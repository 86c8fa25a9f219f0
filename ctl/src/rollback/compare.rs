//! Compares the whole prefix with a plan file, at one revision.

use super::file::{Entry, PlanFile};
use crate::cluster::Cluster;
use crate::scan::{Scan, current, is_compacted};
use crate::{Result, text};
use rusd_proto::mvccpb::KeyValue;
use serde::Serialize;

/// A compaction can overtake a comparison, which then starts again.
const ATTEMPTS: usize = 5;

#[derive(Default, Serialize)]
pub struct Comparison {
    pub revision: i64,
    /// The changes of the plan that are in place.
    pub applied: usize,
    /// The keys that were not compared.
    pub leased: usize,
    pub differing: Vec<String>,
}

impl Comparison {
    fn add(&mut self, entry: &Entry, live: Option<&KeyValue>) {
        if entry.is_leased() || live.is_some_and(|it| it.lease != 0) {
            self.leased += 1;
        } else if entry.wants(live.map(|it| &it.value)) {
            self.applied += usize::from(entry.changes());
        } else {
            self.differing.push(text::key_text(&entry.key));
        }
    }

    fn add_unplanned(&mut self, live: &KeyValue) {
        match live.lease {
            0 => self.differing.push(text::key_text(&live.key)),
            _ => self.leased += 1,
        }
    }
}

fn attempt(cluster: &mut Cluster, file: &mut PlanFile) -> Result<Comparison> {
    let revision = current(cluster, &file.header.prefix)?.revision;
    let (mut live, mut done) = (Scan::new(&file.header.prefix, revision), 0);
    let mut comparison = Comparison {
        revision,
        ..Comparison::default()
    };
    file.read(|entry| {
        while let Some(new) = live.next_if(cluster, |key| *key < entry.key)? {
            comparison.add_unplanned(&new);
        }
        let same_key = live.next_if(cluster, |key| *key == entry.key)?;
        comparison.add(&entry, same_key.as_ref());
        done += 1;
        cluster.show_progress("compared", done);
        Ok(())
    })?;
    while let Some(new) = live.next(cluster)? {
        comparison.add_unplanned(&new);
    }
    Ok(comparison)
}

pub fn all(cluster: &mut Cluster, file: &mut PlanFile) -> Result<Comparison> {
    for _ in 1..ATTEMPTS {
        match attempt(cluster, file) {
            Err(error) if is_compacted(&error) => {}
            outcome => return outcome,
        }
    }
    attempt(cluster, file)
}
