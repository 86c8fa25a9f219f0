//! Records of a range that is filtered, or in another order than the index (KV-R05, KV-R09).
//!
//! If a limit or a filter leaves keys out, the index finds the others in their order, and visits few of the rest.
//! Otherwise the keys are walked, and the candidates are kept in the order asked for, never more of them than the limit
//! says: so there is nothing left to sort at the end, which would hold up others.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_storage::{
    At, Budget, Filter, KeyMeta, KeyRange, ReadAt, Record, RecordRevision, SortBy, SortedWalk,
};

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

/// What has not been looked at.
#[derive(Debug)]
enum Rest {
    InKeyOrder(KeyRange),
    Sorted(SortedWalk),
}

/// The order in which the index finds the keys of a request that is not plain. None if they are walked in key order.
pub(super) fn index_order(request: &pb::RangeRequest) -> Option<SortBy> {
    let is_limited = limit(request) != usize::MAX;
    match SortTarget::try_from(request.sort_target).ok()? {
        _ if !has_revision_filters(request) && (!is_limited || is_default_order(request)) => None,
        SortTarget::Key => Some(SortBy::Key),
        SortTarget::Create => Some(SortBy::Create),
        SortTarget::Mod => Some(SortBy::Mod),
        SortTarget::Version => Some(SortBy::Version),
        SortTarget::Value => None,
    }
}

/// KV-R09: zero is no bound.
fn filter(request: &pb::RangeRequest) -> Filter {
    let or = |bound, none| if bound == 0 { none } else { bound };
    let span = |min, max| or(min, i64::MIN)..=or(max, i64::MAX);
    Filter {
        created: span(request.min_create_revision, request.max_create_revision),
        modified: span(request.min_mod_revision, request.max_mod_revision),
    }
}

/// A selection under way.
#[derive(Debug)]
pub(super) struct Selection {
    request: pb::RangeRequest,
    target: SortTarget,
    descending: bool,
    /// How many are answered at most.
    keep: usize,
    /// After so many that passed the filters the rest of the range does not matter.
    stop_after: usize,
    passed: usize,
    /// None at the end.
    rest: Option<Rest>,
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
        let stop_after = match is_default_order(&request) && !has_revision_filters(&request) {
            true => keep.saturating_add(1),
            false => usize::MAX,
        };
        let (keys, descending) = (
            keys(&request),
            request.sort_order == SortOrder::Descend as i32,
        );
        // What the index has sorted keeps its order, as keys in ascending order do.
        let (rest, target, descending) = match index_order(&request) {
            Some(by) => {
                let walk = SortedWalk::new(
                    keys,
                    by,
                    descending,
                    filter(&request),
                    keep.saturating_add(1),
                );
                (Rest::Sorted(walk), SortTarget::Key, false)
            }
            None => (Rest::InKeyOrder(keys), target, descending),
        };
        Self {
            target,
            descending,
            keep,
            stop_after,
            passed: 0,
            rest: Some(rest),
            best: BTreeMap::new(),
            best_bytes: 0,
            page: Page::default(),
            request,
        }
    }

    /// The memory that candidates take.
    pub(super) fn held_bytes(&self) -> u64 {
        let each = size_of::<(Place, Candidate)>() as u64;
        let walk = match &self.rest {
            Some(Rest::Sorted(walk)) => walk.held_bytes(),
            _ => 0,
        };
        self.best_bytes + each * self.best.len() as u64 + walk
    }

    /// Goes on until the budget is spent. True when the page is complete.
    pub(super) fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
        size: &mut ReplySize,
    ) -> Result<bool, KvError> {
        self.rest = match self.rest.take() {
            Some(Rest::InKeyOrder(keys)) => {
                self.choose(reader, &keys, budget)?.map(Rest::InKeyOrder)
            }
            Some(Rest::Sorted(mut walk)) => {
                let at = self.at();
                let mut add = |key: &[u8], meta: &KeyMeta| self.add(key, meta, budget);
                (!reader.walk_sorted(&mut walk, at, budget, &mut add)?)
                    .then_some(Rest::Sorted(walk))
            }
            None => None,
        };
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
        let (filter, mut unread) = (filter(&self.request), Vec::new());
        let rest = reader.walk_within(keys, self.at(), budget, &mut |key, meta| {
            if !filter.passes(meta) {
                return ControlFlow::Continue(());
            }
            if by_value {
                self.passed += 1;
                budget.record(meta.record_bytes);
                budget.spend(PLACE_NS);
                unread.push((self.passed, *meta));
            } else {
                self.add(key, meta, budget);
            }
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

    /// Takes the next key that has passed the filters, if its place does not depend on its value.
    fn add(&mut self, key: &[u8], meta: &KeyMeta, budget: &Budget) {
        let key = match self.request.keys_only {
            true => Bytes::copy_from_slice(key),
            false => Bytes::new(),
        };
        budget.spend(PLACE_NS + copy_ns(&key));
        self.passed += 1;
        self.place(self.passed, *meta, key, None, Bytes::new());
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
            descending: self.descending,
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
