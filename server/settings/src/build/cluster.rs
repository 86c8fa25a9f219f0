//! The cluster at its start, and how its members agree.

use super::{discovery, rule};
use crate::cluster::{Cluster, INITIAL_CLUSTER_DEFAULT, InitialCluster, NAME_DEFAULT};
use crate::discovery::Discovery;
use crate::error::ConfigError;
use crate::model::{Raft, RaftLog};
use crate::settings::{Settings, Warning};
use crate::url::Urls;
use std::time::Duration;

/// The longest election timeout that makes sense on a network of this planet.
const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// An election must leave room for a few lost heartbeats.
const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;
/// Peer timeouts below this would break connections that merely idle.
const PEER_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The smallest log file that still holds the largest default request.
const LOG_SEGMENT_BYTES_MIN: u64 = 1024 * 1024;
/// The log is cut by whole files and keeps at least two: larger ones cost disk and time at start, and save nothing.
const LOG_SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

pub(super) fn cluster(settings: &Settings, name: &str) -> Result<Cluster, ConfigError> {
    if settings.is_given("listen-client-urls")
        && !settings.is_given("advertise-client-urls")
        && !settings.from_etcd_file
    {
        return Err(rule(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ));
    }
    let advertised = |name: &str| -> Result<Urls, ConfigError> {
        let urls: Urls = settings.get(name)?;
        for url in &urls {
            url.check_advertised()
                .map_err(|reason| settings.bad(name, reason))?;
        }
        Ok(urls)
    };
    let advertise_client_urls = advertised("advertise-client-urls")?;
    let advertise_peer_urls = advertised("initial-advertise-peer-urls")?;
    if advertise_peer_urls.is_empty() {
        return Err(settings.bad("initial-advertise-peer-urls", "at least one URL is needed"));
    }
    let discovery = discovery::discovery(settings)?;
    let text: String = settings.get("initial-cluster")?;
    let follows_name =
        discovery.is_some() || text == INITIAL_CLUSTER_DEFAULT && name != NAME_DEFAULT;
    let initial = if follows_name {
        InitialCluster::one(name, advertise_peer_urls.clone())
    } else {
        InitialCluster::parse(&text).map_err(|reason| settings.bad("initial-cluster", reason))?
    };
    let token: String = settings.get("initial-cluster-token")?;
    Ok(Cluster {
        auto_membership: crate::membership::read(settings)?,
        compressed_prefixes: compressed_prefixes(settings)?,
        advertise_client_urls,
        advertise_peer_urls,
        initial,
        initial_state: settings.get("initial-cluster-state")?,
        token: match &discovery {
            Some(Discovery::Service(service)) => service.token.clone(),
            _ => token,
        },
        discovery,
        force_new: settings.get("force-new-cluster")?,
        overruled_stop: settings.get("overrule-other-cluster")?,
        strict_reconfig_check: settings.get("strict-reconfig-check")?,
        learners_max: learners_max(settings)?,
        corrupt_check_interval: settings.unless_zero("corrupt-check-time")?,
        compact_hash_check_interval: settings.get("compact-hash-check-time")?,
        compare_user: discovery::user(settings, "compare-user", "compare-password")?,
        follows_name,
    })
}

fn learners_max(settings: &Settings) -> Result<u32, ConfigError> {
    let learners_max: i64 = settings.get("max-learners")?;
    u32::try_from(learners_max).map_err(|_| settings.bad("max-learners", "it must be at least 0"))
}

fn compressed_prefixes(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let prefixes: Vec<String> = settings.get("peer-compress-prefixes")?;
    // A stray comma must not select all keys.
    let prefixes = prefixes.into_iter().filter(|it| !it.is_empty());
    Ok(prefixes
        .map(|it| if it == "*" { String::new() } else { it })
        .collect())
}

fn voting_copies(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let ids: Vec<String> = settings.get("vote-from-copy")?;
    let is_hex = |it: &str| it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    let is_id =
        |it: &String| (it.strip_prefix("copy-")).is_some_and(|it| it.len() == 8 && is_hex(it));
    if !ids.iter().all(is_id) {
        let remedy = "give the ID that the waiting member logs, such as copy-1a2b3c4d";
        return Err(settings.bad("vote-from-copy", remedy));
    }
    Ok(ids)
}

pub(super) fn raft(settings: &Settings) -> Result<Raft, ConfigError> {
    let heartbeat_ms = settings.get("heartbeat-interval")?;
    let election_ms = settings.get("election-timeout")?;
    for (name, value) in [
        ("heartbeat-interval", heartbeat_ms),
        ("election-timeout", election_ms),
    ] {
        if value == 0 {
            return Err(rule(format!("--{name} must be >0 (set to {value}ms)")));
        }
    }
    if heartbeat_ms * HEARTBEATS_PER_ELECTION_MIN > election_ms {
        return Err(rule(format!(
            "--election-timeout[{election_ms}ms] must be at least {HEARTBEATS_PER_ELECTION_MIN} times \
             --heartbeat-interval[{heartbeat_ms}ms]"
        )));
    }
    if election_ms > ELECTION_TIMEOUT_MS_MAX {
        return Err(rule(format!(
            "--election-timeout[{election_ms}ms] is too long: it may be at most {ELECTION_TIMEOUT_MS_MAX}ms"
        )));
    }
    Ok(Raft {
        read_mode: settings.get("read-mode")?,
        leader_priority: settings.get("leader-priority")?,
        assumes_no_copy: settings.get("assume-no-copy")?,
        voting_copies: voting_copies(settings)?,
        heartbeat_interval: Duration::from_millis(heartbeat_ms),
        election_timeout: Duration::from_millis(election_ms),
        pre_vote: settings.get("pre-vote")?,
        initial_election_tick_advance: settings.get("initial-election-tick-advance")?,
        catch_up_entries: settings.get("snapshot-catchup-entries")?,
        inline_append: settings.get("raft-inline-append")?,
    })
}

pub(super) fn log(settings: &Settings) -> Result<RaftLog, ConfigError> {
    let segment_bytes = settings.get("raft-log-segment-bytes")?;
    if !(LOG_SEGMENT_BYTES_MIN..=LOG_SEGMENT_BYTES_MAX).contains(&segment_bytes) {
        return Err(settings.bad(
            "raft-log-segment-bytes",
            format!(
                "choose a size from {LOG_SEGMENT_BYTES_MIN} to {LOG_SEGMENT_BYTES_MAX}; files that are there already \
                 are read whatever their size"
            ),
        ));
    }
    let compression: String = settings.get("raft-log-compression")?;
    Ok(RaftLog {
        compression: (compression != "auto").then(|| compression == "lz4"),
        segment_bytes,
        unsafe_no_fsync: settings.get("unsafe-no-fsync")?,
    })
}

/// Checks what only clusters of several members use: it must make sense all the same.
pub(super) fn check_peers(settings: &mut Settings) -> Result<(), ConfigError> {
    for name in ["raft-read-timeout", "raft-write-timeout"] {
        if settings.get::<Duration>(name)? < PEER_TIMEOUT_MIN {
            settings.warnings.push(Warning::new(format!(
                "--{name} is below its minimum of 5s and is raised to it"
            )));
        }
    }
    if settings.unless_zero("compact-hash-check-time")?.is_none() {
        return Err(rule("--compact-hash-check-time must be >0 (set to 0s)"));
    }
    if settings.get::<String>("discovery-fallback")? == "proxy" && !settings.from_etcd_file {
        return Err(settings.bad("discovery-fallback", "the etcd v2 proxy has been removed"));
    }
    Ok(())
}
