//! A kill or damage leaves a checkpoint that restores exactly, or one that is refused.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use rand::SeedableRng;
use rand::rngs::StdRng;
use tempfile::TempDir;

use super::*;
use crate::engine::crash::counted::survives;
use crate::engine::crash::power;
use crate::engine::{EngineKind, EngineOptions, Replacement};

const PART_BYTES: u64 = 2000;

fn open(base: &Path) -> Result<EngineDir, EngineError> {
    EngineDir::open(base, &EngineOptions::new(EngineKind::Redb))
}

fn key(n: u32) -> Vec<u8> {
    Tree::KvRev.key(&n.to_be_bytes())
}

fn change(dir: &EngineDir, parts: &mut Parts, added: Range<u32>, removed: &[u32]) {
    let mut batch = WriteBatch::new();
    added.for_each(|n| batch.put(key(n), vec![n as u8; 95]));
    removed.iter().for_each(|n| batch.delete(key(*n)));
    parts.note(&*dir.engine(), &batch).unwrap();
    dir.engine().write(&batch).unwrap();
}

/// The steps of the engine writer, without writes between them.
fn checkpoint(dir: &EngineDir, parts: &mut Parts, index: u64) -> Result<(), EngineError> {
    let (live, file) = (dir.engine(), dir.begin_incremental_checkpoint()?);
    parts.discard_sparse(u64::MAX, 0);
    let mut cursor = Vec::new();
    while let Some(next) = parts.reconcile(&*live, &cursor)? {
        cursor = next;
    }
    parts.write_removals();
    cursor.clear();
    while cursor < Tree::KvRev.range().1 {
        let (gap, mut records) = (parts.gap_from(&cursor), Vec::new());
        live.scan(
            &gap.start,
            &gap.end,
            Direction::Forward,
            &mut |key, value| {
                records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                ControlFlow::Continue(())
            },
        )?;
        records.chunks(10).try_for_each(|page| parts.load(page))?;
        cursor = gap.end;
    }
    let tally = parts.tally_with(Tally::default());
    assert_eq!(Some(tally), live.tally());
    let disturbed = || EngineError::fatal("checkpoint", dir.base(), "a part was disturbed");
    let mut sealed = parts.seal(&file).ok_or_else(disturbed)?;
    let proven = sealed.prove(&|| true);
    parts.proven(sealed);
    proven?;
    let proven = file.prove(&tally, &|| true)?;
    dir.complete_checkpoint(proven, index, 7).map(drop)
}

/// The index of the checkpoint, and what it restores to.
fn restored(base: &Path) -> Result<(u64, Tally), EngineError> {
    let checkpoint = EngineDir::checkpoint_of(base)?.unwrap();
    let options = EngineOptions::new(EngineKind::Redb);
    let copy = Replacement::begin(base, &options, Some(&checkpoint))?;
    let tally = copy.engine().tally().unwrap();
    copy.abandon()?;
    Ok((checkpoint.index, tally))
}

/// A directory with a checkpoint at 5, and its tally. Then the engine has changed, and was closed at the other tally.
fn directory() -> (TempDir, Tally, Tally) {
    let base = tempfile::tempdir().unwrap();
    let dir = open(base.path()).unwrap();
    let mut parts = dir.checkpoint_parts(PART_BYTES);
    change(&dir, &mut parts, 0..70, &[]);
    checkpoint(&dir, &mut parts, 4).unwrap();
    change(&dir, &mut parts, 70..75, &[1, 2, 3, 21, 22, 23, 24, 25]);
    checkpoint(&dir, &mut parts, 5).unwrap();
    let before = dir.engine().tally().unwrap();
    let removed: Vec<u32> = (40..60).chain([4, 5, 6, 61]).collect();
    change(&dir, &mut parts, 75..100, &removed);
    let after = dir.engine().tally().unwrap();
    dir.engine().close().unwrap();
    (base, before, after)
}

fn files(base: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(base.join(DIR)).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn next_checkpoint(base: &Path, index: u64) -> Result<(), EngineError> {
    let dir = open(base)?;
    checkpoint(&dir, &mut dir.checkpoint_parts(PART_BYTES), index)
}

#[test]
fn a_kill_or_power_loss_at_any_step_leaves_the_checkpoint_before_or_the_new_one() {
    for point in 0..200 {
        let (base, before, after) = directory();
        let is_complete = survives(point, || next_checkpoint(base.path(), 9));
        let after_kill = restored(base.path()).unwrap();
        power::lose(&base.path().join(DIR), &mut StdRng::seed_from_u64(point));
        let found = restored(base.path()).unwrap();
        assert_eq!(found, after_kill, "{point}");
        assert!(found == (9, after) || found == (5, before) && !is_complete);
        next_checkpoint(base.path(), 10).unwrap();
        assert_eq!(restored(base.path()).unwrap(), (10, after), "{point}");
        assert!(files(base.path()).len() <= 6, "{point}: files pile up");
        if is_complete {
            return assert!(point > 20, "there is hardly a point to be killed at");
        }
    }
    panic!("it never got to its end");
}

/// A power loss keeps any part of what was appended and not synced.
#[test]
fn what_follows_the_listed_length_is_ignored() {
    let (base, before, after) = directory();
    for path in &files(base.path())[1..] {
        let torn = [fs::read(path).unwrap(), vec![0xa5; 100]].concat();
        fs::write(path, torn).unwrap();
    }
    assert_eq!(restored(base.path()).unwrap(), (5, before));
    next_checkpoint(base.path(), 9).unwrap();
    assert_eq!(restored(base.path()).unwrap(), (9, after));
}

#[test]
fn p7_damage_to_any_file_is_refused_and_a_later_checkpoint_repairs_it() {
    let count = files(directory().0.path()).len();
    for (file, how) in (0..count).flat_map(|file| (0..4).map(move |how| (file, how))) {
        let (base, _, after) = directory();
        let all = files(base.path());
        let (path, other) = (&all[file], &all[(file + 1) % count]);
        let mut bytes = fs::read(path).unwrap();
        let last = bytes.len() - 1;
        match how {
            0 => bytes[last] ^= 1,
            1 => bytes.truncate(last),
            _ => bytes = fs::read(other).unwrap(),
        }
        fs::write(path, bytes).unwrap();
        if how == 3 {
            fs::remove_file(path).unwrap();
        }
        let error = restored(base.path()).unwrap_err();
        let names_it = error.to_string().contains(path.to_str().unwrap());
        assert!(error.is_rebuild() && names_it, "{error}");

        let dir = open(base.path()).unwrap();
        let mut parts = dir.checkpoint_parts(PART_BYTES);
        // The first attempt may be the one that finds the damage.
        let first = checkpoint(&dir, &mut parts, 9);
        first.or_else(|_| checkpoint(&dir, &mut parts, 9)).unwrap();
        assert_eq!(restored(base.path()).unwrap(), (9, after));
    }
}

#[test]
fn a_disk_that_is_too_small_is_reported_with_the_amounts() {
    let (base, ..) = directory();
    let parts = open(base.path()).unwrap().checkpoint_parts(PART_BYTES);
    parts.check_room(1000).unwrap();
    let error = parts.check_room(1 << 60).unwrap_err().to_string();
    for amount in ["needs about", "more bytes and must leave", "bytes are free"] {
        assert!(error.contains(amount), "{error}");
    }
}

#[test]
fn a_part_that_is_changed_after_its_verification_is_copied_again() {
    for how in 0..3 {
        let (base, _, after) = directory();
        let dir = open(base.path()).unwrap();
        let mut parts = dir.checkpoint_parts(PART_BYTES);
        checkpoint(&dir, &mut parts, 8).unwrap();
        assert!(!parts.discard_disturbed() && !dir.is_checkpoint_disturbed());
        let all = files(base.path());
        let part = fs::File::options().write(true).open(&all[1]).unwrap();
        match how {
            0 => fs::remove_file(&all[1]).unwrap(),
            1 => part.set_len(40).unwrap(),
            _ => {
                std::os::unix::fs::FileExt::write_all_at(&part, b"damage", 40).unwrap();
                // The clock of the file system may not have advanced.
                part.set_modified(std::time::UNIX_EPOCH).unwrap();
            }
        }
        let named = dir.checkpoint().unwrap();
        assert!(named.verify(base.path(), &mut |_| true).is_err());
        let file = dir.begin_incremental_checkpoint().unwrap();
        assert!(parts.seal(&file).is_none() && parts.take_damage());
        checkpoint(&dir, &mut parts, 9).unwrap();
        assert_eq!(restored(base.path()).unwrap(), (9, after));
        fs::remove_file(&files(base.path())[0]).unwrap();
        assert!(dir.is_checkpoint_disturbed());
    }
}

#[test]
fn parts_go_with_their_checkpoint() {
    for is_replaced in [false, true] {
        let (base, ..) = directory();
        let dir = open(base.path()).unwrap();
        if is_replaced {
            let file = dir.begin_checkpoint().unwrap();
            let proven = file.prove(&Tally::default(), &|| true).unwrap();
            dir.complete_checkpoint(proven, 9, 7).unwrap();
        } else {
            dir.remove_checkpoint().unwrap();
        }
        assert!(!base.path().join(DIR).exists());
    }
}

#[test]
fn a_checkpoint_of_format_2_is_restored() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compatibility/releases");
    let (fixture, base) = (releases.join("checkpoint-2"), tempfile::tempdir().unwrap());
    for below in ["", DIR] {
        fs::create_dir_all(base.path().join(below)).unwrap();
        for entry in fs::read_dir(fixture.join(below))
            .unwrap()
            .map(Result::unwrap)
        {
            if entry.path().is_file() {
                fs::copy(
                    entry.path(),
                    base.path().join(below).join(entry.file_name()),
                )
                .unwrap();
            }
        }
    }
    assert_eq!(restored(base.path()).unwrap(), (5, directory().1));
}
