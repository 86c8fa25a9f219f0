//! Requests of every kind, on so few keys, leases and revisions that they keep meeting.

use crate::host::Host;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use rusd_messages::LeaseId;
use rusd_model::generate;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_state::kv::validate;
use std::sync::LazyLock;

/// Requests ask for revisions at most this far back.
const REVISIONS_BACK: i64 = 45;
/// What a transaction may have of each (`--max-txn-ops`).
const OPERATIONS_MAX: usize = 128;
/// To make up a request takes longer than to replicate it, so all seeds draw from the same ones.
const STOCK: usize = 4_096;

static WRITES: LazyLock<Vec<InternalRaftRequest>> =
    LazyLock::new(|| stock(generate::proposal(), is_valid));
static RANGES: LazyLock<Vec<pb::RangeRequest>> =
    LazyLock::new(|| stock(generate::range(), |_| true));

fn stock<T>(strategy: impl Strategy<Value = T>, is_wanted: fn(&T) -> bool) -> Vec<T> {
    let mut runner = TestRunner::deterministic();
    let made = std::iter::repeat_with(|| strategy.new_tree(&mut runner).unwrap().current());
    made.filter(is_wanted).take(STOCK).collect()
}

/// See the module.
#[derive(Default)]
pub struct Requests {
    /// Requests speak of the first, second or third lease: the last three that were asked for.
    newest_lease: i64,
}

impl Requests {
    /// One of the leases.
    pub fn lease(&self, host: &mut Host) -> LeaseId {
        let mut lease = host.random.pick(&[1, 2, 3]);
        self.name_lease(&mut lease);
        LeaseId(lease)
    }

    /// The same, or the oldest that there is: some are to live through several leaders.
    pub fn held_lease(&self, host: &mut Host) -> LeaseId {
        match host.checks.model().leases.keys().next() {
            Some(oldest) if host.random.percent(50) => LeaseId(*oldest),
            _ => self.lease(host),
        }
    }

    /// A range, at times of the member's own state.
    pub fn range(host: &mut Host) -> pb::RangeRequest {
        let mut request = RANGES[host.random.size(0..STOCK)].clone();
        rebase(&mut request.revision, host.checks.model().revision);
        request.serializable = host.random.percent(15);
        request
    }

    /// Anything that a client puts into the log.
    pub fn write(&mut self, host: &mut Host) -> InternalRaftRequest {
        let newest = host.checks.model().revision;
        let mut request = WRITES[host.random.size(0..STOCK)].clone();
        if let Some(grant) = &mut request.lease_grant {
            // An id that was used before might be revoked by whoever meant the lease of before.
            self.newest_lease += 1;
            grant.id = 3 + self.newest_lease;
            grant.ttl = host.random.within(1..6) as i64;
        }
        if request
            .alarm
            .as_ref()
            .is_some_and(|alarm| alarm.action == 1)
            && host.random.percent(90)
        {
            request.alarm = None;
            request.put = Some(pb::PutRequest {
                key: "a".into(),
                ..Default::default()
            });
        }
        // One alarm, so that it is soon disarmed: nothing is written meanwhile.
        if let Some(alarm) = &mut request.alarm {
            alarm.member_id = 1;
        }
        // The timer's business, and ruled out by its own check.
        if request.lease_checkpoint.take().is_some() {
            request.lease_grant = None;
            request.put = Some(pb::PutRequest {
                key: "b".into(),
                ..Default::default()
            });
        }
        if let Some(compaction) = &mut request.compaction {
            rebase(&mut compaction.revision, newest - 10);
            compaction.physical = host.random.percent(40);
        }
        if let Some(revoke) = &mut request.lease_revoke {
            self.name_lease(&mut revoke.id);
        }
        if let Some(put) = &mut request.put {
            self.name_lease(&mut put.lease);
            if !put.value.is_empty() && host.random.percent(20) {
                put.value = vec![b'v'; host.settings.large_value_bytes].into();
            }
        }
        if let Some(txn) = &mut request.txn {
            self.name_in_txn(txn, newest);
        }
        request
    }

    fn name_lease(&self, lease: &mut i64) {
        if *lease > 0 {
            *lease += self.newest_lease;
        }
    }

    fn name_in_txn(&self, txn: &mut pb::TxnRequest, newest: i64) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Request::RequestPut(put)) => self.name_lease(&mut put.lease),
                Some(Request::RequestRange(range)) => rebase(&mut range.revision, newest),
                Some(Request::RequestTxn(txn)) => self.name_in_txn(txn, newest),
                _ => {}
            }
        }
    }
}

/// Whether a member takes a request: one that changes a key twice in a revision, for instance, gets no further.
fn is_valid(request: &InternalRaftRequest) -> bool {
    request
        .put
        .as_ref()
        .is_none_or(|put| validate::put(put).is_ok())
        && request
            .delete_range
            .as_ref()
            .is_none_or(|delete| validate::delete_range(delete).is_ok())
        && request
            .txn
            .as_ref()
            .is_none_or(|txn| validate::txn(txn, OPERATIONS_MAX).is_ok())
}

/// Moves a small revision to where the store is now.
fn rebase(revision: &mut i64, newest: i64) {
    if *revision > 0 && newest > REVISIONS_BACK {
        *revision += newest - REVISIONS_BACK;
    }
}
