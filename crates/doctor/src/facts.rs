//! What is known about one member, in the form that is sent to its peers and to `rusdctl`.

use crate::Result;
use crate::metrics::Metrics;
use crate::observed::{Chain, Exposure, Probe};
use crate::recent::Counts;
use prost::Message;
use rusd_proto::etcdserverpb::StatusResponse;
use rusd_proto::rusdpb::QuotaStatus;
use rusd_proto::text::key_text;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A member reports its fullest quotas, up to this number.
const QUOTAS_MAX: usize = 20;

/// The [`Details`] of the members, by ID.
pub type DetailsById = BTreeMap<u64, Details>;

/// Observations beyond a [`Probe`]. None means unknown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// Its recent calls and rejections.
    pub recent: Option<Counts>,
    /// The fullest of the enforced prefix quotas.
    pub quotas: Option<Vec<QuotaUse>>,
    /// The recorded peer URLs at which it cannot reach itself, each with the error.
    pub dead_peer_urls: Option<Vec<(String, String)>>,
    /// What a purge of etcd's package would delete, and the remedy. None also if it would delete nothing.
    pub purge_risk: Option<(String, String)>,
    /// The [traces](crate::tools::traces) around its data directory.
    pub tool_traces: Option<Vec<String>>,
    /// How data that is set aside leaves it short of space, and the remedy. None also if it does not.
    pub set_aside: Option<(String, String)>,
    /// What it knows to be wrong with other members, by name.
    pub peer_faults: Vec<(String, PeerFault)>,
    /// Each member of a second cluster in this one's place, with the remedy.
    pub rivals: Vec<(String, String)>,
    /// The IDs of the connected members to which a new connection fails.
    pub undialable: Vec<u64>,
    /// The IDs of the members to which a new connection fails because of a certificate.
    pub tls_refusals: Option<Vec<(u64, TlsRefusal)>>,
    /// The IDs of the members that accept a socket, but answer no request over TLS in time.
    pub tls_unverified: Vec<u64>,
    /// The number of its open client connections with a certificate, by the certificate's issuer.
    pub client_issuers: Option<BTreeMap<String, u64>>,
    /// The IDs of the members in whose names it accepts requests without a signature.
    pub open_names: Vec<u64>,
    /// Whether its release admits a member that cannot be called back.
    pub knows_admission: bool,
    /// The IDs of the members that reject its `--auto-membership-token`.
    pub other_tokens: Vec<u64>,
    /// The values in effect, by the name of their flag.
    pub settings: BTreeMap<String, String>,
    /// Whether its cluster went without the raise of the revision after a recovery, since this process started.
    pub skipped_raise: bool,
    /// The machine that it runs on, from its variable `NODE_NAME`.
    pub node: Option<String>,
    /// None also without `--auto-membership`.
    pub membership: Option<rusd_proto::rusdpb::MembershipStatus>,
    /// Why its client URL has failed, if another member was then asked to examine it and has responded.
    #[serde(skip)]
    pub relayed_after: Option<String>,
}

/// What a member knows to be wrong with a peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PeerFault {
    /// The two have committed different entries.
    Forked,
    /// A process with a copy of the peer's data calls.
    Copied,
    /// The connection fails with this error.
    Failed(String),
}

/// Which end of a new peer connection has rejected the other's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsRefusal {
    /// The member that dials, with this error.
    ByCaller(String),
    /// The member that listens. Only its log has the error.
    ByPeer,
}

impl TlsRefusal {
    /// Classifies the error of a caller's handshake. None if no certificate is the cause.
    pub fn of_handshake(error: &str) -> Option<Self> {
        match error.strip_prefix("tls: failed to verify certificate: ") {
            Some(cause) => Some(Self::ByCaller(cause.to_owned())),
            None => error
                .starts_with("remote error: tls: ")
                .then_some(Self::ByPeer),
        }
    }
}

/// The use of one bound of a prefix quota.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuotaUse {
    pub(crate) subject: String,
    pub(crate) used: u64,
    pub(crate) max: u64,
    pub(crate) is_bytes: bool,
}

impl QuotaUse {
    /// The fullest bounds of the enforced quotas.
    pub fn fullest(quotas: impl IntoIterator<Item = QuotaStatus>) -> Vec<Self> {
        let mut all = Vec::new();
        for status in quotas {
            let Some(quota) = status.quota.filter(|it| !it.dry_run) else {
                continue;
            };
            let bounds = [
                (status.bytes, quota.max_bytes, true),
                (status.keys, quota.max_keys, false),
            ];
            for (used, max, is_bytes) in bounds.into_iter().filter(|it| it.1 > 0) {
                let subject = subject("", &quota.prefix);
                all.push(Self {
                    subject,
                    used,
                    max,
                    is_bytes,
                });
            }
        }
        all.sort_by_key(|it| std::cmp::Reverse(it.percent()));
        all.truncate(QUOTAS_MAX);
        all
    }

    pub(crate) fn percent(&self) -> u128 {
        u128::from(self.used) * 100 / u128::from(self.max.max(1))
    }
}

/// Names the user of a policy, or its prefix if the user is empty.
pub fn subject(user: &str, prefix: &[u8]) -> String {
    let (kind, name) = match user {
        "" => ("prefix", prefix),
        user => ("user", user.as_bytes()),
    };
    // In a finding, backticks enclose a command.
    format!("{kind} \"{}\"", key_text(name).replace('`', r"\x60"))
}

/// A [`Probe`] with its certificates and details.
#[derive(Serialize, Deserialize)]
pub struct Facts {
    /// A marshalled `StatusResponse`.
    status: Vec<u8>,
    /// Why it is unhealthy.
    problem: Option<String>,
    metrics: String,
    command_line: Option<Vec<String>>,
    exposure: Option<Exposure>,
    certificates: Vec<Chain>,
    metrics_error: Option<String>,
    /// Empty if it is unknown.
    kind: String,
    details: Details,
}

impl Facts {
    /// The place of a chain does not name the member yet.
    pub fn new(probe: Probe, certificates: Vec<Chain>, details: Details) -> Self {
        Self {
            status: probe.status.encode_to_vec(),
            problem: probe.health.err(),
            metrics_error: probe.metrics.as_ref().err().cloned(),
            metrics: probe.metrics.unwrap_or_default().0,
            command_line: probe.command_line.ok(),
            exposure: probe.exposure,
            certificates,
            kind: probe.kind.unwrap_or_default().into(),
            details,
        }
    }

    /// The facts as the rules take them.
    pub fn observed(
        mut self,
        of: &rusd_proto::etcdserverpb::Member,
    ) -> Result<(Probe, Vec<Chain>, Details)> {
        let probe = Probe {
            endpoint: of.client_ur_ls.first().cloned().unwrap_or_default(),
            status: StatusResponse::decode(&self.status[..]).map_err(|error| error.to_string())?,
            health: self.problem.map_or(Ok(()), Err),
            metrics: self.metrics_error.map_or(Ok(Metrics(self.metrics)), Err),
            command_line: self
                .command_line
                .ok_or_else(|| "the member does not report it".into()),
            kind: ["rusd", "etcd"].into_iter().find(|it| *it == self.kind),
            exposure: self.exposure,
        };
        for chain in &mut self.certificates {
            chain.place = format!("{} of {}", chain.place, of.name);
        }
        Ok((probe, self.certificates, self.details))
    }
}
