//! What `undelete` and `import` share: it compares saved keys with the cluster, and writes those that the plan selects.
//!
//! Each write is conditional on the key being as it was when the plan was made. The plan has no keys or values, so
//! each phase reads the source again.
//!
//! Reads and conditional writes are idempotent, so both continue at another endpoint after a failure.

use crate::client::{Client, Connection, is_in_doubt, is_too_large};
use crate::cluster::Cluster;
use crate::leases::{self, ByLease};
use crate::recovery::kubernetes::{PodRisk, pod_risk};
use crate::recovery::switch;
use crate::{Result, scan};
use clap::{Arg, ArgMatches};
use futures_util::future::join_all;
use rusd_proto::etcdserverpb::{self as pb, request_op, response_op};
use rusd_proto::mvccpb::KeyValue;
use serde::Serialize;
use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::Range;

/// A batch is in flight at once, with one request for each of its groups of keys.
const BATCH_GROUPS: usize = 64;
const BATCH_BYTES: usize = 4 << 20;
const GROUP_BYTES: usize = 256 << 10;
/// The default of `--max-txn-ops`.
pub const GROUP_KEYS_MAX: usize = 128;
/// The current values of a group can be far larger than the saved ones. Such a response is dropped unread.
const RESPONSE_BYTES_MAX: usize = 2 << 20;

pub fn overwrite_args() -> [Arg; 2] {
    [
        switch(
            "overwrite",
            "Also write keys that exist now with another value",
        ),
        switch(
            "overwrite-pods",
            "Also overwrite a pod whose UID or node would change, or that cannot be decoded",
        )
        .requires("overwrite"),
    ]
}

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    Overwrite,
    SkipExists,
    SkipLeaseGone,
    SkipPodReplaced,
    SkipPodUndecodable,
    /// Another client has written the key, or its lease has expired, since the plan was made.
    SkipChanged,
}

#[derive(Clone, Copy, Serialize)]
pub struct Step {
    pub action: Action,
    /// Whether the key's lease is gone.
    lease_gone: bool,
    /// Whether the key has the saved value already.
    #[serde(skip)]
    pub is_equal: bool,
    /// The key's modification revision in the cluster; 0 if it is absent.
    #[serde(skip)]
    mod_revision: i64,
}

impl Step {
    pub fn writes(&self) -> bool {
        matches!(self.action, Action::Create | Action::Overwrite)
    }

    pub fn line(&self, key: &str) -> String {
        let action = match (self.action, self.lease_gone) {
            (Action::Create, false) => "create",
            (Action::Create, true) => "create without its lease",
            (Action::Overwrite, false) => "overwrite",
            (Action::Overwrite, true) => "overwrite without its lease",
            (Action::SkipExists, _) => "skip, exists",
            (Action::SkipLeaseGone, _) => "skip, its lease is gone",
            (Action::SkipPodReplaced, _) => "skip, other UID or node",
            (Action::SkipPodUndecodable, _) => "skip, cannot decode the pod",
            (Action::SkipChanged, _) => "skip, changed meanwhile",
        };
        format!("{action:<28}{key}\n")
    }
}

/// A line about the pods that were skipped, if any.
pub fn pod_advice(steps: &[Step]) -> String {
    let is_pod = |it: &&Step| {
        matches!(
            it.action,
            Action::SkipPodReplaced | Action::SkipPodUndecodable
        )
    };
    match steps.iter().filter(is_pod).count() {
        0 => String::new(),
        pods => format!(
            "Skipped pods: {pods}. A change of a pod's UID or node can crash kube-scheduler. \
             --overwrite-pods writes them anyway.\n"
        ),
    }
}

pub fn key_name(kv: &KeyValue) -> String {
    kv.key.escape_ascii().to_string()
}

pub type Visitor<'a> = &'a mut dyn FnMut(KeyValue) -> Result<()>;

pub struct Restore<'a> {
    /// Visits distinct keys, in the same order each time.
    source: &'a dyn Fn(Visitor) -> Result<()>,
    overwrites: bool,
    overwrites_pods: bool,
    /// Without the current values, no key is known to be equal.
    pub reads_values: bool,
    /// Whether a key whose lease is gone is written without it.
    pub detaches: bool,
    /// The most keys of one transaction, which then share a revision.
    pub group_keys: usize,
    /// The remaining seconds of the source's leases, if each is to be replaced by a new one.
    pub ttls: Option<&'a ByLease>,
}

/// Whether a smaller transaction may succeed.
fn is_over_a_limit(error: &str) -> bool {
    is_too_large(error) || error.contains("too many operations")
}

fn is_lease_gone(error: &str) -> bool {
    error.contains("requested lease not found")
}

/// The two halves of a part of a group, in the order for a stack.
fn halves(part: Range<usize>) -> [Range<usize>; 2] {
    let middle = part.start.midpoint(part.end);
    [middle..part.end, part.start..middle]
}

/// A response for each key.
async fn read_part(
    client: &Client,
    to: &Connection,
    part: &[KeyValue],
    keys_only: bool,
) -> Result<Vec<pb::RangeResponse>> {
    let read = |kv: &KeyValue| pb::RangeRequest {
        key: kv.key.clone(),
        keys_only,
        ..pb::RangeRequest::default()
    };
    if let [kv] = part {
        return Ok(vec![client.range(to, read(kv)).await?]);
    }
    let operation = |kv| pb::RequestOp {
        request: Some(request_op::Request::RequestRange(read(kv))),
    };
    let request = pb::TxnRequest {
        success: part.iter().map(operation).collect(),
        ..pb::TxnRequest::default()
    };
    let response = client.txn_within(to, request, RESPONSE_BYTES_MAX).await?;
    let ranges = Vec::from_iter(response.responses.into_iter().filter_map(
        |it| match it.response? {
            response_op::Response::ResponseRange(range) => Some(range),
            _ => None,
        },
    ));
    match ranges.len() == part.len() {
        true => Ok(ranges),
        false => Err("the member has not answered each read of a transaction".into()),
    }
}

/// What is known about the write of one key.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// It was not sent yet, or each attempt was refused.
    Pending,
    /// An attempt got no verdict, and may have been applied.
    Unknown,
    Written,
    /// It is equal if an interrupted run's write has arrived late.
    Changed {
        is_equal: bool,
    },
    LeaseGone,
    TooLarge,
}

impl Outcome {
    fn is_settled(&self) -> bool {
        !matches!(self, Self::Pending | Self::Unknown)
    }

    fn after(self, attempt: &Result<Self>) -> Self {
        match attempt {
            // The attempt without a verdict has written the value.
            Ok(Self::Changed { is_equal: true }) if self == Self::Unknown => Self::Written,
            Ok(outcome) => *outcome,
            Err(error) if is_too_large(error) => Self::TooLarge,
            Err(error) if is_in_doubt(error) => Self::Unknown,
            Err(_) => self,
        }
    }
}

/// The writes of one transaction, each with the modification revision that it requires, and their outcomes.
#[derive(Default)]
struct Group {
    puts: Vec<(pb::PutRequest, i64)>,
    outcomes: Vec<Outcome>,
}

/// Says how many keys a failed run has written.
fn progress_text(written: usize, unknown: usize) -> String {
    match unknown {
        0 => format!("{written} keys were written"),
        _ => format!("{written} keys were written, and {unknown} more may have been"),
    }
}

async fn write_key(
    client: &Client,
    to: &Connection,
    put: &pb::PutRequest,
    revision: i64,
) -> Result<Outcome> {
    match client.put_any_if_unchanged(to, put.clone(), revision).await {
        Ok(true) => return Ok(Outcome::Written),
        Err(error) if is_lease_gone(&error) => return Ok(Outcome::LeaseGone),
        Err(error) => return Err(error),
        Ok(false) => {}
    }
    let read = pb::RangeRequest {
        key: put.key.clone(),
        ..pb::RangeRequest::default()
    };
    let live = client
        .range(to, read)
        .await?
        .kvs
        .pop()
        .map(scan::decode)
        .transpose()?;
    Ok(Outcome::Changed {
        is_equal: live.is_some_and(|it| it.value == put.value && (put.lease == 0 || it.lease != 0)),
    })
}

impl Group {
    /// Settles the keys in order, from the first one that is not settled. A transaction that fails is split, until the
    /// keys that cause it are alone.
    async fn write(&mut self, client: &Client, to: &Connection) -> Result<()> {
        let mut pending = Vec::new();
        pending.push(self.outcomes.partition_point(Outcome::is_settled)..self.puts.len());
        while let Some(part) = pending.pop() {
            let puts = &self.puts[part.clone()];
            let attempt = match puts {
                [] => continue,
                [(put, revision)] => write_key(client, to, put, *revision).await,
                _ => match client.put_all_if_unchanged(to, puts).await {
                    Ok(true) => Ok(Outcome::Written),
                    Err(error) if !is_over_a_limit(&error) && !is_lease_gone(&error) => Err(error),
                    _ => {
                        pending.extend(halves(part));
                        continue;
                    }
                },
            };
            for outcome in &mut self.outcomes[part] {
                *outcome = outcome.after(&attempt);
            }
            // Any other error would also meet the remaining keys.
            if let Err(error) = attempt
                && !is_too_large(&error)
            {
                let key = puts[0].0.key.escape_ascii().to_string();
                return Err(format!("cannot write {key:.1000}: {error}"));
            }
        }
        Ok(())
    }
}

/// A lease is granted just before its first key is written, so that the earlier batches use up none of its time.
fn replace_leases(
    cluster: &mut Cluster,
    groups: &mut [Group],
    ttls: &ByLease,
    new_ids: &mut ByLease,
) -> Result<()> {
    let ids = groups
        .iter()
        .flat_map(|it| &it.puts)
        .map(|(put, _)| put.lease);
    leases::complete(cluster, new_ids, ids, async |client, to, id| {
        client
            .grant_lease(to, *ttls.get(&id).ok_or("its time is unknown")?)
            .await
    })
    .map_err(|error| format!("cannot grant a lease: {error}"))?;
    for (put, _) in groups.iter_mut().flat_map(|it| &mut it.puts) {
        put.lease = new_ids.get(&put.lease).copied().unwrap_or(0);
    }
    Ok(())
}

impl<'a> Restore<'a> {
    /// `args` has the flags of [`overwrite_args`].
    pub fn new(args: &ArgMatches, source: &'a dyn Fn(Visitor) -> Result<()>) -> Self {
        Self {
            source,
            overwrites: args.get_flag("overwrite"),
            overwrites_pods: args.get_flag("overwrite-pods"),
            reads_values: args.get_flag("overwrite"),
            detaches: false,
            group_keys: 1,
            ttls: None,
        }
    }

    fn step(&self, saved: &KeyValue, live: Option<&KeyValue>, lease_gone: bool) -> Step {
        // With new leases, a key that should expire must have a lease, and any other key must have none.
        let ends_alike =
            |it: &KeyValue| self.ttls.is_none() || (it.lease == 0) == (saved.lease == 0);
        let is_equal =
            self.reads_values && live.is_some_and(|it| it.value == saved.value && ends_alike(it));
        let action = match live {
            Some(_) if !self.overwrites || is_equal => Action::SkipExists,
            _ if lease_gone && !self.detaches => Action::SkipLeaseGone,
            Some(_) if self.overwrites_pods => Action::Overwrite,
            Some(live) => match pod_risk(&live.key, [&live.value, &saved.value]) {
                Some(PodRisk::Replaced) => Action::SkipPodReplaced,
                Some(PodRisk::Undecodable) => Action::SkipPodUndecodable,
                None => Action::Overwrite,
            },
            None => Action::Create,
        };
        Step {
            action,
            lease_gone,
            is_equal,
            mod_revision: live.map_or(0, |it| it.mod_revision),
        }
    }

    fn in_batches(&self, mut visit: impl FnMut(&[Vec<KeyValue>]) -> Result<()>) -> Result<()> {
        let (mut batch, mut batch_bytes, mut group_bytes) = (Vec::<Vec<KeyValue>>::new(), 0, 0);
        (self.source)(&mut |kv| {
            let bytes = kv.key.len() + kv.value.len();
            if batch
                .last()
                .is_none_or(|it| it.len() == self.group_keys || group_bytes + bytes > GROUP_BYTES)
            {
                if batch.len() == BATCH_GROUPS || batch_bytes >= BATCH_BYTES {
                    visit(&std::mem::take(&mut batch))?;
                    batch_bytes = 0;
                }
                batch.push(Vec::new());
                group_bytes = 0;
            }
            (batch_bytes, group_bytes) = (batch_bytes + bytes, group_bytes + bytes);
            if let Some(group) = batch.last_mut() {
                group.push(kv);
            }
            Ok(())
        })?;
        visit(&batch)
    }

    /// `leases` says which of the group's leases exist.
    async fn plan_group(
        &self,
        client: &Client,
        to: &Connection,
        group: &[KeyValue],
        leases: &BTreeMap<i64, bool>,
    ) -> Result<Vec<Step>> {
        let (mut steps, mut pending) = (Vec::new(), Vec::new());
        pending.push(0..group.len());
        while let Some(range) = pending.pop() {
            let part = &group[range.clone()];
            let responses = match read_part(client, to, part, !self.reads_values).await {
                Ok(responses) => responses,
                Err(error) if part.len() > 1 && is_over_a_limit(&error) => {
                    pending.extend(halves(range));
                    continue;
                }
                Err(error) => {
                    return Err(format!("cannot read {:.1000}: {error}", key_name(&part[0])));
                }
            };
            for (saved, mut response) in part.iter().zip(responses) {
                let live = response.kvs.pop().map(scan::decode).transpose()?;
                steps.push(self.step(
                    saved,
                    live.as_ref(),
                    leases.get(&saved.lease) == Some(&false),
                ));
            }
        }
        Ok(steps)
    }

    /// A step for each key of the source, and the cluster's ID if there is a key.
    pub fn plan(&self, cluster: &mut Cluster) -> Result<(Vec<Step>, Option<u64>)> {
        cluster.start_phase();
        let (mut steps, mut leases, mut cluster_id) =
            (Vec::new(), BTreeMap::from([(0, true)]), None);
        self.in_batches(|batch| {
            if let (None, Some(first)) = (cluster_id, batch.iter().flatten().next()) {
                cluster_id = Some(scan::current(cluster, &first.key)?.cluster_id);
            }
            cluster.show_progress("compared", steps.len());
            let planned = cluster.retry(async |client, to| {
                for kv in batch.iter().flatten().filter(|_| self.ttls.is_none()) {
                    if let Entry::Vacant(unknown) = leases.entry(kv.lease) {
                        unknown.insert(client.lease_ttl(to, kv.lease).await?.is_some());
                    }
                }
                let groups = batch.iter();
                let planned = join_all(groups.map(|it| self.plan_group(client, to, it, &leases)));
                planned.await.into_iter().collect::<Result<Vec<_>>>()
            })?;
            steps.extend(planned.into_iter().flatten());
            Ok(())
        })?;
        Ok((steps, cluster_id))
    }

    /// Returns the number of keys that were written. The step of a key that has changed becomes `SkipChanged`.
    pub fn write(&self, cluster: &mut Cluster, steps: &mut [Step]) -> Result<usize> {
        cluster.start_phase();
        let (mut steps, mut too_large) = (steps.iter_mut(), Vec::new());
        let (mut written, mut unknown, mut last_written) = (0, 0, None);
        let mut new_ids = ByLease::new();
        let result = self.in_batches(|batch| {
            // After a failure, only an endpoint that has the earlier writes may continue.
            if let Some(key) = last_written.take() {
                scan::current(cluster, &key)?;
            }
            cluster.show_progress("wrote", written);
            let (mut groups, mut pending) = (Vec::new(), Vec::new());
            for saved in batch {
                let mut group = Group::default();
                for (kv, step) in saved
                    .iter()
                    .zip(steps.by_ref())
                    .filter(|(_, step)| step.writes())
                {
                    let put = pb::PutRequest {
                        key: kv.key.clone(),
                        value: kv.value.clone(),
                        lease: if step.lease_gone { 0 } else { kv.lease },
                        ..pb::PutRequest::default()
                    };
                    group.puts.push((put, step.mod_revision));
                    group.outcomes.push(Outcome::Pending);
                    pending.push((kv, step));
                }
                groups.push(group);
            }
            if let Some(ttls) = self.ttls {
                replace_leases(cluster, &mut groups, ttls, &mut new_ids)?;
            }
            let result = cluster.retry(async |client, to| {
                let results = join_all(groups.iter_mut().map(|it| it.write(client, to))).await;
                results.into_iter().collect::<Result<()>>()
            });
            let outcomes = groups.into_iter().flat_map(|it| it.outcomes);
            for ((kv, step), outcome) in pending.into_iter().zip(outcomes) {
                match outcome {
                    Outcome::Pending => {}
                    Outcome::Unknown => unknown += 1,
                    Outcome::Written => {
                        (written, last_written) = (written + 1, Some(kv.key.clone()))
                    }
                    Outcome::Changed { is_equal } => {
                        (step.action, step.is_equal) = (Action::SkipChanged, is_equal)
                    }
                    Outcome::LeaseGone if self.ttls.is_some() => {
                        step.action = Action::SkipLeaseGone
                    }
                    Outcome::LeaseGone => step.action = Action::SkipChanged,
                    Outcome::TooLarge => too_large.push(key_name(kv)),
                }
            }
            result
        });
        let result = result.and_then(|()| match too_large.first() {
            Some(first) => Err(format!(
                "{} values are too large for this cluster, such as that of {first}: raise its --max-request-bytes",
                too_large.len()
            )),
            None => Ok(written),
        });
        result.map_err(|error| format!("{error}. {}", progress_text(written, unknown)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::in_doubt;

    #[test]
    fn a_write_without_a_verdict_stays_unknown_until_the_key_is_read() {
        let (lost, refused) = (Err(in_doubt("reset".into())), Err("quota exceeded".into()));
        let found = |is_equal| Ok(Outcome::Changed { is_equal });
        for (attempts, expected) in [
            (vec![refused.clone()], Outcome::Pending),
            (vec![lost.clone(), refused.clone()], Outcome::Unknown),
            (vec![lost.clone(), found(true)], Outcome::Written),
            (
                vec![lost, found(false)],
                Outcome::Changed { is_equal: false },
            ),
            (
                vec![refused, found(true)],
                Outcome::Changed { is_equal: true },
            ),
        ] {
            let outcome = attempts.iter().fold(Outcome::Pending, Outcome::after);
            assert_eq!(outcome, expected, "{attempts:?}");
        }
    }
}
