//! Observes a StatefulSet with the strategy `OnDelete`, and deletes the pods that the plan allows.

use super::kubernetes::{Kubernetes, address, number};
use super::plan::{self, Pod, State, Step};
use super::{REPLICAS_MAX, pod_names};
use crate::cli::Settings;
use crate::{Result, resize, text};
use futures_util::future::{join_all, try_join_all};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Annotations of the pod template: the pods in maintenance, and whether the other one forces a new cluster.
const MAINTENANCE: &str = "rusd/maintenance";
const FORCED: &str = "rusd/force-new-cluster";
const PROBE_PORT: &str = "2381";
/// Only a template that keeps changing has its pods replaced more often.
const REPLACEMENTS_MAX: usize = 100;

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Of a pod, or of the template.
fn in_maintenance(pod: &Value) -> Vec<String> {
    let names = string(&pod["metadata"]["annotations"][MAINTENANCE]).split_terminator(',');
    names.map(String::from).collect()
}

fn is_forced(pod: &Value) -> bool {
    !pod["metadata"]["annotations"][FORCED].is_null()
}

/// As the kubelet has last reported it. The member is the first container.
fn state(name: &str, pod: &Value) -> State {
    let is_ready = |it: &Value| it["type"] == "Ready" && it["status"] == "True";
    let runs = |it: &Value| {
        it["name"] == pod["spec"]["containers"][0]["name"] && !it["state"]["running"].is_null()
    };
    if pod.is_null() || !pod["metadata"]["deletionTimestamp"].is_null() {
        State::Gone
    } else if !elements(&pod["status"]["containerStatuses"]).any(runs) {
        State::Stopped
    } else if in_maintenance(pod).iter().any(|it| it == name) {
        State::Idle
    } else if elements(&pod["status"]["conditions"]).any(is_ready) {
        State::Ready
    } else {
        State::Unready
    }
}

/// Why the member is not ready at this moment. Its pod's status lags, by a minute if its node has failed.
async fn objection(api: &Kubernetes, pod: &Value) -> Option<String> {
    let probe = &pod["spec"]["containers"][0]["readinessProbe"]["httpGet"];
    // A pod of another chart is known only by its status.
    if probe["path"] != "/readyz"
        || probe["port"] != "metrics"
        || pod["spec"]["containers"][0]["name"] != "rusd"
    {
        return None;
    }
    let ask = async {
        let url = address(string(&pod["status"]["podIP"]), PROBE_PORT, false)?;
        let request = http::Request::get("/readyz").header(http::header::HOST, url.authority());
        let response = api
            .client
            .http(&url, crate::tls::Purpose::Http, request, "")
            .await?;
        let failed = response.body().lines().filter(|it| !it.starts_with("[+]"));
        match response.status().is_success() {
            true => Ok(()),
            false => Err(failed.collect::<Vec<_>>().join(" ")),
        }
    };
    ask.await
        .err()
        .map(|error: String| format!("/readyz: {error}"))
}

/// One observation. A missing pod is null.
struct Seen {
    set: Value,
    names: Vec<String>,
    pods: Vec<Value>,
}

impl Seen {
    async fn now(api: &Kubernetes, name: &str) -> Result<Self> {
        let set = api.get(&api.stateful_set(name)).await?.unwrap_or_default();
        let replicas = set["spec"]["replicas"]
            .as_i64()
            .unwrap_or(0)
            .clamp(0, REPLICAS_MAX);
        let names = pod_names(name, replicas.try_into().unwrap_or(0));
        let pod = async |name: &String| {
            api.get(&api.core("pods", name))
                .await
                .map(Option::unwrap_or_default)
        };
        let pods = try_join_all(names.iter().map(pod)).await?;
        Ok(Self { set, names, pods })
    }

    /// Whether the status is that of the current template, and the pods beyond `replicas` are gone.
    fn is_settled(&self) -> bool {
        let status = &self.set["status"];
        !self.pods.is_empty()
            && status["observedGeneration"] == self.set["metadata"]["generation"]
            && number(&status["replicas"]) <= self.pods.len()
    }

    fn facts(&self, deleted: &BTreeMap<usize, Value>) -> Vec<Pod> {
        let (idle, revision) = (
            in_maintenance(&self.set["spec"]["template"]),
            &self.set["status"]["updateRevision"],
        );
        let pod = |(ordinal, (name, pod)): (usize, (&String, &Value))| Pod {
            state: state(name, pod),
            is_outdated: pod["metadata"]["labels"]["controller-revision-hash"] != *revision,
            must_idle: idle.contains(name),
            is_forced: is_forced(pod),
            is_replaced: deleted.get(&ordinal) == Some(revision),
        };
        self.names
            .iter()
            .zip(&self.pods)
            .enumerate()
            .map(pod)
            .collect()
    }

    fn step(&self, facts: &[Pod]) -> Step {
        match facts.iter().any(|it| it.must_idle) {
            true => plan::next_in_maintenance(facts, is_forced(&self.set["spec"]["template"])),
            false => plan::next(facts),
        }
    }

    /// Before a member is stopped, the members that stay must confirm that they are ready.
    async fn confirmed_step(&self, api: &Kubernetes, facts: &[Pod]) -> Step {
        let step = self.step(facts);
        let Step::Replace(leaving) = &step else {
            return step;
        };
        let is_ready = |it: &usize| facts[*it].state == State::Ready;
        if !leaving
            .iter()
            .any(|it| is_ready(it) || facts[*it].state == State::Unready)
        {
            return step;
        }
        let staying = (0..facts.len()).filter(|it| is_ready(it) && !leaving.contains(it));
        let asked =
            join_all(staying.map(async |it| objection(api, &self.pods[it]).await.map(|_| it)))
                .await;
        let failed: Vec<usize> = asked.into_iter().flatten().collect();
        if failed.is_empty() {
            step
        } else {
            Step::Await(failed)
        }
    }

    async fn explain(&self, api: &Kubernetes, ordinal: usize) -> String {
        let (name, pod) = (&self.names[ordinal], &self.pods[ordinal]);
        let reason = match state(name, pod) {
            State::Gone => "it is missing or terminates".into(),
            State::Stopped => "its container does not run".into(),
            State::Idle => "it is in maintenance".into(),
            _ => objection(api, pod)
                .await
                .unwrap_or_else(|| "it is not ready".into()),
        };
        format!("{name} ({reason})")
    }
}

/// Returns the pods in maintenance. Each replacement starts the timeout again.
pub(super) async fn run(
    api: &Kubernetes,
    settings: &Settings,
    name: &str,
    timeout: Duration,
) -> Result<Vec<String>> {
    let (mut deleted, mut replacements, mut is_resized) = (BTreeMap::new(), 0, false);
    let (mut progress, mut shown) = (Instant::now(), Vec::new());
    while replacements < REPLACEMENTS_MAX {
        let seen = Seen::now(api, name).await?;
        let facts = seen.facts(&deleted);
        let step = match seen.is_settled() {
            true => seen.confirmed_step(api, &facts).await,
            false => Step::Await(Vec::new()),
        };
        // New pods join only after a resize, which `prepare` cannot do while the cluster is down.
        let is_current =
            seen.is_settled() && facts.iter().all(|it| !it.is_outdated && !it.must_idle);
        if !is_resized && is_current && facts.iter().any(|it| it.state == State::Ready) {
            resize::until_removed(settings, seen.names.clone(), timeout).await?;
            is_resized = true;
        }
        let revision = &seen.set["status"]["updateRevision"];
        if seen.is_settled() && matches!(step, Step::Await(_)) {
            deleted.extend(
                plan::suspects(&facts)
                    .into_iter()
                    .map(|it| (it, revision.clone())),
            );
        }
        match step {
            Step::Done => return Ok(in_maintenance(&seen.set["spec"]["template"])),
            Step::Replace(ordinals) => {
                for ordinal in ordinals {
                    let (pod, uid) = (&seen.names[ordinal], &seen.pods[ordinal]["metadata"]["uid"]);
                    eprintln!("Replacing {pod}.");
                    api.delete(&api.core("pods", pod), string(uid)).await?;
                    deleted.insert(ordinal, revision.clone());
                }
                (progress, replacements) = (Instant::now(), replacements + 1);
            }
            Step::Await(ordinals) if ordinals != shown || progress.elapsed() >= timeout => {
                let mut awaited = join_all(ordinals.iter().map(|it| seen.explain(api, *it)))
                    .await
                    .join(", ");
                if ordinals.is_empty() {
                    awaited = format!("the StatefulSet {name} to have its number of pods");
                }
                if progress.elapsed() >= timeout {
                    return Err(format!(
                        "the rollout has waited {timeout:?} for {awaited}. It stops no other pod. Correct the cause \
                         or raise hooks.timeoutSeconds, and upgrade again"
                    ));
                }
                eprintln!("Waiting for {}.", text::printable(&awaited));
                shown = ordinals;
            }
            Step::Await(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!(
        "the pods of {name} are still outdated after {replacements} replacements: stop what changes its template"
    ))
}
