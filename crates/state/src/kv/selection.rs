//! Records of a range that is filtered, or in another order than the index (KV-R05, KV-R09).
//!
//! The candidates are kept in the order asked for while the keys are walked, never more of them than the limit says:
//! so there is nothing left to sort at the end, which would hold up others.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_storage::{At, Budget, KeyMeta, KeyRange, ReadAt, Record, RecordRevision};

use super::page::{Page, copy_ns, key_only, keys, records};
use super::range::{has_revision_filters, is_default_order, limit};
use super::size::ReplySize;
use crate::error::KvError;

/// What it costs to put a candidate in its place, beside the look at its key.
const PLACE_NS: u64 = 100;

/// Where a candidate stands among the others.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    rank: i64,
    value: Bytes,
    descending: bool,
    /// Its place in key order. Keys that compare equal stay in it, in both directions.
    nth: usize,
}

impl Ord for Place {
    fn cmp(&self, other: &Self) -> Ordering {
        let ascending = (self.rank, &self.value).cmp(&(other.rank, &other.value));
        let order = if self.descending {
            ascending.reverse()
        } else {
            ascending
        };
        order.then(self.nth.cmp(&other.nth))
    }
}

impl PartialOrd for Place {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A key that passed the filters.
#[derive(Debug)]
struct Candidate {
    meta: KeyMeta,
    /// Only for keys_only, which is answered from the index.
    key: Bytes,
    /// Only when sorted by value.
    record: Option<Record>,
}

/// A selection under way.
#[derive(Debug)]
pub(super) struct Selection {
    request: pb::RangeRequest,
    target: SortTarget,
    /// How many are answered at most.
    keep: usize,
    /// After so many that passed the filters the rest of the range does not matter.
    stop_after: usize,
    passed: usize,
    /// What was not looked at; None at the end.
    rest: Option<KeyRange>,
    best: BTreeMap<Place, Candidate>,
    /// Bytes of the records among them.
    best_bytes: u64,
    pub(super) page: Page,
}

impl Selection {
    pub(super) fn new(request: pb::RangeRequest) -> Self {
        let target = SortTarget::try_from(request.sort_target).unwrap_or_default();
        let keep = limit(&request);
        // As etcd does: without an explicit order (and without filters) the limit is taken in key order, one
        // key beyond it for `more`, and what is left is sorted.
        let in_key_order = is_default_order(&request)
            && (!has_revision_filters(&request) || target == SortTarget::Key);
        Self {
            target,
            keep,
            stop_after: if in_key_order {
                keep.saturating_add(1)
            } else {
                usize::MAX
            },
            passed: 0,
            rest: Some(keys(&request)),
            best: BTreeMap::new(),
            best_bytes: 0,
            page: Page::default(),
            request,
        }
    }

    /// The memory that candidates take.
    pub(super) fn held_bytes(&self) -> u64 {
        let each = size_of::<(Place, Candidate)>() as u64;
        self.best_bytes + each * self.best.len() as u64
    }

    /// Goes on until the budget is spent. True when the page is complete.
    pub(super) fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
        size: &mut ReplySize,
    ) -> Result<bool, KvError> {
        if let Some(keys) = self.rest.take() {
            self.rest = self.choose(reader, &keys, budget)?;
        }
        if self.rest.is_some() {
            return Ok(false);
        }
        self.page.more = self.passed > self.keep;
        self.answer(reader, budget, size)
    }

    /// Looks for candidates; what is left of the range.
    fn choose(
        &mut self,
        reader: &impl ReadAt,
        keys: &KeyRange,
        budget: &Budget,
    ) -> Result<Option<KeyRange>, KvError> {
        let by_value = self.target == SortTarget::Value;
        let mut unread = Vec::new();
        let rest = reader.walk_within(keys, self.at(), budget, &mut |key, meta| {
            if !self.passes(meta) {
                return ControlFlow::Continue(());
            }
            self.passed += 1;
            if by_value {
                budget.record(meta.record_bytes);
                unread.push((self.passed, *meta));
            } else {
                let key = match self.request.keys_only {
                    true => Bytes::copy_from_slice(key),
                    false => Bytes::new(),
                };
                budget.spend(copy_ns(&key));
                self.place(self.passed, *meta, key, None, Bytes::new());
            }
            budget.spend(PLACE_NS);
            if self.passed == self.stop_after {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        let revisions: Vec<RecordRevision> =
            unread.iter().map(|(_, meta)| meta.mod_revision).collect();
        for ((nth, meta), record) in unread
            .into_iter()
            .zip(reader.records(&revisions, self.at())?)
        {
            let value = record.value()?;
            self.place(nth, meta, Bytes::new(), Some(record), value);
        }
        Ok(rest)
    }

    fn at(&self) -> At {
        At::from_wire(self.request.revision)
    }

    fn passes(&self, meta: &KeyMeta) -> bool {
        let request = &self.request;
        let (created, modified) = (meta.create_revision.0, meta.mod_revision.main.0);
        (request.max_mod_revision == 0 || modified <= request.max_mod_revision)
            && (request.min_mod_revision == 0 || modified >= request.min_mod_revision)
            && (request.max_create_revision == 0 || created <= request.max_create_revision)
            && (request.min_create_revision == 0 || created >= request.min_create_revision)
    }

    /// Puts a candidate in its place, unless that is beyond the limit.
    fn place(
        &mut self,
        nth: usize,
        meta: KeyMeta,
        key: Bytes,
        record: Option<Record>,
        value: Bytes,
    ) {
        let place = Place {
            rank: match self.target {
                SortTarget::Key => nth as i64,
                SortTarget::Version => meta.version,
                SortTarget::Create => meta.create_revision.0,
                SortTarget::Mod => meta.mod_revision.main.0,
                SortTarget::Value => 0,
            },
            value,
            descending: self.request.sort_order == SortOrder::Descend as i32,
            nth,
        };
        if self.best.len() == self.keep {
            match self.best.last_entry() {
                Some(last) if *last.key() > place => {
                    self.best_bytes -= record_bytes(&last.remove());
                }
                _ => return,
            }
        }
        let candidate = Candidate { meta, key, record };
        self.best_bytes += record_bytes(&candidate);
        self.best.insert(place, candidate);
    }

    /// Takes the candidates in their order and reads what is answered for them. True when none is left.
    fn answer(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
        size: &mut ReplySize,
    ) -> Result<bool, KvError> {
        let mut revisions = Vec::new();
        while !budget.is_spent()
            && let Some((_, candidate)) = self.best.pop_first()
        {
            self.best_bytes -= record_bytes(&candidate);
            budget.spend(PLACE_NS + copy_ns(&candidate.key));
            let kv = match candidate.record {
                Some(record) if self.request.keys_only => without_value(&record)?,
                Some(record) => record.bytes,
                None if self.request.keys_only => key_only(&candidate.key, &candidate.meta),
                None => {
                    budget.record(candidate.meta.record_bytes);
                    size.add(candidate.meta.record_bytes as usize)?;
                    revisions.push(candidate.meta.mod_revision);
                    continue;
                }
            };
            size.add(kv.len())?;
            self.page.kvs.push(kv);
        }
        if !revisions.is_empty() {
            let records = records(reader, &revisions, self.at())?;
            self.page.kvs.extend(records);
        }
        Ok(self.best.is_empty())
    }
}

fn record_bytes(candidate: &Candidate) -> u64 {
    let record = candidate.record.as_ref();
    record.map_or(candidate.key.len(), |record| record.bytes.len()) as u64
}

fn without_value(record: &Record) -> Result<Bytes, KvError> {
    let mut kv = record.decode()?;
    kv.value = Bytes::new();
    Ok(kv.encode_to_vec().into())
}
