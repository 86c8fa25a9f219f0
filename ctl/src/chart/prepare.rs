//! The hook that runs before the release's objects change. If it fails, they stay as they are.

use super::kubernetes::{Kubernetes, number};
use super::{pod_names, required, secrets};
use crate::cli::Settings;
use crate::{Result, resize};
use clap::ArgMatches;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The grace period of a hook's pod. One that remains for longer is on a node that has failed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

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

/// The Job of an interrupted upgrade keeps running. It would stop members during the resize, and then undo it.
async fn stop_rollout(api: &Kubernetes, name: &str) -> Result<()> {
    let path = api.job(&format!("{name}-rollout"));
    let job = api.get(&path).await?.unwrap_or_default();
    if number(&job["status"]["active"]) == 0 {
        return Ok(());
    }
    eprintln!("Stopping the Job {name}-rollout of an earlier upgrade.");
    api.delete_with_pods(&path).await?;
    let began = Instant::now();
    while began.elapsed() < STOP_TIMEOUT && api.get(&path).await?.is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) async fn run(args: &ArgMatches) -> Result<String> {
    let (name, replicas): (&String, u32) = (required(args, "NAME")?, *required(args, "replicas")?);
    let timeout: Duration = *required(args, "timeout")?;
    let wanted = serde_json::from_str(required::<String>(args, "secrets")?);
    let wanted =
        wanted.map_err(|error| format!("--secrets is not what the chart renders: {error}"))?;
    let api = Kubernetes::of_this_pod()?;
    check_fixed_values(&api, name, args).await?;
    let set = api.get(&api.stateful_set(name)).await?;
    let ready = set
        .as_ref()
        .map_or(0, |it| number(&it["status"]["readyReplicas"]));
    // A rollback or a reverted commit can bring the value back after the recovery.
    if args.get_flag("forced") && ready > 1 {
        return Err(format!(
            "maintenance.forceNewCluster is set, but {ready} members of {name} are ready, and it could lose their \
             writes: unset it, or first put all members into maintenance.members"
        ));
    }
    secrets::provide(&api, &wanted).await?;
    let Some(set) = set else {
        return match api
            .get(&api.core("pods", &format!("{name}-{replicas}")))
            .await?
        {
            None => Ok("No cluster is installed yet.\n".into()),
            Some(_) => Err(format!(
                "replicas is {replicas}, but the pod {name}-{replicas} exists: install with the current number of \
                 members, and resize afterwards"
            )),
        };
    };
    let settings = Settings::of(args)?;
    // After `kubectl scale`, only the installed endpoints show the number of members.
    let installed = number(&set["spec"]["replicas"]).max(settings.endpoints.len());
    // An upgrade may be the repair of a cluster that is down. Only a shrink has to wait for that cluster.
    let mut output = "No member has to be removed.\n".to_owned();
    if (replicas as usize) < installed || (replicas as usize > installed && ready > 0) {
        stop_rollout(&api, name).await?;
        output = resize::until_removed(&settings, pod_names(name, replicas), timeout).await?;
    }
    // The API server has added this default, which no apply removes and which `OnDelete` forbids.
    if !set["spec"]["updateStrategy"]["rollingUpdate"].is_null() {
        let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": null}}});
        api.patch(&api.stateful_set(name), &patch).await?;
    }
    Ok(output)
}
