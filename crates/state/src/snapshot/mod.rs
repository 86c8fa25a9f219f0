//! The whole state on its way from one member to another, for whom the log is of no help.
//!
//! ```text
//!   sender     StateMachine::pin -> Pinning --once the engine has caught up--> Pin --page(cursor)--> Page
//!   receiver   Page --take--> Staging, in a fresh engine of any kind --finish--> StateMachine
//! ```
//!
//! The receiver opens what it got as a start would, and then has to come to the sender's HashKV, number of keys and
//! [digest](crate::Digest). Between equal engines the sender may offer its file instead ([`FilePage`]).

mod file;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rusd_proto::ids::{Index, MemberId};
use rusd_storage::engine::{Engine, EngineError, Tree};
pub use rusd_storage::mvcc::Cursor;
use rusd_storage::mvcc::{Census, IndexRoom, Snapshot};
use rusd_storage::{
    At, MvccOptions, MvccStore, PinnedView, SlowReader, StorageError, StorageResult,
};
use thiserror::Error;

use self::file::PinnedFile;
pub use self::file::{FilePage, open_imported};
use crate::{Digest, StateError, StateMachine};

/// Bytes after which what is staged is made durable, so that an engine need not keep them in memory.
const PERSIST_BYTES: usize = 32 << 20;

/// No log gets to such an index or term: there is room above them to count on.
pub const COUNT_MAX: u64 = 1 << 61;

/// A part of the state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Page {
    /// The last entry of the log that is part of the state.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// About what all pages come to.
    #[prost(uint64, tag = "2")]
    pub total_bytes: u64,
    /// Keys of the engine, ascending.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub keys: Vec<Bytes>,
    /// The value of each.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub values: Vec<Bytes>,
    /// Where the next page begins; None if this is the last.
    #[prost(message, optional, tag = "5")]
    pub next: Option<Cursor>,
    /// On the last page: what each part of the state comes to, by its name.
    #[prost(btree_map = "string, string", tag = "6")]
    pub sums: BTreeMap<String, String>,
}

/// The one sum that every sender tells. Of the others, those are compared that both sides know.
const HASH_KV: &str = "HashKV";
const KEYS: &str = "keys";

/// `content` is the name and the value of a sum over all records.
fn sums(content: (&str, String), keys: u64, digest: &Digest) -> BTreeMap<String, String> {
    let mut sums = digest.by_name();
    sums.insert(content.0.to_owned(), content.1);
    sums.insert(KEYS.to_owned(), keys.to_string());
    sums
}

/// A [`Pin`] that waits for the engine to have all that was sealed before it.
pub struct Pinning {
    pub(crate) view: PinnedView,
    pub(crate) digest: Digest,
    pub(crate) members: Vec<MemberId>,
}

impl Pinning {
    /// `engine` has that now, and nothing later.
    pub fn complete(self, engine: &Arc<dyn Engine>) -> StorageResult<Pin> {
        Ok(Pin {
            snapshot: Snapshot::new(self.view, engine)?.for_reader(SlowReader::Member),
            digest: self.digest,
            members: self.members,
            file: None,
        })
    }
}

/// The state as of one entry of the log, for any number of receivers.
pub struct Pin {
    snapshot: Snapshot,
    digest: Digest,
    members: Vec<MemberId>,
    file: Option<PinnedFile>,
}

impl Pin {
    /// That entry.
    pub fn index(&self) -> Index {
        Index(self.snapshot.applied().index)
    }

    /// Its records.
    pub fn into_snapshot(self) -> Snapshot {
        self.snapshot
    }

    /// Whether the pin was ended, because the history that it kept had to be removed.
    pub fn is_ended(&self) -> bool {
        self.snapshot.is_ended()
    }

    /// Whether a member belonged to the cluster then. It is of no use to others.
    pub fn has_member(&self, member: MemberId) -> bool {
        self.members.contains(&member)
    }

    /// About `bytes_max` of it, from a cursor on.
    pub fn page(&self, from: &Cursor, bytes_max: usize) -> StorageResult<Page> {
        let read = self.snapshot.page(from, bytes_max)?;
        let sizes = self.snapshot.sizes();
        let (keys, values) = read.records.into_iter().unzip();
        let hash = read.next.hash.filter(|_| read.is_last);
        let sums = hash.map(|hash| sums((HASH_KV, hash.to_string()), sizes.keys, &self.digest));
        Ok(Page {
            index: self.index().0,
            total_bytes: sizes.used_bytes(),
            keys,
            values,
            next: (!read.is_last).then_some(read.next),
            sums: sums.unwrap_or_default(),
        })
    }
}

/// Why the state of another member cannot be used. This member's own is untouched.
#[derive(Debug, Error)]
pub enum StagingError {
    /// No member sends such pages.
    #[error("its pages are out of order, incomplete, or not of one state")]
    Pages,
    /// It is not what the sender has.
    #[error("its {part} should come to {told}, and comes to {found}")]
    Differs {
        /// The name of the sum.
        part: String,
        /// What the sender says.
        told: String,
        /// What has arrived.
        found: String,
    },
    /// It cannot be written.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Its keys cannot be read back.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The rest cannot.
    #[error(transparent)]
    State(#[from] StateError),
}

/// The state of another member while it arrives.
pub struct Staging {
    engine: Arc<dyn Engine>,
    index: Option<u64>,
    last_key: Bytes,
    /// Where the last page has said that the next begins.
    cursor: Vec<u8>,
    unpersisted_bytes: usize,
    sums: BTreeMap<String, String>,
}

impl Staging {
    /// Into an empty engine.
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            index: None,
            last_key: Bytes::new(),
            cursor: Vec::new(),
            unpersisted_bytes: 0,
            sums: BTreeMap::new(),
        }
    }

    /// Writes the next page.
    pub fn take(&mut self, page: Page) -> Result<(), StagingError> {
        let has_tree = |key: &Bytes| {
            Tree::ALL
                .iter()
                .any(|tree| key.starts_with(&[tree.prefix()]))
        };
        let keys = std::iter::once(&self.last_key).chain(&page.keys);
        let follows = *self.index.get_or_insert(page.index) == page.index
            && page.next.as_ref().is_none_or(|next| next.key > self.cursor)
            && page.keys.len() == page.values.len()
            && page.keys.iter().all(has_tree)
            && keys.is_sorted_by(|key, next| key < next);
        if !follows {
            return Err(StagingError::Pages);
        }
        if let Some(last) = page.keys.last() {
            self.last_key = last.clone();
        }
        self.unpersisted_bytes += page
            .keys
            .iter()
            .chain(&page.values)
            .map(Bytes::len)
            .sum::<usize>();
        self.cursor = page.next.unwrap_or_default().key;
        self.sums = page.sums;
        self.engine
            .bulk_load(&mut page.keys.into_iter().zip(page.values))?;
        if self.unpersisted_bytes >= PERSIST_BYTES {
            self.unpersisted_bytes = 0;
            self.engine.persist()?;
        }
        Ok(())
    }

    /// All pages are there: opens and verifies the state, marks it as installed, and makes it durable.
    pub fn finish(self, options: MvccOptions) -> Result<StateMachine, StagingError> {
        self.finish_within(options, &|_| true)
    }

    /// As [`finish`](Self::finish), with [`MvccStore::open_within`].
    pub fn finish_within(
        self,
        options: MvccOptions,
        has_room: IndexRoom<'_>,
    ) -> Result<StateMachine, StagingError> {
        let store = MvccStore::open_within(self.engine, options, has_room)?;
        let hash = |machine: &StateMachine, census: Option<Census>| match census {
            None => Ok(machine.views().hash_kv(At::Newest)?.hash.to_string()),
            Some(census) => Ok(census.hash.to_string()),
        };
        install(store, self.index, &self.sums, HASH_KV, hash)
    }
}

/// Compares a store with what its sender has `told`, marks it as installed, and makes it durable. `content` computes
/// the sum over all records, which has this `name`. It gets a census if the store has no key index.
fn install(
    store: MvccStore,
    index: Option<u64>,
    told: &BTreeMap<String, String>,
    name: &str,
    content: impl FnOnce(&StateMachine, Option<Census>) -> StorageResult<String>,
) -> Result<StateMachine, StagingError> {
    let applied = store.applied();
    if index != Some(applied.index)
        || applied.index.max(applied.term) > COUNT_MAX
        || !told.contains_key(name)
    {
        return Err(StagingError::Pages);
    }
    store.mark_installed()?;
    let machine = StateMachine::open(store)?;
    let digest = machine.digest_at(machine.applied().0).unwrap_or_default();
    let census = (!machine.store().has_index()).then(|| machine.store().census());
    let census = census.transpose()?;
    let keys = census.map_or(machine.sizes().keys, |census| census.keys);
    for (part, found) in sums((name, content(&machine, census)?), keys, &digest) {
        if let Some(told) = told.get(&part).filter(|told| **told != found) {
            let told = told.clone();
            return Err(StagingError::Differs { part, told, found });
        }
    }
    machine.engine().persist()?;
    Ok(machine)
}
