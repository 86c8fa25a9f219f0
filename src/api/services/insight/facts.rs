//! What a member reports about itself for a diagnosis.

use crate::api::Api;
use crate::api::services::maintenance::Maintenance;
use prost::Message;
use rusd_doctor::etcd_size::RECORDS_METRIC;
use rusd_doctor::metrics::Metrics;
use rusd_doctor::observed::{
    Chain, Exposure, METRIC_PREFIXES, Probe, TLS_RELOAD_FAILING, checked_expiries,
};
use rusd_proto::etcdserverpb::StatusResponse;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// A member is unhealthy if a linearizable read takes longer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The facts that only the server around the node knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setup {
    /// While auth is off.
    pub(crate) exposure: Exposure,
    pub(crate) certificates: Vec<CertificateFile>,
    /// Without passwords.
    pub(crate) command_line: Vec<String>,
}

/// A PEM file in use. It is read for each diagnosis, because it may be replaced while the member runs.
#[derive(Clone, Debug)]
pub(crate) struct CertificateFile {
    pub(crate) place: String,
    pub(crate) has_leaf: bool,
    pub(crate) path: PathBuf,
}

impl CertificateFile {
    fn read(self) -> Chain {
        let chain = CertificateDer::pem_file_iter(&self.path);
        let chain = chain.and_then(Iterator::collect::<Result<Vec<_>, _>>);
        Chain {
            place: self.place,
            has_leaf: self.has_leaf,
            certificates: chain
                .map_err(|error| error.to_string())
                .and_then(|it| checked_expiries(&it)),
        }
    }
}

/// Its JSON is the response of `GET /rusd/facts` on the peer port.
#[derive(Serialize, Deserialize)]
pub(crate) struct Facts {
    /// A marshalled `StatusResponse`.
    status: Vec<u8>,
    /// Why it is unhealthy.
    problem: Option<String>,
    metrics: String,
    command_line: Vec<String>,
    exposure: Exposure,
    certificates: Vec<Chain>,
}

impl Facts {
    /// The facts as the rules take them.
    pub(crate) fn observed(self, endpoint: String) -> Result<(Probe, Vec<Chain>), String> {
        let probe = Probe {
            endpoint,
            status: StatusResponse::decode(&self.status[..]).map_err(|error| error.to_string())?,
            health: self.problem.map_or(Ok(()), Err),
            metrics: Ok(Metrics(self.metrics)),
            command_line: Ok(self.command_line),
            kind: Some("rusd"),
            exposure: Some(self.exposure),
        };
        Ok((probe, self.certificates))
    }
}

impl Api {
    /// None until [`Api::start_insight`], and while the process stops.
    pub(crate) async fn facts(&self) -> Option<Facts> {
        let setup = self.insight.started.get()?.0.clone();
        let problem = self.problem().await;
        let status = Maintenance::of(&self.context).status().encode_to_vec();
        let exposure = Some(setup.exposure).filter(|_| !self.context.auth_enabled());
        let collect = move || Facts {
            status,
            problem,
            metrics: super::scrape(
                &[&METRIC_PREFIXES[..], &[TLS_RELOAD_FAILING, RECORDS_METRIC]].concat(),
            )
            .0,
            command_line: setup.command_line,
            exposure: exposure.unwrap_or_default(),
            certificates: setup
                .certificates
                .into_iter()
                .map(CertificateFile::read)
                .collect(),
        };
        tokio::task::spawn_blocking(collect).await.ok()
    }

    async fn problem(&self) -> Option<String> {
        if self.context.raft.leader().is_none() {
            return Some("it has no leader".into());
        }
        if self.context.raft.is_learner() {
            return None;
        }
        match tokio::time::timeout(READ_TIMEOUT, self.context.linearize()).await {
            Ok(read) => Some(format!("a linearizable read failed: {}", read.err()?)),
            Err(_) => Some(format!(
                "a linearizable read took more than {READ_TIMEOUT:?}"
            )),
        }
    }
}
