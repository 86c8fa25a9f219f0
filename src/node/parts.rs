//! The configuration taken apart: what each part of the process is told.
//!
//! Each section goes to the one part that it is about, which takes it apart whole, without `..`. A setting that is
//! added to [`Config`] and forgotten by its part does not compile; one that is named there and not used is an unused
//! variable, and one that is passed on and not read is a field that nobody reads. Both are warnings, and warnings fail
//! the build.

use super::backup::BackupParts;
use super::bootstrap::BootstrapParts;
use super::{NodeError, millis, start_gate};
use arc_swap::ArcSwap;
use rusd_api::context::{Limits, Tunable};
use rusd_compactor::{AutoMode, CompactorConfig};
use rusd_consistency::Check;
use rusd_lease::LeaseConfig;
use rusd_members::version::ClusterVersion;
use rusd_mvcc::MvccConfig;
use rusd_net::tls::Connector;
use rusd_peer::Newcomer;
use rusd_peer::mixed::Visitor;
use rusd_process::metrics::Facts;
use rusd_raft::vetting::VettingConfig;
use rusd_settings::{
    AutoCompaction, Config, FeatureGates, Gate, Listen, MetricsDetail, ReportedVersion, Urls,
};
use rusd_watch::WatchConfig;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often the remaining time of leases is written down, with the gate LeaseCheckpoint (L-10).
const LEASE_CHECKPOINT_INTERVAL_MS: u64 = 5 * 60 * 1000;

/// Everything that is configured, by who needs it.
pub(crate) struct Parts {
    pub(crate) is_dev: bool,
    pub(crate) data_dir: PathBuf,
    /// The directory of the log, if it is not inside the data directory.
    pub(crate) wal_dir: Option<PathBuf>,
    pub(crate) listen: Listen,
    pub(crate) tls: rusd_settings::Tls,
    /// The address that connections to other members come from.
    pub(crate) local_address: Option<std::net::IpAddr>,
    pub(crate) metrics: MetricsDetail,
    pub(crate) memory_limit_bytes: Option<u64>,
    pub(crate) adopts_etcd_data: bool,
    pub(crate) has_console: bool,
    pub(crate) readyz_peer_links: bool,
    pub(crate) auto_membership: Option<rusd_settings::AutoMembership>,
    pub(crate) operations: (rusd_settings::Operations, rusd_settings::Values),
    pub(crate) node: NodeParts,
}

/// What the node is told.
pub(crate) struct NodeParts {
    pub(super) log: rusd_settings::RaftLog,
    pub(super) bootstrap: BootstrapParts,
    pub(crate) disk: rusd_disk::Settings,
    pub(super) actors: ActorParts,
    pub(super) requests: RequestParts,
    pub(super) auth: rusd_settings::Auth,
    pub(super) facts: Facts,
    pub(super) peers: PeerParts,
    pub(super) backup: Option<BackupParts>,
}

/// What the connections to other members are told.
pub(super) struct PeerParts {
    /// Where others reach this one.
    pub(super) urls: Vec<String>,
    /// The other members' URLs in `--initial-cluster`.
    pub(super) initial_urls: Vec<rusd_settings::EtcdUrl>,
    /// `--discovery-srv`.
    pub(super) srv_records: Option<rusd_settings::SrvRecords>,
    /// Whether members of etcd are taken for members.
    pub(super) takes_etcd: bool,
    /// As whom it comes to their client ports.
    pub(super) visitor: Visitor,
    /// Whether this member compares its data with that of the others before it serves.
    pub(super) compares_at_start: bool,
    /// The history ID of its data. 0 is unknown.
    pub(super) history: u64,
    /// `--initial-cluster-token`.
    pub(super) token: String,
    /// `--peer-compress-prefixes`.
    pub(super) compressed_prefixes: Vec<String>,
    /// What the listeners prove about a caller.
    pub(super) callers: rusd_peer::Callers,
}

/// What each actor is told.
pub(super) struct ActorParts {
    pub(super) raft: RaftParts,
    /// The starts are set once the disk is open.
    pub(super) vetting: VettingConfig,
    pub(super) mvcc: MvccConfig,
    /// None if their number follows the CPUs.
    pub(super) reader_threads: Option<usize>,
    pub(super) watch: WatchConfig,
    pub(super) lease: LeaseConfig,
    pub(super) compactor: CompactorConfig,
    /// The corruption checks that are enabled, and their intervals.
    pub(super) checks_ms: BTreeMap<Check, u64>,
    pub(super) members: MembersParts,
}

/// What Raft is told, beside what it finds on disk.
#[derive(Clone, Copy)]
pub(super) struct RaftParts {
    pub(super) heartbeat_ms: u64,
    pub(super) election_ms: u64,
    pub(super) pre_vote: bool,
    pub(super) initial_election_tick_advance: bool,
    pub(super) catch_up_entries: u64,
    pub(super) inline_append: bool,
    pub(super) priority_requests: bool,
    pub(super) read_lease: bool,
}

/// What this member says of itself.
pub(super) struct MembersParts {
    pub(super) name: String,
    pub(super) client_urls: Urls,
    pub(super) cluster_version: ClusterVersion,
    pub(super) leader_priority: u32,
}

/// What handlers of requests are told.
pub(super) struct RequestParts {
    pub(super) version: ReportedVersion,
    /// Whether the version is the operator's choice.
    pub(super) is_version_given: bool,
    /// That of the state machine, once the disk is open.
    pub(super) modes: rusd_state::ModeView,
    /// Likewise.
    pub(super) policies: rusd_state::policy::PolicyView,
    pub(super) limits: Limits,
    pub(super) usage: rusd_settings::Usage,
    pub(super) stop_serving_on_defragment: bool,
    pub(super) strict_reconfig_check: bool,
    pub(super) learners_max: u32,
}

impl Parts {
    /// Takes over the URLs that the listeners for clients got. Their ports replace each advertised port 0.
    pub(crate) fn listen_at(&mut self, [client_urls, http_urls]: [Urls; 2]) {
        let advertised = &mut self.node.actors.members.client_urls;
        *advertised = advertised.with_ports_of(&client_urls);
        (self.listen.client_urls, self.listen.client_http_urls) = (client_urls, http_urls);
    }

    /// Takes a configuration apart. The log and `InitialRoot` have read their settings before.
    #[rustfmt::skip]
    pub(crate) fn of(config: Config) -> Self {
        let (request_timeout, local_address) = (config.request_timeout(), config.local_address());
        let Config {
            member, listen, tls, cluster, raft, log, storage, compaction, limits, auth, watch, logging: _, operations,
            values, metrics, gates, reported_version, is_version_given, backup, usage, as_given: _, is_dev,
        } = config;
        let (has_console, memory_limit_bytes) = (listen.has_console, limits.memory_bytes);
        let auto_membership = cluster.auto_membership.clone();
        let readyz_peer_links = listen.readyz_peer_links || auto_membership.is_some();
        let rusd_settings::Member { name, data_dir, wal_dir, adopts_etcd_data } = member;
        let election_ms = millis(raft.election_timeout);
        let (limits, reader_threads, mvcc) = limit_parts(limits, election_ms, request_timeout, &gates);
        let facts = facts(reported_version, &limits, &gates);
        let members = members_parts(&name, &cluster, reported_version, raft.leader_priority);
        let copies = (raft.assumes_no_copy, raft.voting_copies.clone());
        let actors = ActorParts {
            vetting: vetting(raft.assumes_no_copy),
            raft: raft_parts(raft, &gates),
            mvcc,
            reader_threads: reader_threads.map(|it| it as usize),
            watch: watch_config(watch),
            lease: lease_config(election_ms, request_timeout, &gates),
            compactor: compactor_config(compaction),
            checks_ms: checks_ms(&cluster, &gates),
            members,
        };
        let requests = request_parts((reported_version, is_version_given), limits, usage, &cluster, &gates);
        let peers = peer_parts(&name, &cluster, (&listen, &tls), &gates);
        let (own_urls, archive) = (cluster.own_peer_urls(&name).clone(), backup.as_ref().map(|it| it.location.clone()));
        let gate = start_gate::Gate::new((name.clone(), own_urls), data_dir.clone(), adopts_etcd_data, archive);
        let node = NodeParts {
            backup: backup.map(|config| backup_parts(config, &requests)),
            disk: disk_settings(storage, &cluster, &requests.limits, log.compression, copies),
            log,
            bootstrap: bootstrap_parts(name, cluster, gate, &requests, &peers),
            actors,
            requests,
            auth,
            facts,
            peers,
        };
        Self {
            is_dev,
            data_dir,
            wal_dir,
            listen,
            tls,
            local_address,
            metrics,
            memory_limit_bytes,
            adopts_etcd_data,
            has_console,
            readyz_peer_links,
            auto_membership,
            operations: (operations, values),
            node,
        }
    }
}

impl NodeParts {
    pub(crate) fn start_gate(&self) -> Arc<start_gate::Gate> {
        self.bootstrap.gate.clone()
    }

    /// Takes a member without data through the start gate, before its data directory is created.
    pub(crate) async fn pass_start_gate(&mut self, connector: &Connector) -> Result<(), NodeError> {
        Ok(self.bootstrap.decide(connector).await?)
    }

    /// Has the backup continue the timeline that `--restore-if-empty` has claimed, if any.
    pub(crate) fn continue_claim(&mut self, claim_id: Option<u64>) {
        if let Some((backup, claim_id)) = self.backup.as_mut().zip(claim_id) {
            backup.claim_id = claim_id;
        }
    }
}

fn backup_parts(config: rusd_settings::Backup, requests: &RequestParts) -> BackupParts {
    BackupParts {
        config,
        claim_id: rand::random(),
        learners_max: requests.learners_max,
        lease_ttl_min_s: requests.limits.min_lease_ttl_s,
    }
}

fn disk_settings(
    storage: rusd_settings::Storage,
    cluster: &rusd_settings::Cluster,
    limits: &Limits,
    log_compression: Option<bool>,
    (assumes_no_copy, voting_copies): (bool, Vec<String>),
) -> rusd_disk::Settings {
    rusd_disk::Settings {
        assumes_no_copy,
        voting_copies,
        log_compression,
        storage,
        cluster: cluster.clone(),
        min_lease_ttl_s: limits.min_lease_ttl_s,
    }
}

fn bootstrap_parts(
    name: String,
    cluster: rusd_settings::Cluster,
    gate: start_gate::Gate,
    requests: &RequestParts,
    peers: &PeerParts,
) -> BootstrapParts {
    let newcomer = Newcomer {
        version: requests.version,
        takes_etcd: peers.takes_etcd,
        is_strict: cluster.strict_reconfig_check,
    };
    BootstrapParts {
        name,
        cluster,
        newcomer,
        is_version_given: requests.is_version_given,
        prepared: None,
        gate: Arc::new(gate),
        decided: None,
    }
}

fn facts(version: ReportedVersion, limits: &Limits, gates: &FeatureGates) -> Facts {
    Facts {
        version,
        quota_bytes: limits.tunable.load().quota_bytes,
        gates: gates.clone(),
    }
}

fn request_parts(
    (version, is_version_given): (ReportedVersion, bool),
    limits: Limits,
    usage: rusd_settings::Usage,
    cluster: &rusd_settings::Cluster,
    gates: &FeatureGates,
) -> RequestParts {
    RequestParts {
        version,
        is_version_given,
        modes: Default::default(),
        policies: Default::default(),
        limits,
        usage,
        stop_serving_on_defragment: gates.enabled(Gate::StopGrpcServiceOnDefrag),
        strict_reconfig_check: cluster.strict_reconfig_check,
        learners_max: cluster.learners_max,
    }
}

fn peer_parts(
    name: &str,
    cluster: &rusd_settings::Cluster,
    (listen, tls): (&Listen, &rusd_settings::Tls),
    gates: &FeatureGates,
) -> PeerParts {
    PeerParts {
        urls: cluster.own_peer_urls(name).to_strings(),
        initial_urls: (cluster.initial.members().filter(|it| it.0 != name))
            .flat_map(|it| it.1)
            .cloned()
            .collect(),
        srv_records: match &cluster.discovery {
            Some(rusd_settings::Discovery::Srv(records)) => Some(records.clone()),
            _ => None,
        },
        takes_etcd: gates.enabled(Gate::MixedCluster),
        visitor: Visitor {
            security: tls.client.clone(),
            user: cluster.compare_user.clone(),
        },
        compares_at_start: gates.enabled(Gate::InitialCorruptCheck),
        history: 0,
        callers: super::callers::of(listen, tls),
        token: cluster.token.clone(),
        compressed_prefixes: cluster.compressed_prefixes.clone(),
    }
}

fn checks_ms(cluster: &rusd_settings::Cluster, gates: &FeatureGates) -> BTreeMap<Check, u64> {
    let is_enabled = gates.enabled(Gate::CompactHashCheck);
    let compactions = is_enabled.then_some(cluster.compact_hash_check_interval);
    let checks = [
        (Check::Keys, cluster.corrupt_check_interval),
        (Check::Compactions, compactions),
        (Check::Etcd, compactions),
    ];
    let enabled = |(check, interval): (_, Option<_>)| Some((check, millis(interval?)));
    checks.into_iter().filter_map(enabled).collect()
}

fn vetting(has_no_copy: bool) -> VettingConfig {
    VettingConfig {
        has_no_copy,
        ..VettingConfig::default()
    }
}

fn raft_parts(raft: rusd_settings::Raft, gates: &FeatureGates) -> RaftParts {
    let rusd_settings::Raft {
        heartbeat_interval,
        election_timeout,
        pre_vote,
        initial_election_tick_advance,
        catch_up_entries,
        inline_append,
        read_mode,
        leader_priority: _,
        assumes_no_copy: _,
        voting_copies: _,
    } = raft;
    RaftParts {
        heartbeat_ms: millis(heartbeat_interval),
        election_ms: millis(election_timeout),
        pre_vote,
        initial_election_tick_advance,
        catch_up_entries,
        inline_append,
        priority_requests: gates.enabled(Gate::PriorityRequest),
        read_lease: read_mode == rusd_settings::ReadMode::Lease,
    }
}

/// The limits of requests, the number of reader threads, and what the state machine is told.
fn limit_parts(
    limits: rusd_settings::Limits,
    election_ms: u64,
    request_timeout: Duration,
    gates: &FeatureGates,
) -> (Limits, Option<u32>, MvccConfig) {
    let tunable = Arc::new(ArcSwap::from_pointee(tunable(&limits)));
    let rusd_settings::Limits {
        quota_bytes: _,
        nospace_clear_percent: _,
        reader_threads,
        max_txn_ops: _,
        max_request_bytes,
        warning_unary_request_duration: _,
        warning_apply_duration,
        memory_bytes: _,
    } = limits;
    let limits = Limits {
        min_lease_ttl_s: min_lease_ttl_s(election_ms),
        max_request_bytes: max_request_bytes as usize,
        tunable,
        request_timeout,
        warning_apply: warning_apply_duration,
        election_timeout: Duration::from_millis(election_ms),
    };
    let mvcc = MvccConfig {
        warning_apply: warning_apply_duration,
        auto_defragment: gates.auto_defrag(),
    };
    (limits, reader_threads, mvcc)
}

pub(super) fn tunable(limits: &rusd_settings::Limits) -> Tunable {
    Tunable {
        max_txn_ops: limits.max_txn_ops as usize,
        quota_bytes: limits.quota_bytes,
        nospace_clear_percent: limits.nospace_clear_percent,
        warning_unary_request: limits.warning_unary_request_duration,
    }
}

/// One and a half election timeouts, rounded up to seconds (L-01).
fn min_lease_ttl_s(election_ms: u64) -> i64 {
    i64::try_from((election_ms.saturating_mul(3) / 2).div_ceil(1000)).unwrap_or(i64::MAX)
}

fn watch_config(watch: rusd_settings::Watch) -> WatchConfig {
    let rusd_settings::Watch {
        progress_notify_interval,
        ring_bytes,
    } = watch;
    WatchConfig {
        progress_notify_interval,
        ring_bytes: usize::try_from(ring_bytes).unwrap_or(usize::MAX),
    }
}

fn lease_config(election_ms: u64, request_timeout: Duration, gates: &FeatureGates) -> LeaseConfig {
    let checkpoints = gates.enabled(Gate::LeaseCheckpoint);
    LeaseConfig {
        election_timeout_ms: election_ms,
        request_timeout_ms: millis(request_timeout),
        checkpoint_interval_ms: checkpoints.then_some(LEASE_CHECKPOINT_INTERVAL_MS),
        passes_times: gates.lease_handover(),
    }
}

pub(super) fn compactor_config(compaction: rusd_settings::Compaction) -> CompactorConfig {
    let rusd_settings::Compaction {
        auto,
        batch_limit,
        sleep_interval,
    } = compaction;
    CompactorConfig {
        auto: match auto {
            AutoCompaction::Off => AutoMode::Off,
            AutoCompaction::Periodic(retention) => AutoMode::Periodic {
                retention_ms: millis(retention),
            },
            AutoCompaction::Revisions(retained) => AutoMode::Revisions { retained },
        },
        batch_records: batch_limit as usize,
        pause_ms: millis(sleep_interval),
    }
}

fn members_parts(
    name: &str,
    cluster: &rusd_settings::Cluster,
    version: ReportedVersion,
    leader_priority: u32,
) -> MembersParts {
    MembersParts {
        leader_priority,
        name: name.to_owned(),
        client_urls: cluster.advertise_client_urls.clone(),
        cluster_version: ClusterVersion {
            major: 3,
            minor: version.minor().into(),
        },
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use std::ffi::OsString;

    fn actors(flags: &[&str]) -> ActorParts {
        match rusd_settings::load(flags.iter().map(OsString::from), std::iter::empty()).unwrap() {
            rusd_settings::Action::Serve(config, _) => Parts::of(*config).node.actors,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_number_of_readers_is_exact_only_if_it_is_given() {
        assert_eq!(actors(&[]).reader_threads, None);
        assert_eq!(actors(&["--reader-threads=2"]).reader_threads, Some(2));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("rusd.toml");
        for (value, expected) in [(2, None), (5, Some(5))] {
            std::fs::write(&file, format!("[rusd]\nreader-threads = {value}")).unwrap();
            assert_eq!(
                actors(&["--config", file.to_str().unwrap()]).reader_threads,
                expected
            );
        }
    }

    #[test]
    fn elections_and_the_ring_of_watches_are_what_the_flags_say() {
        let default = actors(&[]);
        assert!(default.raft.pre_vote);
        assert_eq!(default.watch.ring_bytes, 8 << 20);
        assert!(default.raft.initial_election_tick_advance);
        let given = actors(&[
            "--pre-vote=false",
            "--initial-election-tick-advance=false",
            "--watch-ring-bytes=7",
        ]);
        assert!(!given.raft.pre_vote);
        assert!(!given.raft.initial_election_tick_advance);
        assert_eq!(given.watch.ring_bytes, 7);
    }

    #[test]
    fn l_01_the_shortest_lease_is_one_and_a_half_election_timeouts() {
        for (election_ms, seconds) in [(1_000, 2), (2_000, 3), (333, 1), (50_000, 75)] {
            assert_eq!(min_lease_ttl_s(election_ms), seconds);
        }
    }
}
