//! The listing of a backup archive. Each part is a name.

use super::{Case, Outcome, Target};
use rusd_backup_archive::plan::Policy;
use rusd_backup_archive::{Inventory, Listed, Target as Wanted};

/// See the module.
pub const TARGET: Target = Target {
    name: "archive_names",
    corpus,
    run,
    cases: 5_000,
};

const NAMES: [&str; 14] = [
    "00000001/timeline.json",
    "00000001/base/00000000000000000004-1-1000.db.zst",
    "00000001/base/00000000000000000008-5-3000.db.zst.age",
    "00000001/log/00000000000000000007-4-2000-4-7-a1-f-0000abcd.pack",
    "00000001/log/00000000000000000009-6-4000-7-9-a3-f-0000abcd.seg",
    "00000001/log/00000000000000000012-9-4010-9-11-a5-f-0000abcd.seg",
    "00000001/log/00000000000000000012-9-5000-12-11-a5-f-00000000.idle",
    "00000001/note/keys-2500-7-99",
    "00000001/note/sum-3000-8-100-7",
    "00000001/note/damage-1000-4",
    "00000001/note/proof-4500-20",
    "00000001/note/reach-4000-9",
    "00000002/timeline.json",
    "00000002/base/04611686018427387903-4611686018427387903-4611686018427387903.db.zst",
];
/// The first timeline is the only sound one, because the log of the second is noted as damaged.
const DAMAGED_SUCCESSOR: [&str; 3] = [
    "00000001/base/00000000000000000004-1-1000.db.zst",
    "00000002/base/00000000000000000008-5-3000.db.zst",
    "00000002/note/damage-4000-9",
];
const NOW_MS: u64 = 9_000;

fn corpus() -> Vec<Case> {
    let case = |names: &[&str]| names.iter().map(|it| it.as_bytes().to_vec()).collect();
    Vec::from([&NAMES[..2], &NAMES[..12], &NAMES, &DAMAGED_SUCCESSOR].map(case))
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let mut names: Vec<String> = parts
        .iter()
        .map(|it| String::from_utf8_lossy(it).into())
        .collect();
    names.sort();
    names.dedup();
    let listed = |name: &String| Listed {
        name: name.clone(),
        bytes: 100,
        stored_ms: NOW_MS,
    };
    let inventory = Inventory::new(names.iter().map(listed).collect());
    let policy = Policy {
        interval_ms: 1,
        retention_ms: Some(1_000),
    };
    let plan = inventory.plan(&policy, NOW_MS, NOW_MS, u64::MAX);
    let deleted = [plan.bases, plan.logs].concat();
    assert!(deleted.iter().all(|name| names.contains(name)));
    for wanted in [Wanted::Time(3_500), Wanted::Revision(5)] {
        let _may_be_outside = inventory.catalog.select(wanted, None);
    }
    let trusted = inventory.trusted();
    let Ok((window, base)) = trusted.select(Wanted::Newest, None) else {
        return Outcome::Refused;
    };
    let chain = trusted.timeline(window.timeline).chain(base.point.index);
    for name in chain.iter().map(|it| it.name()).chain([base.name()]) {
        assert!(names.contains(&name) && !deleted.contains(&name), "{name}");
    }
    Outcome::Accepted
}
