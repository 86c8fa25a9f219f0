//! Pauses an unfinished rolling update. It could otherwise stop a member between the quorum check and the next
//! template. The next manifest has `partition: 0`, which ends the pause.
//!
//! A rollout that fails pauses too. From 1.37, Kubernetes would give its template to each pod that becomes unready.

use super::kubernetes::{Kubernetes, number};
use super::members::{Members, TEMPLATE, annotation};
use super::{POLL_INTERVAL, REPLICAS_MAX, plan, pod_names};
use crate::Result;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// For the controller to notice a change.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);
/// Below the grace period of a Job's pod.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// The StatefulSet, once its controller no longer acts on an earlier spec.
async fn observed(api: &Kubernetes, name: &str) -> Result<Value> {
    let began = Instant::now();
    while began.elapsed() < CONTROLLER_TIMEOUT {
        let set = api.get(&api.stateful_set(name)).await?.unwrap_or_default();
        if set["status"]["observedGeneration"] == set["metadata"]["generation"] {
            return Ok(set);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!(
        "Kubernetes has not noticed the last change of {name}: check kube-controller-manager, and try again"
    ))
}

pub(super) struct Pause<'a> {
    api: &'a Kubernetes,
    name: &'a str,
    /// The StatefulSet before the pause.
    set: Value,
    partition: usize,
}

impl<'a> Pause<'a> {
    /// None if Kubernetes will stop no member before it gets the template `hash`.
    pub(super) async fn if_needed(
        api: &'a Kubernetes,
        name: &'a str,
        replicas: u32,
        hash: &str,
    ) -> Result<Option<Self>> {
        let set = api.get(&api.stateful_set(name)).await?.unwrap_or_default();
        // `kubectl apply` installs the template before this hook runs, and so would not end the pause.
        if set["spec"]["updateStrategy"]["type"] != "RollingUpdate"
            || annotation(&set["spec"]["template"], TEMPLATE) == hash
        {
            return Ok(None);
        }
        let set = observed(api, name).await?;
        let pods = Members::observe(api, pod_names(name, replicas))
            .await?
            .facts(&set);
        // What a failed rollout has spared stays spared, because its template is still installed.
        let halted = plan::halting_partition(&pods).map_or(0, |it| it.min(partition(&set)));
        Ok(plan::pausing_partition(&pods).map(|needed| Self {
            api,
            name,
            set,
            partition: needed.max(halted),
        }))
    }

    /// Each pod that the rolling update has deleted is visible afterwards.
    pub(super) async fn begin(&self) -> Result<()> {
        eprintln!("Pausing the unfinished rolling update of {}.", self.name);
        set_partition(self.api, self.name, &self.set, self.partition).await?;
        observed(self.api, self.name).await.map(drop)
    }

    pub(super) async fn undo(&self) {
        if let Err(error) =
            set_partition(self.api, self.name, &self.set, partition(&self.set)).await
        {
            eprintln!("The rolling update may stay paused until the next upgrade: {error}.");
        }
    }
}

fn partition(set: &Value) -> usize {
    number(&set["spec"]["updateStrategy"]["rollingUpdate"]["partition"])
}

async fn set_partition(api: &Kubernetes, name: &str, set: &Value, partition: usize) -> Result<()> {
    let path = api.stateful_set(name);
    let spec = json!({"updateStrategy": {"rollingUpdate": {"partition": partition}}});
    api.patch(&path, &json!({"spec": spec})).await?;
    // That has made this Job the field's manager, with which a server-side apply would conflict.
    let managers = &set["metadata"]["managedFields"];
    api.patch(&path, &json!({"metadata": {"managedFields": managers}}))
        .await
}

/// The Role of an older chart forbids the change, and calls are retried until the Job's deadline.
async fn in_time(change: impl Future<Output = Result<()>>) -> Result<()> {
    let changed = tokio::time::timeout(CHANGE_TIMEOUT, change).await;
    changed.map_err(|_| {
        format!("the API server has not accepted the change within {CHANGE_TIMEOUT:?}")
    })?
}

/// Keeps the template `hash` from the pods that do not have it yet. Does nothing if another template is installed.
pub(super) async fn halt(api: &Kubernetes, name: &str, hash: &str) {
    let halted = in_time(async {
        let set = observed(api, name).await?;
        if set["spec"]["updateStrategy"]["type"] != "RollingUpdate"
            || annotation(&set["spec"]["template"], TEMPLATE) != hash
        {
            return Ok(());
        }
        let replicas = set["spec"]["replicas"]
            .as_i64()
            .unwrap_or(0)
            .min(REPLICAS_MAX);
        let members =
            Members::observe(api, pod_names(name, replicas.try_into().unwrap_or(0))).await?;
        if let Some(needed) =
            plan::halting_partition(&members.facts(&set)).filter(|it| *it > partition(&set))
        {
            set_partition(api, name, &set, needed).await?;
            eprintln!("Paused the rolling update of {name} until the next upgrade or rollback.");
        }
        Ok(())
    });
    if let Err(error) = halted.await {
        eprintln!(
            "The rolling update is not paused, and may reach further pods: {error}. Roll back."
        );
    }
}

/// Undoes the halt of a Job that `prepare` has stopped, if the template `hash` is installed already. That is so with
/// `kubectl apply`, and no later manifest would end the pause. `before` is the StatefulSet before the stop.
pub(super) async fn undo_halt(
    api: &Kubernetes,
    name: &str,
    hash: &str,
    before: &Value,
) -> Result<()> {
    let set = api.get(&api.stateful_set(name)).await?.unwrap_or_default();
    if annotation(&set["spec"]["template"], TEMPLATE) == hash && partition(&set) > partition(before)
    {
        set_partition(api, name, &set, partition(before)).await?;
    }
    Ok(())
}

/// Ends the pause that an earlier pod of this Job has left, as after a drain.
pub(super) async fn resume(api: &Kubernetes, name: &str, set: &Value) {
    if partition(set) > 0
        && let Err(error) = in_time(set_partition(api, name, set, 0)).await
    {
        eprintln!("The rolling update stays paused: {error}.");
    }
}
