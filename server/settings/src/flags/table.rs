//! The rows: name, kind, default, what giving it does, what it is.

use super::Status::{NoEffect, NotBuilt, Works};
use super::{Flag, Section};
use crate::value::Kind::{
    Bool, Choice, Duration, Gates, Int, List, Origins, Text, Uint, Urls, Word,
};
use crate::{
    AuditFailure, InitialClusterState, LogFormat, LogLevel, MetricsDetail, ReadMode, RetentionMode,
    StorageEngine,
};

const CHECKPOINTS: &str =
    "the Raft log is truncated automatically, after a checkpoint or an engine flush";
const PEER_SILENCE: &str = "peer connections always time out after 5s without traffic";
const BATCHES: &str =
    "committed entries are written to the storage engine in batches, asynchronously";
const V2_DISCOVERY: &str = "v2 discovery, which etcd 3.7 has removed, is";
const NO_V2_DISCOVERY: &str = "there is no v2 discovery";
const TRACING: super::Status = if cfg!(feature = "otlp") {
    Works
} else {
    NotBuilt("distributed tracing (the cargo feature otlp) is")
};
const V2_DEPRECATION: &[&str] = &[
    "",
    "write-only",
    "write-only-skip-check",
    "write-only-drop-data",
    "gone",
];
const LOG_FORMATS: &[&str] = &[
    "",
    LogFormat::Auto.as_str(),
    LogFormat::Json.as_str(),
    LogFormat::Console.as_str(),
    LogFormat::Text.as_str(),
];
const ROTATION: &str =
    r#"{"maxsize":100,"maxage":0,"maxbackups":0,"localtime":false,"compress":false}"#;

/// Sections of rows `name, kind, default, status, help;`.
macro_rules! sections {
    ($($section:ident { $($name:literal, $kind:expr, $default:expr, $status:expr, $help:literal;)+ })+) => {
        &[$($(Flag {
            name: $name,
            section: Section::$section,
            kind: $kind,
            default: $default,
            status: $status,
            help: $help,
        }),+),+]
    };
}

pub(super) const TABLE: &[Flag] = sections! {
    Member {
        "name", Text, "default", Works, "Name of this member, as it appears in --initial-cluster.";
        "data-dir", Text, "", Works,
            "Path to the data directory, which is created with mode 0700. Empty: the member's name followed by .etcd.";
        "wal-dir", Text, "", Works, "Path to a separate directory for the Raft log. Empty: inside the data directory.";
        "snapshot-count", Uint(64), "10000", NoEffect(CHECKPOINTS),
            "Number of applied entries that trigger a snapshot to disk.";
        "snapshot-catchup-entries", Uint(64), "5000", Works,
            "Number of Raft log entries retained so that slow followers can catch up without a snapshot.";
        "heartbeat-interval", Uint(32), "100", Works, "Interval between Raft heartbeats, in milliseconds.";
        "election-timeout", Uint(32), "1000", Works,
            "Time without a leader before a member starts an election, in milliseconds. At least 5 heartbeat \
             intervals, and at most 50000.";
        "initial-election-tick-advance", Bool, "true", Works,
            "Shorten the first election timeout after startup, once enough members are connected.";
        "listen-peer-urls", Urls, "http://localhost:2380", Works, "URLs to listen on for peer connections.";
        "listen-client-urls", Urls, "http://localhost:2379", Works,
            "URLs to listen on for client connections: IP addresses, localhost or Unix sockets. Port 0 picks a free \
             port.";
        "listen-client-http-urls", Urls, "", Works,
            "URLs to listen on for HTTP clients. If set, --listen-client-urls serves only gRPC.";
        "max-snapshots", Uint(64), "5", NoEffect("there are no snapshot files to retain"),
            "Number of snapshot files to keep.";
        "max-wals", Uint(64), "5", NoEffect("Raft log files are recycled automatically"),
            "Number of WAL files to keep.";
        "memory-mlock", Bool, "false", Works,
            "Lock the process's memory so that it is not swapped out. Needs CAP_IPC_LOCK or an unlimited \
             RLIMIT_MEMLOCK.";
        "quota-backend-bytes", Int, "0", Works,
            "Data size above which the NOSPACE alarm is raised and writes are rejected. 0: 2 GiB. Negative: no limit.";
        "backend-bbolt-freelist-type", Text, "map", NoEffect("there is no bbolt file"),
            "Freelist type of the bbolt database.";
        "backend-batch-interval", Duration, "0s", NoEffect(BATCHES), "Maximum time between backend commits.";
        "backend-batch-limit", Int, "0", NoEffect(BATCHES), "Maximum number of operations per backend commit.";
        "max-txn-ops", Uint(32), "128", Works, "Maximum number of operations in a transaction.";
        "max-request-bytes", Uint(32), "1572864", Works, "Maximum size of a client request, in bytes.";
        "max-concurrent-streams", Uint(32), "4294967295", Works,
            "Maximum number of open streams per client connection.";
        "grpc-keepalive-min-time", Duration, "5s", Works, "Minimum interval between a client's keepalive pings.";
        "grpc-keepalive-interval", Duration, "2h", Works,
            "Interval at which the server pings an idle client. 0: never.";
        "grpc-keepalive-timeout", Duration, "20s", Works,
            "Time to wait for a reply to a keepalive ping before closing the connection. 0: no limit.";
        "socket-reuse-port", Bool, "false", Works, "Set SO_REUSEPORT on the listeners.";
        "socket-reuse-address", Bool, "false", Works, "Set SO_REUSEADDR on the listeners.";
        "enable-grpc-gateway", Bool, "true", Works, "Serve the JSON gateway.";
        "raft-read-timeout", Duration, "5s", NoEffect(PEER_SILENCE), "Read timeout for peer connections. At least 5s.";
        "raft-write-timeout", Duration, "5s", NoEffect(PEER_SILENCE),
            "Write timeout for peer connections. At least 5s.";
        "feature-gates", Gates, "", Works, "Feature gates to enable or disable, as A=true,B=false.";
    }
    Clustering {
        "initial-advertise-peer-urls", Urls, "http://localhost:2380", Works,
            "Peer URLs that this member advertises to other members. The member and cluster IDs are derived from \
             them.";
        "initial-cluster", Text, "default=http://localhost:2380", Works,
            "Initial members of the cluster, as name=url,name=url. Repeat a name to give it several URLs.";
        "initial-cluster-state", Choice(InitialClusterState::WORDS), InitialClusterState::New.as_str(), Works,
            "Whether a member with an empty data directory bootstraps a new cluster or joins an existing one.";
        "initial-cluster-token", Text, "etcd-cluster", Works,
            "Token from which the cluster and member IDs are derived. Use a different token for each cluster.";
        "advertise-client-urls", Urls, "http://localhost:2379", Works,
            "Client URLs that this member advertises. Required if --listen-client-urls is set.";
        "discovery", Text, "", NotBuilt(V2_DISCOVERY), "URL of a v2 discovery service.";
        "discovery-proxy", Text, "", NoEffect(NO_V2_DISCOVERY), "HTTP proxy for a v2 discovery service.";
        "discovery-fallback", Choice(&["exit", "proxy"]), "exit", NoEffect(NO_V2_DISCOVERY),
            "Action to take when v2 discovery fails.";
        "discovery-token", Text, "", Works,
            "Token that identifies the new cluster in the discovery service. Replaces --initial-cluster-token.";
        "discovery-endpoints", List, "", Works,
            "Endpoints of a running etcd or rusd cluster to use as the discovery service for bootstrap.";
        "discovery-dial-timeout", Duration, "2s", Works, "Timeout for connecting to the discovery service.";
        "discovery-request-timeout", Duration, "5s", Works, "Timeout for a request to the discovery service.";
        "discovery-keepalive-time", Duration, "2s", Works,
            "Interval between keepalive pings to the discovery service. Values below 10s act as 10s.";
        "discovery-keepalive-timeout", Duration, "6s", Works, "Timeout for a keepalive ping to the discovery service.";
        "discovery-insecure-transport", Bool, "true", Works, "Connect to the discovery service without TLS.";
        "discovery-insecure-skip-tls-verify", Bool, "false", Works,
            "Do not verify the discovery service's certificate.";
        "discovery-cert", Text, "", Works, "Path to the client certificate to present to the discovery service.";
        "discovery-key", Text, "", Works, "Path to the private key for --discovery-cert.";
        "discovery-cacert", Text, "", Works, "Path to the CA bundle that verifies the discovery service's certificate.";
        "discovery-user", Text, "", Works, "User name for the discovery service.";
        "discovery-password", Text, "", Works, "Password for --discovery-user.";
        "discovery-srv", Text, "", Works, "DNS domain whose SRV records list the initial members.";
        "discovery-srv-name", Text, "", Works, "Suffix of the SRV service name that --discovery-srv queries.";
        "strict-reconfig-check", Bool, "true", Works, "Reject membership changes that could cause quorum loss.";
        "pre-vote", Bool, "true", Works,
            "Run Raft's pre-vote phase, so that a partitioned member does not disrupt the leader when it reconnects.";
        "auto-compaction-mode", Word(RetentionMode::WORDS), RetentionMode::Periodic.as_str(), Works,
            "Whether --auto-compaction-retention is a duration or a number of revisions.";
        "auto-compaction-retention", Text, "0", Works,
            "History to keep: a duration, a number of hours, or a number of revisions. 0: no automatic compaction.";
        "v2-deprecation", Choice(V2_DEPRECATION), "write-only", NoEffect("there is no v2 store"),
            "Deprecation stage of the v2 store.";
    }
    Security {
        "cert-file", Text, "", Works, "Path to the TLS certificate for the client listeners.";
        "key-file", Text, "", Works, "Path to the private key for --cert-file.";
        "client-cert-file", Text, "", Works,
            "Path to the certificate to present to the client ports of etcd members in a mixed cluster. Empty: \
             --cert-file.";
        "client-key-file", Text, "", Works, "Path to the private key for --client-cert-file.";
        "client-cert-auth", Bool, "false", Works,
            "Require a valid certificate from every client. Needs --trusted-ca-file, and a URL with TLS unless all are \
             on loopback.";
        "client-crl-file", Text, "", Works, "Path to the revocation list (CRL) for client certificates.";
        "client-cert-allowed-hostname", List, "", Works, "Host names, one of which a client certificate must include.";
        "trusted-ca-file", Text, "", Works, "Path to the CA bundle that verifies client certificates.";
        "auto-tls", Bool, "false", Works, "Generate a self-signed certificate for the client listeners.";
        "peer-cert-file", Text, "", Works, "Path to the TLS certificate for peer connections.";
        "peer-key-file", Text, "", Works, "Path to the private key for --peer-cert-file.";
        "peer-client-cert-file", Text, "", Works,
            "Path to the certificate for outgoing peer connections. Empty: --peer-cert-file.";
        "peer-client-key-file", Text, "", Works, "Path to the private key for --peer-client-cert-file.";
        "peer-client-cert-auth", Bool, "false", Works, "Require a valid certificate on every incoming peer connection.";
        "peer-trusted-ca-file", Text, "", Works, "Path to the CA bundle that verifies peer certificates.";
        "peer-crl-file", Text, "", Works, "Path to the revocation list (CRL) for peer certificates.";
        "peer-cert-allowed-cn", List, "", Works, "Common names (CN) allowed in peer certificates.";
        "peer-cert-allowed-hostname", List, "", Works, "Host names, one of which a peer certificate must include.";
        "peer-auto-tls", Bool, "false", Works, "Generate a self-signed certificate for peer connections.";
        "peer-skip-client-san-verification", Bool, "false", Works,
            "Do not check that a peer certificate's SANs match the source address of the connection.";
        "self-signed-cert-validity", Uint(32), "1", Works,
            "Validity of the certificates that --auto-tls and --peer-auto-tls generate, in years.";
        "cipher-suites", List, "", Works, "TLS cipher suites to allow.";
        "tls-min-version", Word(&["", "TLS1.2", "TLS1.3"]), "TLS1.2", Works, "Minimum TLS version.";
        "tls-max-version", Word(&["", "TLS1.2", "TLS1.3"]), "", Works, "Maximum TLS version.";
        "cors", Origins, "", Works,
            "Origins of other web pages that may call the HTTP endpoints, as SCHEME://HOST:PORT. Empty: none. *: all.";
        "host-whitelist", List, "*", Works, "Host header values allowed in HTTP requests without TLS. * or empty: all.";
        "auth-token", Text, "simple", Works,
            "Type of auth token: simple, or jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m.";
        "bcrypt-cost", Uint(32), "10", Works, "Cost factor for hashing passwords with bcrypt.";
        "auth-token-ttl", Uint(32), "300", Works, "Time after which an unused simple token expires, in seconds.";
    }
    Monitoring {
        "enable-pprof", Bool, "false", Works,
            "Serve profiles of CPU time by thread and memory by category at /debug/pprof/.";
        "metrics", Text, MetricsDetail::Basic.as_str(), Works,
            "Level of detail of the metrics: basic, or extensive to add gRPC latency histograms.";
        "listen-metrics-urls", Urls, "", Works, "URLs to listen on for metrics and health checks only.";
        "usage-tracking", Bool, "true", Works,
            "Count requests by prefix and by client, for rusdctl top and clients. Sizes by prefix need no counts.";
        "usage-metrics", Uint(32), "0", Works,
            "Export this many of the top clients and prefixes as metrics, at most 100. They name keys and users, and \
             /metrics needs no login. 0: none.";
        "usage-metrics-prefixes", List, "/", Works, "Prefixes whose children --usage-metrics exports, at most 8.";
        "logger", Word(&["zap"]), "zap", Works, "Logger to use. Only zap is supported.";
        "log-outputs", List, "default", Works,
            "Log destinations: stderr, stdout, systemd/journal or file paths. default means stderr and cannot be \
             combined with others. The prefixes nonblock: and file:// are accepted.";
        "log-level", Choice(LogLevel::WORDS), LogLevel::Info.as_str(), Works, "Minimum level of messages to log.";
        "log-format", Word(LOG_FORMATS), LogFormat::Auto.as_str(), Works,
            "Log format: json, console (tab-separated, as in etcd) or text (key=value). auto is short lines on a \
             terminal whose window has a size and on the standard error of --dev, and json everywhere else.";
        "enable-log-rotation", Bool, "false", Works, "Rotate the log file. Requires exactly one file in --log-outputs.";
        "log-rotation-config-json", Text, ROTATION, Works,
            "Log rotation settings: maxsize in MB, maxage in days, and maxbackups as a number of files (0: no limit). \
             Times are UTC.";
        "warning-unary-request-duration", Duration, "300ms", Works,
            "Log a warning for unary requests that take longer than this, up to 100 a second.";
        "warning-apply-duration", Duration, "100ms", Works,
            "Log a warning for each entry that takes longer than this to apply, and the steps of each slower request.";
        "enable-distributed-tracing", Bool, "false", TRACING,
            "Export a span for each sampled request, using OTLP over gRPC.";
        "distributed-tracing-address", Text, "localhost:4317", Works, "Address of the OpenTelemetry collector.";
        "distributed-tracing-service-name", Text, "etcd", Works, "Service name in traces.";
        "distributed-tracing-instance-id", Text, "", Works, "Service instance ID in traces.";
        "distributed-tracing-sampling-rate", Int, "0", Works, "Number of requests to trace per million.";
    }
    Features {
        "corrupt-check-time", Duration, "0s", Works,
            "Interval at which the leader compares the hashes of all members' keys. 0: never.";
        "compact-hash-check-time", Duration, "1m", Works,
            "Interval at which the leader compares the members' compaction hashes, leases, members and alarms.";
        "compaction-batch-limit", Int, "1000", Works, "Maximum number of revisions removed per compaction batch.";
        "compaction-sleep-interval", Duration, "10ms", Works, "Pause between compaction batches.";
        "watch-progress-notify-interval", Duration, "10m", Works,
            "Interval between progress notifications to idle watches that request them.";
        "bootstrap-defrag-threshold-megabytes", Uint(32), "0", Works,
            "Defragment at startup if that frees at least this many megabytes. 0: never.";
        "max-learners", Int, "1", Works,
            "Maximum number of learners in the cluster. Set the same value on all members.";
        "downgrade-check-time", Duration, "5s", NoEffect("the leader detects a finished downgrade immediately"),
            "Interval between checks of a downgrade in progress.";
        "force-new-cluster", Bool, "false", Works,
            "Remove all other members and start a single-member cluster from this member's data. It acts again only \
         after a start without it.";
        "unsafe-no-fsync", Bool, "false", Works,
            "Do not sync writes to disk. A power failure can then lose acknowledged writes.";
    }
    Rusd {
        "adopt-etcd-data", Bool, "false", Works,
            "If the data directory is that of a stopped etcd member, convert it and continue as the same member. If \
             it is empty, refuse to bootstrap a cluster. A directory that etcd's snapshot \
             restore has just made is converted without this flag.";
        "storage-engine", Choice(StorageEngine::WORDS), StorageEngine::Auto.as_str(), Works,
            "Storage engine. store has bounded memory use and compresses data. redb is also bounded. sled keeps the \
             working set in memory. auto: the engine that created the data directory, or store for a new one.";
        "memory-limit", Text, "", Works,
            "Memory that the member may use, such as 512MiB or 2GB; at least 128MiB. Pools, queues and caches are \
             sized from it, and writes that add data are rejected near it. The cgroup's limit or the host's memory \
             applies if it is lower, or if this is empty.";
        "engine-cache-bytes", Uint(64), "0", Works,
            "Size of the storage engine's cache. 0: a share of the memory limit (see --memory-limit): 1/256 for \
             store and redb, and 1/4 for sled. That is at least 4 MiB, and at most 1 GiB. sled uses more if the \
             working set is larger.";
        "engine-persist-bytes", Uint(64), "67108864", Works,
            "Flush the storage engine after this many bytes are written, so that the Raft log can be truncated.";
        "engine-persist-interval", Duration, "5s", Works,
            "Flush the storage engine after it has been idle for this long.";
        "checkpoint-interval", Duration, "24h", Works,
            "Maximum time between checkpoints. A checkpoint is a compressed copy of the data, used with the Raft log \
             to rebuild damaged storage at startup. Only single-member clusters keep one. 0: no checkpoints, so \
             damaged storage must be restored from a backup.";
        "raft-inline-append", Bool, "true", Works,
            "Write a sole voter's small Raft log batches on the Raft thread, and let a follower's Raft thread wait for \
             a disk that syncs within 0.25 ms. That saves thread wakeups.";
        "read-mode", Word(ReadMode::WORDS), ReadMode::Index.as_str(), Works,
            "How the leader confirms a linearizable read. index: with a round trip to a quorum. lease: without one, \
             while a quorum of voters has this setting. It assumes that their clock rates differ by at most 20%.";
        "leader-priority", Uint(32), "0", Works,
            "Leadership moves to the healthy, caught-up member with the highest priority. It does not move between \
             members of equal priority.";
        "auto-membership", Bool, "false", Works,
            "Bootstrap, join and replace members automatically. --initial-cluster lists the intended members, and \
             --initial-cluster-state is ignored. `rusdctl resize` changes the size.";
        "auto-membership-token", Text, "", Works,
            "Secret that all members share. Needed unless the peer URLs are on loopback, or --peer-client-cert-auth \
             verifies them against --peer-trusted-ca-file.";
        "auto-membership-discovery", Urls, "", Works,
            "Peer URL whose host name resolves to all members. A member without data asks each of its addresses.";
        "auto-membership-timeout", Duration, "0s", Works,
            "How long a member must be silent before a process of its name replaces it. 0: 5s, or twice \
             --election-timeout if that is longer.";
        "raft-log-segment-bytes", Uint(64), "33554432", Works, "Size of each Raft log file, from 1 MiB to 1 GiB.";
        "raft-log-compression", Word(&["auto", "lz4", "none"]), "auto", Works,
            "Compression of large Raft log records. auto: a log keeps its format, and a new one is compressed \
             unless that of another rusd member is not.";
        "reader-threads", Uint(32), "2", Works, "Threads for large reads. Unless given, they grow with the CPUs.";
        "watch-ring-bytes", Uint(64), "8388608", Works,
            "Size of the in-memory buffer of recent events, from which watches catch up without reading the storage \
             engine.";
        "nospace-clear-percent", Uint(32), "0", Works,
            "Disarm this member's NOSPACE alarm when the data is down to this percentage of the quota. At most 95. 0: \
             never disarm it automatically.";
        "backup-url", Text, "", Works,
            "Back up continuously to this archive: file:///DIRECTORY, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or \
             gs://BUCKET/PREFIX. Set the same value on all members. Empty: no backup.";
        "backup-interval", Duration, "1s", Works, "Interval between uploads of committed changes, from 10ms to 1h.";
        "backup-retention", Duration, "168h", Works,
            "How far back in time the archive can restore. 0: for ever. The longest value among the members applies.";
        "backup-recipient", List, "", Works, "Encrypt the backup to these age public keys. Empty: no encryption.";
        "restore-if-empty", Bool, "false", Works,
            "Restore a single-member cluster from --backup-url if the data directory is empty. The old process must be \
             dead. An unreadable archive stops the start. With --auto-membership, all members restore together.";
        "backup-identity", Text, "", Works,
            "Path to the age private key for --restore-if-empty and --backup-verify-interval. For several files, \
             repeat the flag, or give one path per line.";
        "backup-verify-interval", Duration, "24h", Works,
            "Interval at which one member runs a test restore and compares the result with its own data. 0: never.";
        "enable-console", Bool, "true", Works, "Serve the web console at /ui/ wherever the JSON gateway is served.";
        "readyz-peer-links", Bool, "false", Works,
            "After a start, fail /readyz for up to 60s until the other voters are linked. Always on with \
             --auto-membership.";
        "peer-compress-prefixes", List, "", Works,
            "Key prefixes whose puts and transactions this member compresses when it sends them to peers. *: all keys. \
             Leave out secrets: compressed lengths can reveal content.";
        "assume-no-copy", Bool, "false", Works,
            "State that no copy of this member's data runs. Peers then accept it without a call back or a quorum, as \
             etcd does. If a copy runs, writes can be lost.";
        "overrule-other-cluster", Text, "", Works,
            "The code that this member printed when it stopped for another cluster. The member then starts with its \
             data. Each code acts once. If the other cluster runs, both accept writes.";
        "vote-from-copy", List, "", Works,
            "Let a member whose files are a copy vote without waiting for every voter. Give the ID from its log, such \
             as copy-1a2b3c4d. It acts on that copy only. Writes since the copy can be lost.";
        "initial-root-password-file", Text, "", Works,
            "Path to a file with root's password. If the store was never written, create that user and enable \
             authentication before serving any client. Any other store stays as it is. Set it on all members.";
        "audit-log", Text, "", Works,
            "Path to the audit log, which records the user, operation and keys of each request, but no values. Empty: \
             no audit log.";
        "audit-users", List, "", Works,
            "Audit only these users. Requests without a known user are always audited. Empty: all users.";
        "audit-prefixes", List, "", Works,
            "Audit only keys with these prefixes. Requests without keys are always audited. Empty: all keys.";
        "audit-on-failure", Choice(AuditFailure::WORDS), AuditFailure::Drop.as_str(), Works,
            "Action while the audit log cannot be written: drop records and count them, or refuse the requests that \
             would be audited.";
        "audit-rotation-config-json", Text, r#"{"maxsize":100,"maxbackups":10}"#, Works,
            "Audit log rotation settings, in the format of --log-rotation-config-json.";
        "compare-user", Text, "", Works,
            "User with the root role that this member uses to read users and snapshots from etcd members in a mixed \
             cluster.";
        "compare-password", Text, "", Works, "Password for --compare-user.";
        "report-version", Text, "", Works,
            "The etcd version that this member reports to clients and peers: 3.5.x, 3.6.x or 3.7.x. If it is empty, \
             that is 3.7.1, or the cluster's version for a member that was adopted from etcd or has joined an older \
             cluster.";
    }
};
