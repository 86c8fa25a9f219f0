use super::*;

/// The start of 2027, and the clock's revision then.
const NOW_S: i64 = 1_798_761_600;
const CLOCK: i64 = 3_153_600_000_000;

fn warnings(revision: i64, has_skipped: bool) -> Vec<String> {
    let mut cluster = healthy(3);
    cluster.now = NOW_S;
    probe(&mut cluster, 1)
        .status
        .header
        .get_or_insert_default()
        .revision = revision;
    let mut details = details(&cluster);
    details.get_mut(&2).unwrap().skipped_raise = has_skipped;
    let findings = crate::checks::diagnose(&cluster, &details)
        .findings
        .into_iter();
    let warnings = findings.filter(|it| (it.check, it.level) == ("data", Warning));
    warnings.map(|it| it.message).collect()
}

#[test]
fn revisions_that_may_repeat_are_reported() {
    assert!(warnings(CLOCK + 1_000_000, false).is_empty());
    assert!(warnings(CLOCK + 1_000_000_000, false)[0].contains("ahead of the clock"));
    assert!(warnings(7, true)[0].contains("after the recovery of m2"));
}
