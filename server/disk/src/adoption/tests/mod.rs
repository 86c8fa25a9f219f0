//! Adoption of directories that are written here, record by record. `tests/go/adopt` uses real etcd.
#![allow(clippy::unwrap_used)]

mod crash;
mod pairing;
mod raft_state;

use super::*;
use crate::recovery::{Opened, open_live};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{bytes as bytes_field, message, uint64};
use rusd_etcd_files::{Export, conf_state, snapshot_of};
use rusd_proto::etcdserverpb::{InternalRaftRequest, Member, PutRequest};
use rusd_proto::ids::{Index, Term};
use rusd_proto::membershippb::ClusterVersionSetRequest;
use rusd_proto::raftpb::{Entry, EntryType};
use rusd_raft::{Log, LogConfig};
use rusd_settings::Action;
use rusd_state::{EntryKind, StateMachine};
use rusd_storage::engine::{EngineDir, EngineOptions, Memory};
use rusd_storage::{MvccOptions, MvccStore};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tempfile::TempDir;

const MEMBER: u64 = 0xa1;
const CLUSTER: u64 = 0xc1;

fn member(id: u64, is_learner: bool) -> Member {
    Member {
        id,
        is_learner,
        peer_ur_ls: vec![format!("http://127.0.0.1:{id}")],
        ..Member::default()
    }
}

fn entry(index: u64, term: u64, kind: EntryType, data: impl Into<Bytes>) -> Entry {
    Entry {
        r#type: kind as i32,
        term,
        index,
        data: data.into(),
    }
}

fn request(index: u64, term: u64, request: InternalRaftRequest) -> Entry {
    entry(index, term, EntryType::EntryNormal, request.encode_to_vec())
}

fn puts(indexes: RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    let put = |index: u64| InternalRaftRequest {
        put: Some(PutRequest {
            key: format!("k{index}").into(),
            value: vec![term as u8; 2000].into(),
            ..PutRequest::default()
        }),
        ..InternalRaftRequest::default()
    };
    indexes
        .map(|index| request(index, term, put(index)))
        .collect()
}

/// A log of term 1 through `last`: the bootstrap, the cluster version, and puts.
fn history(version: &str, last: u64) -> Vec<Entry> {
    let bootstrap = rusd_proto::conf_change::founder(member(MEMBER, false));
    let version = InternalRaftRequest {
        cluster_version_set: Some(ClusterVersionSetRequest {
            ver: version.to_owned(),
        }),
        ..InternalRaftRequest::default()
    };
    let bootstrap = entry(1, 1, EntryType::EntryConfChange, bootstrap);
    [vec![bootstrap, request(2, 1, version)], puts(3..=last, 1)].concat()
}

fn applied(entries: &[Entry]) -> StateMachine {
    let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default());
    let mut machine = StateMachine::open(store.unwrap()).unwrap();
    machine.limit_learners(1);
    for entry in entries {
        let entry = rusd_state::Entry {
            index: Index(entry.index),
            term: Term(entry.term),
            kind: [EntryKind::Request, EntryKind::ConfChange][entry.r#type as usize],
            data: entry.data.clone(),
            wanted: false,
        };
        machine.apply(entry).unwrap();
    }
    rusd_mvcc::offline::write(&mut machine).unwrap();
    machine
}

fn export(machine: &StateMachine) -> Export {
    Export::new(snapshot_of(machine).unwrap()).unwrap()
}

/// The whole state, as the bytes of a backend.
fn image(machine: &StateMachine) -> Vec<u8> {
    export(machine).flat_map(Result::unwrap).collect()
}

/// A message whose fields 1, 2, ... are these numbers.
fn numbers(values: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    for (value, tag) in values.iter().zip(1..) {
        uint64::encode(tag, value, &mut out);
    }
    out
}

/// The directory of an etcd member.
struct Etcd {
    dir: TempDir,
    layout: Layout,
    files: Vec<Vec<u8>>,
    crc: u32,
}

impl Etcd {
    fn new(wal_dir: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = wal_dir.map(|name| dir.path().join(name));
        let layout = Layout::new(&dir.path().join("data"), wal_dir.as_deref());
        let Places { snap, wal, .. } = places(&layout);
        for dir in [snap, wal] {
            fs::create_dir_all(dir).unwrap();
        }
        let mut etcd = Self {
            dir,
            layout,
            files: Vec::new(),
            crc: 0,
        };
        etcd.cut().record(5, numbers(&[0, 0]));
        etcd
    }

    /// Has applied and committed these entries of term 1.
    fn with(entries: &[Entry]) -> Self {
        let mut etcd = Self::new(None);
        etcd.append(entries)
            .hard_state(1, MEMBER, entries.len() as u64);
        etcd.backend("db", entries);
        etcd
    }

    fn wal_file(&self) -> std::path::PathBuf {
        let name = format!("{:016x}-{:016x}.wal", self.files.len() - 1, 0);
        places(&self.layout).wal.join(name)
    }

    fn record(&mut self, kind: u64, data: Vec<u8>) -> &mut Self {
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let mut record = numbers(&[kind, self.crc.into()]);
        bytes_field::encode(3, &data, &mut record);
        let length = record.len() as u64;
        let padding = length.next_multiple_of(8) - length;
        let flags = if padding == 0 { 0 } else { 0x80 | padding };
        let path = self.wal_file();
        let file = self.files.last_mut().unwrap();
        let start = file.len();
        file.extend((length | flags << 56).to_le_bytes());
        file.extend(record);
        file.resize(file.len() + padding as usize, 0);
        let on_disk = OpenOptions::new().append(true).create(true).open(path);
        std::io::Write::write_all(&mut on_disk.unwrap(), &file[start..]).unwrap();
        self
    }

    /// Begins the next WAL file.
    fn cut(&mut self) -> &mut Self {
        self.files.push(Vec::new());
        self.record(4, Vec::new())
            .record(1, numbers(&[MEMBER, CLUSTER]))
    }

    fn append(&mut self, entries: &[Entry]) -> &mut Self {
        for entry in entries {
            self.record(2, entry.encode_to_vec());
        }
        self
    }

    fn hard_state(&mut self, term: u64, vote: u64, commit: u64) -> &mut Self {
        self.record(3, numbers(&[term, vote, commit]))
    }

    /// Writes the snapshot file and the WAL record for the state after these entries.
    fn snapshot(&mut self, entries: &[Entry]) -> &mut Self {
        let (machine, Entry { index, term, .. }) = (applied(entries), entries.last().unwrap());
        let data = export(&machine).description().encode_to_vec();
        let mut file = numbers(&[crc32c::crc32c(&data).into()]);
        bytes_field::encode(2, &data, &mut file);
        let name = format!("{term:016x}-{index:016x}.snap");
        fs::write(places(&self.layout).snap.join(name), file).unwrap();
        let mut record = numbers(&[*index, *term]);
        message::encode(3, &conf_state(machine.members().list()), &mut record);
        self.record(5, record)
    }

    fn backend(&mut self, name: &str, entries: &[Entry]) -> &mut Self {
        let path = places(&self.layout).snap.join(name);
        fs::write(path, image(&applied(entries))).unwrap();
        self
    }

    fn check(&self, flags: &[&str]) -> Result<Checked, DataDirError> {
        check(&self.layout, flags)
    }

    fn adopt(&self, flags: &[&str]) -> Result<DataDir, DataDirError> {
        self.check(flags)?.convert(Inheritance::default())
    }
}

fn check(layout: &Layout, flags: &[&str]) -> Result<Checked, DataDirError> {
    let loaded = rusd_settings::load(flags.iter().map(Into::into), std::iter::empty());
    let Ok(Action::Serve(config, _)) = loaded else {
        panic!("{flags:?}");
    };
    let disk = crate::Settings {
        assumes_no_copy: false,
        voting_copies: Vec::new(),
        storage: config.storage,
        cluster: config.cluster,
        min_lease_ttl_s: 1,
        log_compression: None,
    };
    let settings = Settings {
        part: Duration::ZERO,
        ..Settings::new(config.member.name, disk, config.raft.catch_up_entries)
    };
    match Locked::open(&layout.root, layout.wal_dir.as_deref(), true)? {
        Locked::Etcd(etcd) => etcd.check(settings),
        Locked::Rusd(_) => panic!("it is rusd's"),
    }
}

fn log_of(dir: &DataDir) -> Log {
    Log::open(LogConfig::new(&dir.log)).unwrap()
}

/// Whether the storage passes the checks of a start, and holds the state after these entries.
fn has_state(dir: &DataDir, entries: &[Entry]) -> bool {
    let options = EngineOptions::new(EngineDir::kind_of(&dir.store).unwrap().unwrap());
    let Opened { engines, machine } = open_live(&dir.store, &options).unwrap().unwrap();
    let is_equal = image(&machine) == image(&applied(entries));
    engines.engine().close().unwrap();
    is_equal
}

/// The paths of everything below a directory, relative to it and sorted.
fn tree(dir: &Path) -> Vec<std::path::PathBuf> {
    let (mut found, mut open) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(next) = open.pop() {
        for path in fs::read_dir(next)
            .unwrap()
            .map(|entry| entry.unwrap().path())
        {
            found.push(path.strip_prefix(dir).unwrap().to_owned());
            open.extend(path.is_dir().then_some(path));
        }
    }
    found.sort();
    found
}

#[test]
fn a_newer_storage_version_is_refused_before_anything_changes() {
    let etcd = Etcd::with(&history("3.7.0", 5));
    let db = places(&etcd.layout).snap.join("db");
    let (mut content, record) = (fs::read(&db).unwrap(), b"storageVersion3.7.0");
    let at = content.windows(record.len()).position(|it| it == record);
    content[at.unwrap()..][..record.len()].copy_from_slice(b"storageVersion3.8.0");
    fs::write(&db, content).unwrap();
    let files = || {
        let read = |path: std::path::PathBuf| (fs::read(etcd.dir.path().join(&path)).ok(), path);
        Vec::from_iter(tree(etcd.dir.path()).into_iter().map(read))
    };
    let before = files();
    let error = etcd.adopt(&[]).err().unwrap().to_string();
    assert!(
        error.contains("\"3.8.0\", and rusd adopts 3.5 to 3.7"),
        "{error}"
    );
    assert!(files() == before);
}
