//! A backend of etcd, a part for each page without the zeros that it ends with.

use super::{Case, Outcome, Target};
use rusd_etcd_files::{BackupError, Export, Image, Status, snapshot_of};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{LeaseId, MemberId, Revision};
use rusd_state::StateMachine;
use rusd_state::members::Roster;
use rusd_storage::engine::{Engine, Memory};
use rusd_storage::{LogPosition, MvccOptions, MvccStore};
use std::sync::Arc;

const PAGE_BYTES: usize = 4096;

/// See the module.
pub const TARGET: Target = Target {
    name: "etcd_image",
    corpus,
    run,
    cases: 2000,
};

fn export(machine: &StateMachine) -> Result<Vec<u8>, BackupError> {
    let pieces: Result<Vec<_>, _> = Export::new(snapshot_of(machine)?)?.collect();
    Ok(pieces?.concat())
}

fn load(file: Vec<u8>) -> Result<StateMachine, BackupError> {
    let image = Image::open(&file)?;
    let _either_way = Status::of(&image, &|_| {});
    image.load(Arc::new(Memory::new()), MvccOptions::default(), &|_| {})
}

fn image(value_bytes: usize) -> Case {
    let engine = Arc::new(Memory::new());
    let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    for n in 0..12 {
        let mut txn = store.begin();
        txn.put(&[b'a' + n % 4], &vec![b'v'; value_bytes], LeaseId::NONE);
        txn.end();
    }
    store.compact(Revision(7)).unwrap();
    let roster = Roster {
        members: vec![Member {
            id: 0xa1,
            is_learner: true,
            ..Member::default()
        }],
        removed: vec![MemberId(0xb2)],
        cluster_version: Some("3.7.0".to_owned()),
        downgrade_target: Some("3.6.0".to_owned()),
    };
    roster.clone().write(store.batch());
    let applied = LogPosition { index: 15, term: 2 };
    store.seal(applied);
    engine.write(&store.take_sealed().unwrap().batch).unwrap();
    let file = export(&StateMachine::open(store).unwrap()).unwrap();
    let loaded = snapshot_of(&load(file.clone()).unwrap()).unwrap();
    assert_eq!(
        (Roster::of(&loaded).unwrap(), loaded.applied()),
        (roster, applied)
    );
    let used =
        |page: &[u8]| page[..=page.iter().rposition(|byte| *byte != 0).unwrap_or(0)].to_vec();
    file.chunks(PAGE_BYTES).map(used).collect()
}

fn corpus() -> Vec<Case> {
    [3, 700, 2500].map(image).into()
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let mut file = vec![0; parts.len() * PAGE_BYTES];
    for (page, part) in file.chunks_mut(PAGE_BYTES).zip(parts) {
        let used = part.len().min(PAGE_BYTES);
        page[..used].copy_from_slice(&part[..used]);
    }
    let Ok(first) = load(file).and_then(|machine| export(&machine)) else {
        return Outcome::Refused;
    };
    let second = export(&load(first.clone()).unwrap()).unwrap();
    assert!(
        first == second,
        "an image changes on its way through a store"
    );
    Outcome::Accepted
}
