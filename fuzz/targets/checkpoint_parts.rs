//! An incremental checkpoint. The input alternates between an entry of its list, without the file's length and
//! checksum, and the uncompressed changes of that part.

use super::{Case, Outcome, Target, frames};
use bytes::Bytes;
use rusd_storage::engine::{Engine, EngineDir, EngineKind, EngineOptions, Memory, Tally, Tree};
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

/// See the module.
pub const TARGET: Target = Target {
    name: "checkpoint_parts",
    corpus,
    run,
    cases: 1_500,
};

/// Each part is full after its first records.
const PART_BYTES: u64 = 1;
const RECORD_COUNTS: [u8; 2] = [1, 3];
/// The length and the checksum that end an entry of the list.
const POSITION_BYTES: usize = 12;

thread_local! {
    /// A run replaces its list and its parts.
    static CHECKPOINT: Fixture = Fixture::new(1);
}

struct Fixture {
    engines: EngineDir,
    list: PathBuf,
    base: TempDir,
}

fn records(count: u8) -> Vec<(Bytes, Bytes)> {
    let record = |n| (Tree::KvRev.key(&[n]).into(), vec![n; 9].into());
    (0..count).map(record).collect()
}

impl Fixture {
    /// A checkpoint with so many records in one part.
    fn new(count: u8) -> Self {
        let base = tempfile::tempdir().unwrap();
        let engines =
            EngineDir::open(base.path(), &EngineOptions::new(EngineKind::Memory)).unwrap();
        let file = engines.begin_incremental_checkpoint().unwrap();
        let mut parts = engines.checkpoint_parts(PART_BYTES);
        parts.load(&records(count)).unwrap();
        parts.seal(&file).unwrap().prove(&|| true).unwrap();
        let proven = file.prove(&parts.tally_with(Tally::default()), &|| true);
        let name = engines
            .complete_checkpoint(proven.unwrap(), 5, 1)
            .unwrap()
            .name();
        let list = base.path().join(format!("checkpoint-parts/{name}.list"));
        Self {
            engines,
            list,
            base,
        }
    }

    /// The file of the part that an entry of the list names.
    fn part(&self, listed: &[u8]) -> PathBuf {
        let number = listed.first_chunk().copied().map_or(0, u64::from_be_bytes);
        self.list.with_file_name(format!("part-{number:06}"))
    }

    fn case(self) -> Case {
        let mut listed = frames::read(&self.list).concat();
        listed.truncate(listed.len() - POSITION_BYTES);
        let compressed = frames::read(&self.part(&listed)).concat();
        vec![listed, zstd::decode_all(&compressed[..]).unwrap()]
    }

    fn write(&self, input: &[Vec<u8>]) {
        let (dir, mut list) = (self.list.parent().unwrap(), Vec::new());
        fs::remove_dir_all(dir).unwrap();
        fs::create_dir(dir).unwrap();
        for pair in input.chunks(2) {
            list.extend(&pair[0]);
            if let Some(changes) = pair.get(1) {
                let frame = zstd::bulk::compress(changes, 1).unwrap();
                list.extend(frames::write(
                    &self.part(&pair[0]),
                    "checkpoint part",
                    &[frame],
                ));
            }
        }
        frames::write(&self.list, "checkpoint list", &[list]);
    }

    /// The first steps of the next checkpoint, after a record was added and another removed.
    fn resume(&self) {
        let (live, records) = (Memory::new(), records(4));
        live.bulk_load(&mut records[1..].iter().cloned()).unwrap();
        let mut parts = self.engines.checkpoint_parts(PART_BYTES);
        let _may_be_full = parts.check_room(100);
        parts.discard_sparse(u64::MAX, 100);
        let mut cursor = Vec::new();
        while let Some(next) = parts.reconcile(&live, &cursor).unwrap() {
            assert!(next > cursor);
            cursor = next;
        }
        parts.write_removals();
        let key = records[3].0.to_vec();
        if parts.gap_from(&key).contains(&key) {
            let _may_be_damaged = parts.load(&records[3..]);
        }
    }
}

fn corpus() -> Vec<Case> {
    RECORD_COUNTS.map(|count| Fixture::new(count).case()).into()
}

fn run(input: &[Vec<u8>]) -> Outcome {
    CHECKPOINT.with(|fixture| {
        fixture.write(input);
        let checkpoint = fixture.engines.checkpoint().unwrap();
        let verified = checkpoint.verify(fixture.base.path(), &mut |_| true);
        fixture.resume();
        match verified {
            Ok(_) => Outcome::Accepted,
            Err(error) => {
                assert!(error.is_rebuild(), "{error}");
                Outcome::Refused
            }
        }
    })
}
