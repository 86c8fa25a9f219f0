//! Pauses an unfinished rolling update. It could otherwise stop a member between the quorum check and the next
//! template. The next manifest has `partition: 0`, which ends the pause.

use super::kubernetes::{Kubernetes, number};
use super::members::{Members, TEMPLATE, annotation};
use super::{POLL_INTERVAL, plan, pod_names};
use crate::Result;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// For the controller to notice a change.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);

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
        Ok(plan::pausing_partition(&pods).map(|partition| Self {
            api,
            name,
            set,
            partition,
        }))
    }

    /// Each pod that the rolling update has deleted is visible afterwards.
    pub(super) async fn begin(&self) -> Result<()> {
        eprintln!("Pausing the unfinished rolling update of {}.", self.name);
        self.set_partition(self.partition).await?;
        observed(self.api, self.name).await.map(drop)
    }

    pub(super) async fn undo(&self) {
        let before = &self.set["spec"]["updateStrategy"]["rollingUpdate"]["partition"];
        if let Err(error) = self.set_partition(number(before)).await {
            eprintln!("The rolling update may stay paused until the next upgrade: {error}.");
        }
    }

    async fn set_partition(&self, partition: usize) -> Result<()> {
        let path = self.api.stateful_set(self.name);
        let spec = json!({"updateStrategy": {"rollingUpdate": {"partition": partition}}});
        self.api.patch(&path, &json!({"spec": spec})).await?;
        // That has made this Job the field's manager, with which a server-side apply would conflict.
        let managers = &self.set["metadata"]["managedFields"];
        self.api
            .patch(&path, &json!({"metadata": {"managedFields": managers}}))
            .await
    }
}
