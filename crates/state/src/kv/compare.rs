//! The compares of a Txn (KV-T02 to KV-T04).
//!
//! Those over ranges are looked at together, in one pass over the keys: a hundred compares over the same keys cost
//! little more than one.

use std::cmp::Ordering;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_storage::{At, Budget, KeyMeta, KeyRange, ReadAt};

use crate::error::KvError;

/// Whether all of them hold; true if there are none (KV-T01).
pub(crate) fn all_hold(reader: &impl ReadAt, compares: &[pb::Compare]) -> Result<bool, KvError> {
    let mut comparing = Comparing::new(compares);
    loop {
        if let Some(hold) = comparing.step(reader, &Budget::unlimited())? {
            return Ok(hold);
        }
    }
}

/// What a key is compared with.
#[derive(Clone, Debug)]
struct Test {
    /// None for a target that does not exist: nothing is compared, as in etcd.
    target: Option<CompareTarget>,
    /// None for an operator that does not exist: it excludes nothing, as in etcd.
    result: Option<CompareResult>,
    /// 0 unless the request holds the number that the target names.
    number: i64,
    value: Bytes,
}

impl Test {
    fn of(compare: &pb::Compare) -> Self {
        let target = CompareTarget::try_from(compare.target).ok();
        let (number, value) = match (target, &compare.target_union) {
            (Some(CompareTarget::Version), Some(TargetUnion::Version(n)))
            | (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(n)))
            | (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(n)))
            | (Some(CompareTarget::Lease), Some(TargetUnion::Lease(n))) => (*n, Bytes::new()),
            (Some(CompareTarget::Value), Some(TargetUnion::Value(value))) => (0, value.clone()),
            _ => (0, Bytes::new()),
        };
        Self {
            target,
            result: CompareResult::try_from(compare.result).ok(),
            number,
            value,
        }
    }

    fn accepts(&self, order: Ordering) -> bool {
        match self.result {
            Some(CompareResult::Equal) => order.is_eq(),
            Some(CompareResult::NotEqual) => order.is_ne(),
            Some(CompareResult::Greater) => order.is_gt(),
            Some(CompareResult::Less) => order.is_lt(),
            None => true,
        }
    }

    /// A range without keys is compared as a key whose numbers are all 0, and never satisfies a compare of values.
    fn accepts_nothing(&self) -> bool {
        self.target != Some(CompareTarget::Value) && self.accepts(0.cmp(&self.number))
    }

    fn accepts_key(&self, key: &mut Compared<'_, impl ReadAt>) -> Result<bool, KvError> {
        let order = match self.target {
            Some(CompareTarget::Version) => key.meta.version.cmp(&self.number),
            Some(CompareTarget::Create) => key.meta.create_revision.0.cmp(&self.number),
            Some(CompareTarget::Mod) => key.meta.mod_revision.main.0.cmp(&self.number),
            Some(CompareTarget::Lease) => key.record()?.lease.cmp(&self.number),
            Some(CompareTarget::Value) => key.record()?.value.cmp(&self.value),
            None => Ordering::Equal,
        };
        Ok(self.accepts(order))
    }
}

/// A key that compares look at. Its record is read once, and only if one of them wants it.
struct Compared<'a, R> {
    reader: &'a R,
    budget: &'a Budget,
    meta: &'a KeyMeta,
    record: Option<Recorded>,
}

/// What compares want of a record.
#[derive(Default)]
struct Recorded {
    value: Bytes,
    lease: i64,
}

impl<R: ReadAt> Compared<'_, R> {
    fn record(&mut self) -> Result<&Recorded, KvError> {
        if self.record.is_none() {
            self.budget.record(self.meta.record_bytes);
            let record = self.reader.record(self.meta.mod_revision, At::Newest)?;
            self.record = Some(Recorded {
                value: record.value()?,
                lease: record.lease()?.0,
            });
        }
        Ok(self.record.get_or_insert_default())
    }
}

/// A compare and its range. Every key of the range must satisfy it.
#[derive(Debug)]
struct Ranged {
    keys: KeyRange,
    test: Test,
    /// Whether the range has a key.
    found: bool,
}

/// Compares under way.
#[derive(Debug)]
pub(crate) struct Comparing {
    /// Those whose range begins further on; the next one last.
    ahead: Vec<Ranged>,
    /// Those whose range the pass is in; the one that ends next last.
    open: Vec<Ranged>,
    /// What the pass has not looked at.
    rest: KeyRange,
}

impl Comparing {
    pub(crate) fn new(compares: &[pb::Compare]) -> Self {
        let mut ahead: Vec<Ranged> = compares
            .iter()
            .map(|compare| Ranged {
                keys: KeyRange::from_wire(compare.key.clone(), compare.range_end.clone()),
                test: Test::of(compare),
                found: false,
            })
            .collect();
        ahead.sort_by(|one, other| other.keys.start().cmp(one.keys.start()));
        Self {
            ahead,
            open: Vec::new(),
            rest: KeyRange::all(),
        }
    }

    /// Goes on until the budget is spent. Whether all hold, once that is known.
    pub(crate) fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
    ) -> Result<Option<bool>, KvError> {
        while !budget.is_spent() {
            if self.open.is_empty() {
                // Nobody asks for what lies before the next range.
                let Some(next) = self.ahead.pop() else {
                    return Ok(Some(true));
                };
                if let KeyRange::One(key) = &next.keys {
                    if !holds_for_one(reader, budget, key, &next.test)? {
                        return Ok(Some(false));
                    }
                    continue;
                }
                self.rest = KeyRange::From(Bytes::copy_from_slice(next.keys.start()));
                self.open.push(next);
            }
            if !self.pass(reader, budget)? {
                return Ok(Some(false));
            }
        }
        Ok(None)
    }

    /// Looks at keys for as long as a range is open. False if a compare does not hold.
    fn pass(&mut self, reader: &impl ReadAt, budget: &Budget) -> Result<bool, KvError> {
        let (ahead, open) = (&mut self.ahead, &mut self.open);
        let mut all_hold = Ok(true);
        let rest = reader.walk_within(&self.rest, At::Newest, budget, &mut |key, meta| {
            while let Some(next) = ahead.pop_if(|next| next.keys.start() <= key) {
                let place = open.partition_point(|other| other.end() > next.end());
                open.insert(place, next);
            }
            let mut compared = Compared {
                reader,
                budget,
                meta,
                record: None,
            };
            all_hold = look_at(open, key, &mut compared);
            if matches!(all_hold, Ok(true)) && !open.is_empty() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if !all_hold? {
            return Ok(false);
        }
        match rest {
            Some(rest) => self.rest = rest,
            // The end of the keys, or of the last open range.
            None => {
                let ended = std::mem::take(&mut self.open);
                return Ok(ended.iter().all(Ranged::holds_at_its_end));
            }
        }
        Ok(true)
    }
}

impl Ranged {
    fn holds_at_its_end(&self) -> bool {
        self.found || self.test.accepts_nothing()
    }

    /// Sorts by where the range ends.
    fn end(&self) -> (bool, &[u8], bool) {
        match self.keys.end() {
            Bound::Excluded(end) => (false, end, false),
            Bound::Included(end) => (false, end, true),
            Bound::Unbounded => (true, b"", false),
        }
    }
}

/// Closes the ranges that end before a key, and compares it for the others.
fn look_at(
    open: &mut Vec<Ranged>,
    key: &[u8],
    compared: &mut Compared<'_, impl ReadAt>,
) -> Result<bool, KvError> {
    while let Some(ended) = open.pop_if(|ranged| ranged.keys.is_past(key)) {
        if !ended.holds_at_its_end() {
            return Ok(false);
        }
    }
    compared.budget.spend(COMPARE_NS * open.len() as u64);
    for ranged in open {
        ranged.found = true;
        if !ranged.test.accepts_key(compared)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// What one compare of one key costs, beside the look at the key.
pub(crate) const COMPARE_NS: u64 = 5;

fn holds_for_one(
    reader: &impl ReadAt,
    budget: &Budget,
    key: &[u8],
    test: &Test,
) -> Result<bool, KvError> {
    budget.key();
    let Some(meta) = reader.get(key, At::Newest)? else {
        return Ok(test.accepts_nothing());
    };
    test.accepts_key(&mut Compared {
        reader,
        budget,
        meta: &meta,
        record: None,
    })
}
