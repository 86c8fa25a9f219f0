//! The KV service.

use crate::admit::policy::Enforcer;
use crate::auth::{Authorizer, Principal};
use crate::cold_reads;
use crate::consensus::Consensus;
use crate::context::Versions;
use crate::observe::slow::{self, Described};
use crate::observe::steps::{self, Operation, Steps};
use crate::observe::usage::{CountedRange, Usage};
use crate::reading::{Readers, Step};
use crate::services::keys_only;
use crate::services::range_stream::Chunks;
use crate::{Answers, Api, Caller, Rpc, check_reply};
use rusd_messages::{Timed, operations};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::{Access, Rights};
use rusd_state::kv::size::ReplySize;
use rusd_state::kv::{gaps, range, txn, validate};
use rusd_state::policy::Request;
use rusd_storage::At;
use std::pin::pin;
use std::time::Instant;

impl Api {
    /// Reads keys.
    pub async fn range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, EtcdError> {
        let (context, steps) = (self.context(), &Steps::of(Operation::Range));
        let answer = pin!(async {
            if context.status.raft.is_learner() && !request.serializable {
                return Err(EtcdError::LearnerUnsupported);
            }
            validate::range(&request)?;
            let timed = Timed::range_request();
            let mut slow = slow::SlowRange::start(&context.limits.warning_apply, &request);
            let kv = Kv::of(context);
            let answer = kv
                .read_up_to_date(caller, &request, &self.policies, &self.usage, steps)
                .await;
            slow.end(answer.as_ref());
            timed.end(answer.is_ok());
            answer
        });
        self.unary_in_steps(Rpc::Range, caller, request.clone(), Some(steps), answer)
            .await
    }

    /// Reads keys in chunks.
    pub async fn range_stream(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<Answers<Chunks>, EtcdError> {
        let context = self.context.clone();
        self.streaming_for(Rpc::RangeStream, caller, request.clone(), async {
            validate::range_stream(&request)?;
            let kv = Kv::of(&self.context);
            // As in etcd, no trace of a stream is logged.
            let steps = Steps::of(Operation::Range);
            let (who, _) = kv
                .admit(caller, &request, &self.policies, &self.usage, &steps)
                .await?;
            if range::is_plain(&request) {
                return Ok(Chunks::paged(context, caller, who, request));
            }
            let whole = kv.read(caller, &request).await?;
            Ok(Chunks::cut(context, caller, who, whole))
        })
        .await
    }

    /// Writes a key. Like etcd, looks at the quota first: a full member refuses even what is not valid.
    pub async fn put(
        &self,
        caller: &Caller,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, EtcdError> {
        let asked = Described::new(&request, 1);
        let steps = &Steps::of(Operation::Put);
        let answer = pin!(self.write(caller, request, steps));
        self.unary_in_steps(Rpc::Put, caller, asked, Some(steps), answer)
            .await
    }

    /// Deletes keys.
    pub async fn delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, EtcdError> {
        let (asked, steps) = (request.clone(), &Steps::of(Operation::DeleteRange));
        let answer = pin!(self.write(caller, request, steps));
        self.unary_in_steps(Rpc::DeleteRange, caller, asked, Some(steps), answer)
            .await
    }

    /// Compares, and does one thing or the other. The quota comes first, as for a put.
    pub async fn txn(
        &self,
        caller: &Caller,
        mut request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, EtcdError> {
        let compares = request.compare.len();
        let asked = Described::new(&request, request.success.len());
        let needs_leases =
            keys_only::has_leases(&self.context.versions) && keys_only::is_in(&request);
        let original = needs_leases.then(|| Box::new(request.clone()));
        if needs_leases {
            keys_only::read_whole(&mut request);
        }
        let is_read_only = txn::is_read_only(&request);
        let steps = &Steps::of(match is_read_only {
            true => Operation::ReadOnlyTxn,
            false => Operation::Txn,
        });
        let answer = pin!(async {
            if is_read_only {
                validate::txn(&request, self.context.limits.tunable.load().max_txn_ops)?;
                return Kv::of(&self.context)
                    .read_only_txn(caller, &request, &self.policies, &self.usage, steps)
                    .await;
            }
            let response = self.write(caller, request, steps).await?;
            operations::count_compares(compares, response.succeeded);
            Ok(response)
        });
        let mut response = self
            .unary_in_steps(Rpc::Txn, caller, asked, Some(steps), answer)
            .await;
        if let (Some(original), Ok(response)) = (original, &mut response) {
            keys_only::drop_values(&original, response);
        }
        response
    }

    /// Forgets what was superseded before a revision.
    pub async fn compact(
        &self,
        caller: &Caller,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, EtcdError> {
        let steps = &Steps::of(Operation::Compact);
        self.unary_in_steps(Rpc::Compact, caller, request, Some(steps), async {
            steps.begin(steps::Step::Raft);
            let consensus = Consensus::of(&self.context);
            let mut response = if request.physical {
                consensus.compact_physically(request).await?
            } else {
                consensus.propose(request).await?
            };
            // The revision of now, as the wait for the physical work may be long.
            response.header = Some(consensus.header());
            Ok(response)
        })
        .await
    }
}

/// A response that was read at once may be larger than its reservation, and would hold memory while it waits for more.
fn check_read<M: prost::Message>(response: M) -> Result<M, EtcdError> {
    check_reply(response.encoded_len() as u64, 0).map(|()| response)
}

fn may_read(may: &Rights<'_>, request: &pb::RangeRequest) -> Result<(), EtcdError> {
    may.range(Access::Read, &request.key, &request.range_end)
}

handles! {
    /// The handles that reads of keys use.
    Kv<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        auth: Authorizer<'a> = Authorizer::of(context),
        readers: Readers<'a> = Readers::of(context),
        versions: &'a Versions = &context.versions,
    }
}

impl Kv<'_> {
    /// Waits until the view is as new as a validated range asks, and checks its permission and its rate limit.
    pub(super) async fn admit<'r>(
        self,
        caller: &Caller,
        request: &'r pb::RangeRequest,
        policies: &Enforcer,
        usage: &'r Usage,
        steps: &Steps,
    ) -> Result<(Principal, CountedRange<'r>), EtcdError> {
        if !request.serializable {
            steps.begin(steps::Step::Agreement);
            self.consensus().linearize().await?;
        }
        let who = self
            .auth()
            .authorize(caller, |may| may_read(may, request))
            .await?;
        let counted = usage.range(&request.key);
        policies.limit(self.consensus(), (caller, &who), Request::Range(request))?;
        gaps::check_range(self.consensus().views(), request)?;
        steps.begin(steps::Step::Reading);
        Ok((who, counted))
    }

    /// Admits and reads a validated range.
    async fn read_up_to_date(
        self,
        caller: &Caller,
        request: &pb::RangeRequest,
        policies: &Enforcer,
        usage: &Usage,
        steps: &Steps,
    ) -> Result<pb::RangeResponse, EtcdError> {
        let (who, counted) = self.admit(caller, request, policies, usage, steps).await?;
        let response = self.read(caller, request).await?;
        counted.answered(&response);
        self.auth().confirm(&who).map(|()| response)
    }

    /// Reads a validated range at the newest view; a large one in turns.
    async fn read(
        self,
        caller: &Caller,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, EtcdError> {
        let timed = Timed::range();
        operations::count_range();
        let with_leases = request.keys_only && keys_only::has_leases(self.versions());
        let at_once = match with_leases {
            true => None,
            false => cold_reads::read(self.consensus().views(), request, range::at_once).await?,
        };
        let mut response = match at_once {
            Some(response) => check_read(response)?,
            None => {
                Box::pin(
                    self.readers()
                        .read_large(caller, request.clone(), with_leases),
                )
                .await?
            }
        };
        timed.end(true);
        self.consensus().complete(&mut response.header);
        Ok(response)
    }

    /// Answers a transaction that writes nothing, without the log.
    async fn read_only_txn(
        self,
        caller: &Caller,
        request: &pb::TxnRequest,
        policies: &Enforcer,
        usage: &Usage,
        steps: &Steps,
    ) -> Result<pb::TxnResponse, EtcdError> {
        if !txn::is_serializable(request) {
            steps.begin(steps::Step::Agreement);
            self.consensus().linearize().await?;
        }
        let who = self
            .auth()
            .authorize(caller, |may| may.txn(request))
            .await?;
        let counted = usage.txn(request);
        policies.limit(self.consensus(), (caller, &who), Request::Txn(request))?;
        gaps::check_txn(self.consensus().views(), request)?;
        steps.begin(steps::Step::Reading);
        let (timed, started) = (Timed::read_only_txn(), Instant::now());
        let answer = match cold_reads::read(self.consensus().views(), request, txn::at_once).await {
            Ok(None) => Box::pin(self.readers().read_large_txn(caller, request.clone())).await,
            answer => answer.map(Option::unwrap_or_default).and_then(check_read),
        };
        let slow_after = self.consensus().limits().warning_apply;
        slow::warn_if_slow_txn(slow_after, started, request, &answer);
        let mut response = answer?;
        counted.answered(&response);
        self.auth().confirm(&who)?;
        timed.end(true);
        operations::count_read_only(request.compare.len(), &response);
        self.consensus().complete(&mut response.header);
        Ok(response)
    }
}

impl Readers<'_> {
    async fn read_large(
        self,
        caller: &Caller,
        request: pb::RangeRequest,
        with_leases: bool,
    ) -> Result<pb::RangeResponse, EtcdError> {
        let bytes = range::certain_bytes(&**self.views().peek(), &request);
        check_reply(bytes, bytes)?;
        let at = At::from_wire(request.revision);
        let (mut read, mut size) = (range::RangeRead::new(request), ReplySize::default());
        let (mut found, mut leases) = (None::<pb::RangeResponse>, 0);
        self.on_a_view(caller, at, move |view, budget| {
            if found.is_none() {
                found = read.step(view, budget, &mut size)?;
            }
            let is_done = match found.as_mut().filter(|_| with_leases) {
                Some(found) => {
                    keys_only::add_leases(view, at, budget, &mut found.kvs, &mut leases)?
                }
                None => true,
            };
            let response = found.take_if(|_| is_done);
            Ok(Step::of(response, || size.held_bytes() + read.held_bytes()))
        })
        .await
    }

    async fn read_large_txn(
        self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, EtcdError> {
        let at = txn::oldest_revision(&request);
        let mut read = txn::TxnRead::new(request);
        self.on_a_view(caller, at, move |view, budget| {
            let response = read.step(view, budget)?;
            Ok(Step::of(response, || read.held_bytes()))
        })
        .await
    }
}
