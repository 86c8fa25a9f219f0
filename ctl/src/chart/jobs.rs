//! The Job that updates a release: `prepare` deletes its predecessors, it records its result, and a hook prints that.

use super::POLL_INTERVAL;
use super::kubernetes::{Kubernetes, elements, has_condition, number, string};
use super::members::annotation;
use crate::Result;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The label of each such Job and its pods. The value is the StatefulSet's name.
const LABEL: &str = "rusd/update";
/// An annotation of the Job. Reading its log instead would need access to all logs in the namespace.
const RESULT: &str = "rusd/result";
/// The grace period of a Job's pod. One that remains for longer is on a node that has failed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether the Job was running.
async fn delete(api: &Kubernetes, job: &Value) -> Result<bool> {
    let name = string(&job["metadata"]["name"]);
    let (path, is_running) = (api.job(name), number(&job["status"]["active"]) > 0);
    if is_running {
        eprintln!("Stopping the Job {name} of an earlier upgrade.");
        api.delete(&path, "Foreground").await?;
        let began = Instant::now();
        while began.elapsed() < STOP_TIMEOUT && api.get(&path).await?.is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    // This frees the name even if a pod remains.
    api.delete(&path, "Background").await?;
    Ok(is_running)
}

/// The Jobs of an interrupted upgrade keep running. They would stop members during a resize, and then undo it.
/// `next` is the Job of this upgrade. Returns whether any was running.
pub(super) async fn delete_earlier(api: &Kubernetes, set: &str, next: &str) -> Result<bool> {
    let get = async |path: String| api.get(&path).await.map(Option::unwrap_or_default);
    let hook = get(api.job(&format!("{set}-rollout"))).await?;
    let updates = get(format!("{}?labelSelector={LABEL}%3D{set}", api.job(""))).await?;
    // `kubectl apply` creates all Jobs at once, and would not create them again.
    let own = get(api.job(&format!("{set}-prepare"))).await?;
    let [own, hook_time] = [&own, &hook].map(|it| it["metadata"]["creationTimestamp"].as_str());
    let kept = (own.is_some() && hook_time >= own).then_some(next);
    let mut was_running = kept.is_none() && !hook.is_null() && delete(api, &hook).await?;
    for job in elements(&updates["items"]).filter(|it| it["metadata"]["name"].as_str() != kept) {
        was_running |= delete(api, job).await?;
    }
    Ok(was_running)
}

pub(super) async fn record(api: &Kubernetes, job: &str, result: &Result<String>) {
    let (Ok(text) | Err(text)) = result;
    let patch = json!({"metadata": {"annotations": {RESULT: text}}});
    // The Job's status still shows whether it has succeeded.
    if let Err(error) = api.patch(&api.job(job), &patch).await {
        eprintln!("The result is only in this log: {error}.");
    }
}

/// The Job's own deadline ends this wait. `timeout` is for the Job to appear.
pub(super) async fn result(api: &Kubernetes, name: &str, timeout: Duration) -> Result<String> {
    eprintln!("Waiting for the Job {name}.");
    let (began, mut has_appeared) = (Instant::now(), false);
    loop {
        match api.get(&api.job(name)).await? {
            Some(job) if has_condition(&job, "Complete") => {
                return Ok(annotation(&job, RESULT).into());
            }
            Some(job) if has_condition(&job, "Failed") => {
                let conditions =
                    elements(&job["status"]["conditions"]).map(|it| string(&it["message"]));
                let mut reasons = std::iter::once(annotation(&job, RESULT)).chain(conditions);
                let reason = reasons.find(|it| !it.is_empty()).unwrap_or("read its log");
                return Err(format!("the Job {name} has failed: {reason}"));
            }
            Some(_) => has_appeared = true,
            None if has_appeared || began.elapsed() >= timeout => {
                return Err(format!(
                    "the Job {name} is missing, so its result is unknown: upgrade or sync again"
                ));
            }
            None => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
