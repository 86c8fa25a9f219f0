//! Observes the members. A pod's status lags and includes its sidecars, so each member is also asked directly.

use super::kubernetes::{Kubernetes, address, elements, has_condition, string};
use super::plan::{Pod, State};
use crate::Result;
use crate::tls::Purpose;
use futures_util::future::{join_all, try_join_all};
use serde_json::Value;
use std::time::Duration;

/// Annotations of the pod template: its hash, the pods in maintenance, and whether the other one forces a new cluster.
pub(super) const TEMPLATE: &str = "rusd/template";
const MAINTENANCE: &str = "rusd/maintenance";
const FORCED: &str = "rusd/force-new-cluster";
const PROBE_PORT: u16 = 2381;
/// As in the chart's readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    string(&object["metadata"]["annotations"][key])
}

/// Of a pod, or of the template.
pub(super) fn in_maintenance(pod: &Value) -> Vec<&str> {
    annotation(pod, MAINTENANCE).split_terminator(',').collect()
}

pub(super) fn is_forced(pod: &Value) -> bool {
    !annotation(pod, FORCED).is_empty()
}

/// A mesh may put its proxy first.
fn container(pod: &Value) -> &Value {
    let all = &pod["spec"]["containers"];
    let named = |name| elements(all).find(|it| it["name"] == name);
    named("rusd").or_else(|| named("etcd")).unwrap_or(&all[0])
}

fn container_status(pod: &Value) -> &Value {
    let mut all = elements(&pod["status"]["containerStatuses"]);
    all.find(|it| it["name"] == container(pod)["name"])
        .unwrap_or(&Value::Null)
}

/// The response of `/readyz`.
enum Probe {
    /// No member runs, or the pod is another chart's.
    NotAsked,
    Unreachable(String),
    Failed(String),
    Passed,
}

async fn probe(api: &Kubernetes, pod: &Value) -> Result<Probe> {
    let url = address(
        string(&pod["status"]["podIP"]),
        &PROBE_PORT.to_string(),
        false,
    )?;
    let request = http::Request::get("/readyz").header(http::header::HOST, url.authority());
    let response = tokio::time::timeout(
        PROBE_TIMEOUT,
        api.client.http(&url, Purpose::Http, request, ""),
    )
    .await;
    let response = response.map_err(|_| format!("no response within {PROBE_TIMEOUT:?}"))??;
    let failed: Vec<_> = response
        .body()
        .lines()
        .filter(|it| it.starts_with("[-]"))
        .collect();
    match response.status() {
        status if status.is_success() => Ok(Probe::Passed),
        // A member names the check that has failed, so this is a proxy's response.
        status if failed.is_empty() => Err(status.to_string()),
        _ => Ok(Probe::Failed(failed.join(" "))),
    }
}

pub(super) struct Member {
    pub(super) name: String,
    /// Null if it is missing.
    pub(super) pod: Value,
    probe: Probe,
}

impl Member {
    /// As Kubernetes has last reported it.
    fn reported_state(&self) -> State {
        let (pod, status) = (&self.pod, container_status(&self.pod));
        // When a node fails, only the condition `Ready` changes.
        let is_node_lost = has_condition(pod, "ContainersReady")
            && !has_condition(pod, "Ready")
            && pod["spec"]["readinessGates"].is_null();
        if pod.is_null() || !pod["metadata"]["deletionTimestamp"].is_null() {
            State::Gone
        } else if status["state"]["running"].is_null() {
            State::Stopped
        } else if in_maintenance(pod).contains(&self.name.as_str()) {
            State::Idle
        } else if status["ready"] == true && !is_node_lost {
            State::Ready
        } else {
            State::Unready
        }
    }

    async fn ask(&mut self, api: &Kubernetes) {
        let container = container(&self.pod);
        let is_own = container["name"] == "rusd"
            && elements(&container["ports"]).any(|it| it["containerPort"] == PROBE_PORT);
        if is_own && matches!(self.reported_state(), State::Ready | State::Unready) {
            self.probe = probe(api, &self.pod)
                .await
                .unwrap_or_else(Probe::Unreachable);
        }
    }
}

/// One observation, by ordinal.
pub(super) struct Members(pub(super) Vec<Member>);

impl Members {
    pub(super) async fn observe(api: &Kubernetes, names: Vec<String>) -> Result<Self> {
        let read = async |name: String| -> Result<Member> {
            let pod = api.get(&api.core("pods", &name)).await?.unwrap_or_default();
            Ok(Member {
                name,
                pod,
                probe: Probe::NotAsked,
            })
        };
        let mut members = try_join_all(names.into_iter().map(read)).await?;
        join_all(members.iter_mut().map(|it| it.ask(api))).await;
        Ok(Self(members))
    }

    /// No member has responded. A network policy or a mesh may be in the way, so that proves nothing about them.
    pub(super) fn is_cut_off(&self) -> bool {
        !self
            .0
            .iter()
            .any(|it| matches!(it.probe, Probe::Passed | Probe::Failed(_)))
    }

    fn state(&self, member: &Member) -> State {
        match member.probe {
            Probe::Passed => State::Ready,
            Probe::Failed(_) => State::Unready,
            Probe::Unreachable(_) if !self.is_cut_off() => State::Unready,
            _ => member.reported_state(),
        }
    }

    /// The pods, compared with the StatefulSet `set`.
    pub(super) fn facts(&self, set: &Value) -> Vec<Pod> {
        let idle = in_maintenance(&set["spec"]["template"]);
        let facts = |it: &Member| {
            let state = self.state(it);
            Pod {
                state,
                is_container_ready: state != State::Gone
                    && container_status(&it.pod)["ready"] == true,
                is_pod_ready: state != State::Gone && has_condition(&it.pod, "Ready"),
                is_outdated: it.pod["metadata"]["labels"]["controller-revision-hash"]
                    != set["status"]["updateRevision"],
                must_idle: idle.contains(&it.name.as_str()),
                is_forced: is_forced(&it.pod),
                is_replaced: false,
            }
        };
        self.0.iter().map(facts).collect()
    }

    /// Names these pods, and says why each is awaited.
    pub(super) fn explain(&self, ordinals: &[usize]) -> String {
        let explain = |it: &Member| {
            let reason = match (self.state(it), &it.probe) {
                (State::Gone, _) => "it is missing or terminates".into(),
                (State::Stopped, _) => "its container does not run".into(),
                (State::Idle, _) => "it is in maintenance".into(),
                (State::Unready, Probe::Failed(why) | Probe::Unreachable(why)) => {
                    format!("/readyz: {why}")
                }
                (State::Unready, _) => "it is not ready".into(),
                _ if has_condition(&it.pod, "Ready") => "Kubernetes has not replaced it".into(),
                _ => "its member is up, but the pod is not ready".to_owned(),
            };
            format!("{} ({reason})", it.name)
        };
        let all: Vec<_> = ordinals
            .iter()
            .filter_map(|it| self.0.get(*it))
            .map(explain)
            .collect();
        crate::text::printable(&all.join(", "))
    }
}
