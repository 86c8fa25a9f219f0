//! The hook that runs before the release's objects change. If it fails, they stay as they are.

use super::kubernetes::{Kubernetes, number};
use super::members::{Members, TEMPLATE, annotation};
use super::pause::Pause;
use super::plan::{self, State};
use super::{POLL_INTERVAL, jobs, pod_names, required, secrets, until_terminated};
use crate::cli::Settings;
use crate::{Result, resize};
use clap::ArgMatches;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// `kubectl rollout restart` adds this annotation to the template, and an upgrade keeps it.
const RESTARTED: &str = "kubectl.kubernetes.io/restartedAt";
/// A resize gets at least this long, however long the checks have waited. The Job's deadline allows for it.
const RESIZE_MIN: Duration = Duration::from_secs(10);

/// The templates refuse the same changes, but only where they can look up the ConfigMap.
async fn check_fixed_values(api: &Kubernetes, name: &str, args: &ArgMatches) -> Result<()> {
    let Some(map) = api
        .get(&api.core("configmaps", &format!("{name}-members")))
        .await?
    else {
        return Ok(());
    };
    let peers = map["data"]["RUSD_INITIAL_CLUSTER"].as_str();
    let peer = peers.and_then(|it| it.split(',').next());
    let directory = map["metadata"]["annotations"]["rusd/directory"].as_str();
    for (flag, installed, values) in [
        (
            "peer",
            peer,
            "peerTLS.enabled, headlessServiceName and clusterDomain",
        ),
        ("directory", directory, "persistence.directory"),
    ] {
        let new: &String = required(args, flag)?;
        if let Some(old) = installed.filter(|it| *it != new.as_str()) {
            return Err(format!(
                "the {flag} {old:?} would become {new:?}: keep {values} as installed. If the installed value is \
                 wrong, delete the ConfigMap {name}-members first"
            ));
        }
    }
    Ok(())
}

/// A rendering without a cluster cannot see the installed policy, and a sync would prune it.
async fn check_no_policy(api: &Kubernetes, name: &str) -> Result<()> {
    let policy = api
        .get(&api.network_policy(name))
        .await?
        .unwrap_or_default();
    // A user's own policy may have the same name.
    let (labels, app) = (&policy["metadata"]["labels"], "app.kubernetes.io/name");
    if labels["app.kubernetes.io/managed-by"] == "Helm"
        && !labels[app].is_null()
        && labels[app] == policy["spec"]["podSelector"]["matchLabels"][app]
    {
        return Err(format!(
            "the release has the NetworkPolicy {name}, but networkPolicy.enabled=auto has rendered none: set it to \
             true to keep the policy, or to false to remove it"
        ));
    }
    Ok(())
}

/// Waits until a rolling update would keep the quorum. Returns the StatefulSet or null, and how many members are up.
async fn check_quorum(
    api: &Kubernetes,
    args: &ArgMatches,
    began: Instant,
) -> Result<(Value, usize)> {
    let (name, replicas): (&String, u32) = (required(args, "NAME")?, *required(args, "replicas")?);
    let (hash, mut shown) = (required::<String>(args, "template")?, Vec::new());
    loop {
        let set = api.get(&api.stateful_set(name)).await?.unwrap_or_default();
        let ready = number(&set["status"]["readyReplicas"]);
        let members = Members::observe(api, pod_names(name, replicas)).await?;
        let (mut pods, installed) = (members.facts(&set), &set["spec"]["template"]);
        let is_edited = is_edited(&set);
        for (facts, member) in pods.iter_mut().zip(&members.0) {
            facts.is_outdated = facts.is_outdated && annotation(installed, TEMPLATE) == hash
                || is_edited
                || annotation(&member.pod, TEMPLATE) != hash
                || annotation(&member.pod, RESTARTED) != annotation(installed, RESTARTED);
        }
        // In a takeover, the pods run without a StatefulSet.
        let size = match set.is_null() {
            true => pods.len(),
            false => number(&set["spec"]["replicas"]),
        };
        let down = plan::obstacles(&pods, size);
        if down.is_empty() || args.get_flag("guarded") {
            let up = pods.iter().filter(|it| it.state == State::Ready).count();
            return Ok((set, ready.max(up)));
        }
        let awaited = members.explain(&down);
        if began.elapsed() >= *required::<Duration>(args, "timeout")? {
            return Err(format!(
                "a rolling update of {name} would cost its quorum: first repair {awaited}. If the repair needs the \
                 new values, upgrade with guardedRollout=true, which replaces the members that are down first, and \
                 the others one at a time"
            ));
        }
        if down != shown {
            eprintln!("Waiting for {awaited}, because a rolling update would cost the quorum.");
            shown = down;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a tool such as `kubectl set` has changed the pods' spec. An upgrade reverts that, although the hash stays.
fn is_edited(set: &Value) -> bool {
    let managers = set["metadata"]["managedFields"].as_array();
    managers.into_iter().flatten().any(|manager| {
        let owned = &manager["fieldsV1"]["f:spec"]["f:template"];
        let hash = &owned["f:metadata"]["f:annotations"][format!("f:{TEMPLATE}")];
        hash.is_null() && !owned["f:spec"].is_null()
    })
}

pub(super) async fn run(args: &ArgMatches) -> Result<String> {
    let (api, mut pause) = (Kubernetes::of_this_pod(*required(args, "timeout")?)?, None);
    // The Job's deadline sends SIGTERM, which must also end the pause.
    let result = until_terminated(prepare(&api, args, &mut pause)).await;
    if let (Err(_), Some(pause)) = (&result, &pause) {
        pause.undo().await;
    }
    result
}

async fn prepare<'a>(
    api: &'a Kubernetes,
    args: &'a ArgMatches,
    pause: &mut Option<Pause<'a>>,
) -> Result<String> {
    let (name, replicas): (&String, u32) = (required(args, "NAME")?, *required(args, "replicas")?);
    let (began, timeout): (_, Duration) = (Instant::now(), *required(args, "timeout")?);
    let wanted = serde_json::from_str(required::<String>(args, "secrets")?);
    let wanted =
        wanted.map_err(|error| format!("--secrets is not what the chart renders: {error}"))?;
    check_fixed_values(api, name, args).await?;
    if args.get_flag("no-policy") {
        check_no_policy(api, name).await?;
    }
    let (set, ready) = check_quorum(api, args, began).await?;
    // A rollback or a reverted commit can bring the value back after the recovery.
    if args.get_flag("forced") && ready > 1 {
        return Err(format!(
            "maintenance.forceNewCluster is set, but {ready} members of {name} are ready, and it could lose their \
             writes: unset it, or first put all members into maintenance.members"
        ));
    }
    let surplus = format!("{name}-{replicas}");
    if set.is_null() && api.get(&api.core("pods", &surplus)).await?.is_some() {
        return Err(format!(
            "replicas is {replicas}, but the pod {surplus} exists: install with the current number of members, and \
             resize afterwards"
        ));
    }
    secrets::provide(api, &wanted).await?;
    let was_running = jobs::delete_earlier(api, name, required::<String>(args, "job")?).await?;
    let (hash, is_guarded): (&String, _) = (required(args, "template")?, args.get_flag("guarded"));
    if was_running && !is_guarded {
        super::pause::undo_halt(api, name, hash, &set).await?;
    }
    if !is_guarded && let Some(needed) = Pause::if_needed(api, name, replicas, hash).await? {
        pause.insert(needed).begin().await?;
    }
    // An earlier Job or rolling update may have stopped a member since the check.
    let is_settled = set["status"]["updatedReplicas"] == set["spec"]["replicas"];
    if was_running || pause.is_some() || !is_settled {
        check_quorum(api, args, began).await?;
    }
    if set.is_null() {
        return Ok("No cluster is installed yet.\n".into());
    }
    let settings = Settings::of(args)?;
    // After `kubectl scale`, only the installed endpoints show the number of members.
    let installed = number(&set["spec"]["replicas"]).max(settings.endpoints.len());
    // An upgrade may be the repair of a cluster that is down. Only a shrink has to wait for that cluster.
    let mut output = "No member has to be removed.\n".to_owned();
    if (replicas as usize) < installed || (replicas as usize > installed && ready > 0) {
        let left = timeout.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
        let left = left.max(RESIZE_MIN.min(timeout));
        output = resize::until_removed(&settings, pod_names(name, replicas), left).await?;
    }
    // `OnDelete` forbids this field, and no apply removes what the API server has added to it.
    if is_guarded && !set["spec"]["updateStrategy"]["rollingUpdate"].is_null() {
        let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": null}}});
        api.patch(&api.stateful_set(name), &patch).await?;
    }
    Ok(output)
}
