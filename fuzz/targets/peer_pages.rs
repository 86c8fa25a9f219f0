//! The pages in which another member sends its state, a part each, with their checksums made good again.

use super::{Case, Outcome, Target};
use prost::Message;
use rusd_proto::ids::{LeaseId, Revision};
use rusd_state::StateMachine;
use rusd_state::snapshot::{Cursor, Page, Staging};
use rusd_storage::engine::{Engine, Memory};
use rusd_storage::{LogPosition, MvccOptions, MvccStore};
use std::sync::Arc;

/// See the module.
pub const TARGET: Target = Target {
    name: "peer_pages",
    corpus,
    run,
    cases: 3000,
};

fn corpus() -> Vec<Case> {
    let engine: Arc<dyn Engine> = Arc::new(Memory::new());
    let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    for n in 0..9 {
        let mut txn = store.begin();
        txn.put(&[b'a' + n % 4], b"value", LeaseId::NONE);
        txn.end();
    }
    store.compact(Revision(7)).unwrap();
    store.seal(LogPosition { index: 12, term: 2 });
    engine.write(&store.take_sealed().unwrap().batch).unwrap();
    let pinning = StateMachine::open(store).unwrap().pin().unwrap();
    let pin = pinning.complete(&engine).unwrap();
    let pages = |bytes| {
        let first = pin.page(&Cursor::default(), bytes).ok();
        let pages = std::iter::successors(first, |page| pin.page(page.next.as_ref()?, bytes).ok());
        pages.map(|page| page.encode_to_vec()).collect()
    };
    vec![pages(60), pages(1 << 20)]
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let mut staging = Staging::new(Arc::new(Memory::new()));
    let taken = parts
        .iter()
        .try_for_each(|part| staging.take(Page::decode(&part[..]).ok()?).ok());
    match taken.and_then(|()| staging.finish(MvccOptions::default()).ok()) {
        Some(machine) => {
            assert!(machine.is_as_installed().unwrap());
            Outcome::Accepted
        }
        None => Outcome::Refused,
    }
}
