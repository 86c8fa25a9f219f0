//! What a member reports about itself for a diagnosis.

use super::{Observe, locked, scrape};
use crate::Api;
use crate::services::maintenance::Maintenance;
use futures_util::future::BoxFuture;
use futures_util::future::{OptionFuture, join_all, join4};
use rusd_command_line::FileKind;
use rusd_doctor::facts::{Details, Facts};
use rusd_doctor::observed::{Chain, Exposure, Probe, checked_expiries, metric_prefixes};
use rusd_doctor::recent::{self, Counts};
use rusd_settings::EtcdUrl;
use rusd_state::raise::{RaiseState, RaiseView};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A member is unhealthy if a linearizable read takes longer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Together with that, it stays below the timeout of a peer that asks.
const DIRECTORY_TIMEOUT: Duration = Duration::from_millis(500);
/// A member tries at most so many of its peer URLs.
const URLS_MAX: usize = 8;

/// The facts that only the server around the node knows.
#[derive(Clone, Debug)]
pub struct Setup {
    /// While auth is off.
    pub exposure: Exposure,
    /// The files whose expiry is checked.
    pub certificates: Vec<CertificateFile>,
    /// Without passwords.
    pub command_line: Vec<String>,
    /// The values in effect, by the name of their flag.
    pub settings: BTreeMap<String, String>,
    /// The machine that it runs on.
    pub node: Option<String>,
    /// Whether the revision was raised after a recovery.
    pub raise: RaiseView,
    /// The URLs of `--listen-peer-urls`.
    pub peer_listeners: Vec<EtcdUrl>,
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--wal-dir`.
    pub wal_dir: Option<PathBuf>,
    /// Reads the details from those two directories. It blocks.
    pub examine: fn(&Path, Option<&Path>) -> Details,
}

impl Setup {
    /// The details that come from the directories. They are unknown if the disk stalls.
    async fn examine_directories(&self) -> Details {
        let (data_dir, wal_dir) = (self.data_dir.clone(), self.wal_dir.clone());
        let examine = self.examine;
        let examine = tokio::task::spawn_blocking(move || examine(&data_dir, wal_dir.as_deref()));
        let examined = tokio::time::timeout(DIRECTORY_TIMEOUT, examine).await;
        examined.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// A PEM file in use. It is read for each diagnosis, because it may be replaced while the member runs.
#[derive(Clone, Debug)]
pub struct CertificateFile {
    /// What a finding calls this file.
    pub place: String,
    /// It begins with this member's own certificate. Otherwise it is a bundle of CAs.
    pub has_leaf: bool,
    /// The PEM file.
    pub path: PathBuf,
}

impl CertificateFile {
    fn read(self) -> Chain {
        let pem = FileKind::Tls.read(&self.path).map_err(pem::Error::Io);
        let chain =
            pem.and_then(|it| CertificateDer::pem_slice_iter(&it).collect::<Result<Vec<_>, _>>());
        Chain {
            place: self.place,
            has_leaf: self.has_leaf,
            certificates: chain
                .map_err(|error| error.to_string())
                .and_then(|it| checked_expiries(&it)),
        }
    }
}

impl Api {
    /// None until [`Api::start_insight`], and while the process stops.
    pub fn facts(&self) -> BoxFuture<'_, Option<Facts>> {
        Box::pin(async move {
            let (setup, peers) = self.insight.started.get()?;
            let tokens = OptionFuture::from(self.steering.get().map(|it| it.other_tokens()));
            let (problem, dead_peer_urls, dials, other_tokens) = join4(
                self.problem(),
                self.dead_peer_urls(setup, &**peers),
                peers.dial_peers(),
                tokens,
            )
            .await;
            let (files, connections) = (setup.certificates.clone(), self.usage.connections());
            let collect = move || {
                let chains = files.into_iter().map(CertificateFile::read).collect();
                (
                    scrape(&metric_prefixes()),
                    Counts::of(&scrape(recent::METRICS)),
                    chains,
                    connections.map(|it| it.issuers()),
                )
            };
            // Totals that are older than the window's would look like a restart of the counters.
            let window = locked(&self.insight.samples).window.clone();
            let (metrics, totals, chains, issuers) =
                tokio::task::spawn_blocking(collect).await.ok()?;
            let totals = self.policies.add_rejections(totals);
            let mut details = setup.examine_directories().await;
            let mut recent = window.recent(self.insight.created.elapsed(), &totals);
            if recent.has_refusals() {
                recent = recent.with_rejected_client(self.most_rejected_client().await);
            }
            details.recent = Some(recent);
            details.client_issuers = issuers;
            details.quotas = Some(self.policies.fullest_quotas(&*self.context.views.load()));
            details.dead_peer_urls = Some(dead_peer_urls);
            (details.peer_faults, details.rivals) = (peers.peer_faults(), peers.rivals());
            (details.undialable, details.knows_admission) = (dials.undialable, true);
            (details.tls_refusals, details.tls_unverified) =
                (Some(dials.refusals), dials.unverified);
            details.open_names = peers.unsigned_members();
            details.other_tokens = other_tokens.unwrap_or_default();
            details.membership = self.steering.get().map(|it| it.status());
            details.settings.clone_from(&setup.settings);
            details.node.clone_from(&setup.node);
            details.skipped_raise = **setup.raise.load() == RaiseState::Skipped;
            let exposure = (!self.context.auth_enabled()).then_some(setup.exposure);
            let probe = Probe {
                endpoint: String::new(),
                status: Maintenance::of(&self.context).status(),
                health: problem.map_or(Ok(()), Err),
                metrics: Ok(metrics),
                command_line: Ok(setup.command_line.clone()),
                kind: Some("rusd"),
                exposure: Some(exposure.unwrap_or_default()),
            };
            Some(Facts::new(probe, chains, details))
        })
    }

    /// Tries each recorded URL that is not that of a listener. A name or a proxy may still lead to one.
    async fn dead_peer_urls(&self, setup: &Setup, peers: &dyn Observe) -> Vec<(String, String)> {
        let own = self.listed(self.context.member.0).unwrap_or_default();
        let attempts = own
            .peer_ur_ls
            .into_iter()
            .take(URLS_MAX)
            .map(|text| async move {
                let url = text
                    .parse()
                    .ok()
                    .filter(|it| !setup.peer_listeners.contains(it))?;
                let error = peers.reach_self(self, &url).await.err()?;
                let listeners = Vec::from_iter(setup.peer_listeners.iter().map(EtcdUrl::to_string));
                Some((
                    text,
                    format!("{error}. It listens on {}", listeners.join(", ")),
                ))
            });
        join_all(attempts).await.into_iter().flatten().collect()
    }

    async fn problem(&self) -> Option<String> {
        if self.context.status.raft.leader().is_none() {
            return Some("it has no leader".into());
        }
        if self.context.status.raft.is_learner() {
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
