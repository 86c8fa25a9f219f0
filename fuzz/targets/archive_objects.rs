//! The objects of a backup archive, with valid checksums. The parts are the claim, the header of the base snapshot, an
//! uncompressed segment, and bytes that follow the segment in its pack. `etcd_image` covers the rest of the snapshot.

use super::entries::{open, requests, write_out};
use super::{Case, Outcome, Target};
use bytes::Bytes;
use prost::Message;
use rusd_backup_archive::segment::{Entry, Mark, Segment};
use rusd_backup_archive::{
    Archive, ArchiveError, Base, Claim, Fill, Identities, Kind, Listed, LogObject, Objects,
    Recipients, Result, Shape, Target as Wanted, Tip, base,
};
use rusd_proto::ids::{Index, Term};
use rusd_storage::engine::Memory;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

/// See the module.
pub const TARGET: Target = Target {
    name: "archive_objects",
    corpus,
    run,
    cases: 1_000,
};

const CLAIM: &str = "00000001/timeline.json";
/// Without a checksum, as release 2ff4538 wrote it.
const OLD_CLAIM: &[u8] = br#"{"format":1,"timeline":1,"id":7,"cluster":2,"member":3,
"start":{"point":{"index":1,"time_ms":1000,"revision":1},"anchor":{"index":0,"request":0}}}"#;

#[derive(Default)]
struct Store(RefCell<BTreeMap<String, Bytes>>);

impl Objects for Store {
    fn list(&self, _after: Option<&str>) -> Result<Vec<Listed>> {
        let listed = |(name, bytes): (&String, &Bytes)| Listed {
            name: name.clone(),
            bytes: bytes.len() as u64,
            stored_ms: 0,
        };
        Ok(self.0.borrow().iter().map(listed).collect())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let found = self.0.borrow().get(name).cloned();
        let bytes = found.ok_or_else(|| ArchiveError::new(Kind::Missing, name))?;
        Ok(bytes.slice(range.map_or(0..bytes.len(), |it| it.start as usize..it.end as usize)))
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.0.borrow_mut().insert(name.to_owned(), bytes);
        Ok(())
    }

    fn stream(&self, name: &str, fill: Fill<'_>) -> Result<()> {
        let mut bytes = Vec::new();
        fill(&mut bytes)?;
        self.create(name, bytes.into())
    }

    fn delete(&self, _names: &[String]) -> Result<()> {
        panic!("a reader deletes objects")
    }
}

/// A valid input, and what a run adds to it.
struct Valid {
    case: Case,
    base: Base,
    snapshot: Bytes,
    log: LogObject,
}

static VALID: LazyLock<Valid> = LazyLock::new(|| {
    let (store, plain) = (Store::default(), Recipients::default());
    store.create(CLAIM, OLD_CLAIM.into()).unwrap();
    let claim = Claim::read(&store, 1).unwrap();
    claim.write(&store).unwrap();
    let base = base::write(&store, &plain, &claim, source(), &|| Ok(())).unwrap();
    let mut header = store.read(&base.name(), None).unwrap();
    let length = u32::from_le_bytes(header[4..8].try_into().unwrap());
    let snapshot = header.split_off(8 + length as usize);
    let segment = segment(&claim, claim.start);
    let log = segment.write(&store, &plain, claim.start, 3).unwrap();
    let case = vec![
        store.read(CLAIM, None).unwrap().to_vec(),
        header[12..].to_vec(),
        segment.encode_to_vec(),
        Vec::new(),
    ];
    Valid {
        case,
        base,
        snapshot,
        log,
    }
});

fn source() -> base::Source {
    let engine = Arc::new(Memory::new());
    let mut machine = open(engine.clone()).unwrap();
    let entry = rusd_state::Entry {
        index: Index(1),
        term: Term(1),
        kind: rusd_state::EntryKind::Request,
        data: Bytes::new(),
        wanted: false,
    };
    machine.apply(entry).unwrap();
    write_out(&mut machine, &*engine);
    base::Source {
        snapshot: rusd_etcd_files::snapshot_of(&machine).unwrap(),
        digest: machine.digest_at(Index(1)).unwrap().by_name(),
        time_ms: 1_000,
    }
}

fn segment(claim: &Claim, from: Tip) -> Segment {
    let entries = requests().into_iter().take(4).map(|request| Entry {
        term: 1,
        is_conf_change: false,
        data: request.encode_to_vec().into(),
    });
    let marks = [(2, Mark::UNDATED), (3, 2_500), (5, 0)].map(|(index, since_ms)| Mark {
        index,
        time_ms: index * 1_000,
        since_ms,
        ..Mark::default()
    });
    Segment::new(claim, from, entries.collect(), &marks)
}

/// An empty claim stands for a missing one.
fn corpus() -> Vec<Case> {
    let with_claim = |claim: &[u8]| [&[claim.to_vec()], &VALID.case[1..]].concat();
    [&VALID.case[0][..], OLD_CLAIM, b""].map(with_claim).into()
}

fn stored(parts: &[Vec<u8>]) -> Store {
    let store = Store::default();
    let [claim, info, segment, rest] =
        [0, 1, 2, 3].map(|at| parts.get(at).cloned().unwrap_or_default());
    if !claim.is_empty() {
        store.create(CLAIM, claim.into()).unwrap();
    }
    let header = [
        0x184d_2a50_u32.to_le_bytes(),
        (info.len() as u32 + 4).to_le_bytes(),
        crc32c::crc32c(&info).to_be_bytes(),
    ];
    let base = [header.as_flattened(), &info, &VALID.snapshot].concat();
    store.create(&VALID.base.name(), base.into()).unwrap();
    let sealed = zstd::bulk::compress(&segment, 1).unwrap();
    let pack = [&(sealed.len() as u32).to_be_bytes()[..], &sealed, &rest].concat();
    let log = LogObject {
        shape: Shape::Pack,
        crc: crc32c::crc32c(&pack),
        ..VALID.log
    };
    store.create(&log.name(), pack.into()).unwrap();
    store
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let (store, scratch) = (stored(parts), std::env::temp_dir());
    let mut archive = Archive::open(&store, Identities::default(), &scratch).unwrap();
    let mut restore = |wanted| archive.restore((wanted, None), Arc::new(Memory::new()), &|_| {});
    let _may_be_undated = restore(Wanted::Time(2_700));
    restore(Wanted::Newest).map_or(Outcome::Refused, |restored| {
        assert_eq!(restored.machine.applied().0.0, VALID.log.last());
        Outcome::Accepted
    })
}
