//! Follows the update of a StatefulSet, and removes the pods that the plan names.

use super::kubernetes::{Kubernetes, Removal, number, string};
use super::members::{Members, TEMPLATE, annotation, in_maintenance, is_forced};
use super::plan::{self, Pod, State, Step};
use super::{POLL_INTERVAL, REPLICAS_MAX, pause, pod_names};
use crate::cli::Settings;
use crate::{Result, resize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Only a template that keeps changing has its pods replaced more often.
const REPLACEMENTS_MAX: usize = 100;
/// For a resize that may not reach the members, and the pause before the next one.
const RESIZE_ATTEMPT: Duration = Duration::from_secs(10);
/// An observation that takes this long has waited for the API server.
const OUTAGE: Duration = Duration::from_secs(10);

/// One observation.
struct Seen {
    set: Value,
    members: Members,
    pods: Vec<Pod>,
}

impl Seen {
    fn template(&self) -> &Value {
        &self.set["spec"]["template"]
    }

    fn revision(&self) -> &Value {
        &self.set["status"]["updateRevision"]
    }

    fn step(&self) -> Step {
        match self.pods.iter().any(|it| it.must_idle) {
            true => plan::next_in_maintenance(&self.pods, is_forced(self.template())),
            false => plan::next(
                &self.pods,
                self.set["spec"]["updateStrategy"]["type"] == "OnDelete",
            ),
        }
    }
}

/// What a rollout remembers between observations.
struct Progress {
    /// The revision that each replaced or suspect pod has got.
    replaced: BTreeMap<usize, Value>,
    updated: usize,
    replacements: usize,
    since: Instant,
    last_resize: Option<Instant>,
    is_resized: bool,
    has_resumed: bool,
}

impl Progress {
    fn count_replacement(&mut self) {
        (self.since, self.replacements) = (Instant::now(), self.replacements + 1);
    }

    /// Marks the replaced pods, and counts what Kubernetes has replaced.
    fn review(&mut self, seen: &mut Seen) {
        let revision = seen.revision().clone();
        for (ordinal, pod) in seen.pods.iter_mut().enumerate() {
            pod.is_replaced = self.replaced.get(&ordinal) == Some(&revision);
        }
        let updated = seen.pods.iter().filter(|it| !it.is_outdated).count();
        if std::mem::replace(&mut self.updated, updated) != updated {
            self.count_replacement();
        }
    }
}

pub(super) enum Outcome {
    Ready,
    /// All members are ready, but the resize could not reach them, for this reason.
    Unconfirmed(String),
    /// With the names of the pods.
    InMaintenance(String),
}

pub(super) struct Rollout<'a> {
    pub(super) api: &'a Kubernetes,
    pub(super) settings: &'a Settings,
    pub(super) name: &'a str,
    /// The hash of the template to roll out.
    pub(super) template: &'a str,
    pub(super) evicts: bool,
    /// Each replacement starts it again.
    pub(super) timeout: Duration,
}

impl Rollout<'_> {
    /// None until the status is that of the wanted template, and the pods beyond `replicas` are gone.
    async fn observe(&self) -> Result<Option<Seen>> {
        let set = self
            .api
            .get(&self.api.stateful_set(self.name))
            .await?
            .unwrap_or_default();
        let replicas = set["spec"]["replicas"]
            .as_i64()
            .unwrap_or(0)
            .clamp(0, REPLICAS_MAX);
        let names = pod_names(self.name, replicas.try_into().unwrap_or(0));
        if names.is_empty()
            || set["status"]["observedGeneration"] != set["metadata"]["generation"]
            || number(&set["status"]["replicas"]) > names.len()
            || self.template != annotation(&set["spec"]["template"], TEMPLATE)
        {
            return Ok(None);
        }
        let members = Members::observe(self.api, names).await?;
        Ok(Some(Seen {
            pods: members.facts(&set),
            set,
            members,
        }))
    }

    /// Makes one attempt, because a later one needs a new observation.
    async fn remove(&self, seen: &Seen, ordinal: usize) -> Result<()> {
        let member = &seen.members.0[ordinal];
        let (name, uid) = (&member.name, string(&member.pod["metadata"]["uid"]));
        let remove = async |how| self.api.remove_pod(name, uid, how).await;
        if self.evicts && plan::needs_eviction(&seen.pods[ordinal]) {
            let Err(failure) = remove(Removal::Evict).await else {
                return Ok(());
            };
            let is_moot = |now: Seen| {
                now.revision() == seen.revision() && plan::may_ignore_budget(&now.pods, ordinal)
            };
            if !failure.is_from_budget() || !self.observe().await?.is_some_and(is_moot) {
                return Err(format!("the eviction of {name} ({})", failure.reason));
            }
        }
        remove(Removal::Delete)
            .await
            .map_err(|it| format!("the deletion of {name} ({})", it.reason))
    }

    async fn resize(&self, seen: &Seen, timeout: Duration) -> Result<String> {
        let names = seen.members.0.iter().map(|it| it.name.clone());
        resize::until_removed(self.settings, names.collect(), timeout).await
    }

    async fn try_resize(&self, seen: &Seen) -> Result<String> {
        let result = self.resize(seen, RESIZE_ATTEMPT).await;
        result.inspect_err(|error| eprintln!("The member list is not confirmed: {error}."))
    }

    async fn finish(&self, seen: &Seen, is_resized: bool) -> Result<Outcome> {
        let idle = in_maintenance(seen.template());
        if !idle.is_empty() {
            return Ok(Outcome::InMaintenance(idle.join(", ")));
        }
        match (is_resized, seen.members.is_cut_off()) {
            (true, _) => Ok(Outcome::Ready),
            (_, false) => self
                .resize(seen, self.timeout)
                .await
                .map(|_| Outcome::Ready),
            _ => Ok(self
                .try_resize(seen)
                .await
                .map_or_else(Outcome::Unconfirmed, |_| Outcome::Ready)),
        }
    }

    /// New pods join only after a resize, which `prepare` cannot request while the cluster is down. Outdated members
    /// may have other TLS settings, so only `finish` fails for a resize.
    async fn admit_new_pods(&self, seen: &Seen, progress: &mut Progress) {
        let any = |filter: fn(&Pod) -> bool| seen.pods.iter().any(filter);
        let is_current = !any(|it| it.is_outdated) && !seen.members.is_cut_off();
        if !progress.is_resized
            && any(|it| it.state == State::Ready)
            && any(|it| it.state == State::Unready && !it.is_outdated)
            && !any(|it| it.must_idle || it.is_forced)
            && (is_current || progress.since.elapsed() >= RESIZE_ATTEMPT)
            && progress
                .last_resize
                .is_none_or(|it| it.elapsed() >= RESIZE_ATTEMPT)
        {
            progress.is_resized = self.try_resize(seen).await.is_ok() && is_current;
            progress.last_resize = Some(Instant::now());
        }
    }

    async fn replace(
        &self,
        seen: &Seen,
        ordinals: Vec<usize>,
        progress: &mut Progress,
    ) -> Result<()> {
        for ordinal in ordinals {
            self.remove(seen, ordinal).await?;
            eprintln!("Replacing {}-{ordinal}.", self.name);
            progress.replaced.insert(ordinal, seen.revision().clone());
            progress.count_replacement();
        }
        Ok(())
    }

    pub(super) async fn run(&self) -> Result<Outcome> {
        let (name, timeout, mut shown) = (self.name, self.timeout, String::new());
        let mut progress = Progress {
            replaced: BTreeMap::new(),
            updated: 0,
            replacements: 0,
            since: Instant::now(),
            last_resize: None,
            is_resized: false,
            has_resumed: false,
        };
        while progress.replacements < REPLACEMENTS_MAX {
            let began = Instant::now();
            let mut awaited = Some(format!(
                "the StatefulSet {name} to have its template and its number of pods"
            ));
            let seen = self.observe().await?;
            // No pod can be created while the API server is away.
            if began.elapsed() >= OUTAGE {
                progress.since += began.elapsed();
            }
            if let Some(mut seen) = seen {
                // Only once, because a later pause is an operator's.
                if !std::mem::replace(&mut progress.has_resumed, true) {
                    pause::resume(self.api, name, &seen.set).await;
                }
                progress.review(&mut seen);
                awaited = match seen.step() {
                    Step::Done => return self.finish(&seen, progress.is_resized).await,
                    Step::Replace(ordinals) => {
                        self.replace(&seen, ordinals, &mut progress).await.err()
                    }
                    Step::Await(ordinals) => {
                        let suspects = plan::suspects(&seen.pods).into_iter();
                        progress
                            .replaced
                            .extend(suspects.map(|it| (it, seen.revision().clone())));
                        self.admit_new_pods(&seen, &mut progress).await;
                        Some(seen.members.explain(&ordinals))
                    }
                };
            }
            match awaited {
                Some(awaited) if began.duration_since(progress.since) >= timeout => {
                    return Err(format!(
                        "the rollout has waited {timeout:?} for {awaited}. It stops no other pod. Correct the cause \
                         or raise hooks.timeoutSeconds, and upgrade again"
                    ));
                }
                Some(awaited) if awaited != shown => {
                    eprintln!("Waiting for {awaited}.");
                    shown = awaited;
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(format!(
            "the pods of {name} keep being replaced: stop what changes its template"
        ))
    }
}
