//! Whether a member without data fits to those that are there: their releases, the version of their cluster (PP-43),
//! and whether it is time for one more member of rusd among members of etcd. One that does not has written nothing yet.

use super::handshake::{self, parse_version};
use super::{dial, refusals};
use bytes::Bytes;
use futures_util::future::join_all;
use http::StatusCode;
use rusd_messages::judge::{Own, Program, Reason};
use rusd_net::tls::Connector;
use rusd_proto::apply_mode::{Modes, SUPPORTED};
use rusd_proto::release::Release;
use rusd_settings::{EtcdUrl, ReportedVersion, Urls};
use serde::Deserialize;
use std::cmp::Ordering;
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::{info, warn};

/// For how long a member is asked again that cannot tell whether it agrees with etcd, and how often.
const PATIENCE: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Why a member must not join its cluster, or be adopted. Each text names the remedy.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum Misfit {
    #[error(
        "the etcd members run patches that apply some requests differently: {0}. Run the same patch on all of them"
    )]
    Disagreeing(String),
    #[error(
        "the cluster version is {0}, and rusd mixes only with etcd {SUPPORTED}: upgrade etcd to one of those first"
    )]
    Unsupported(Release),
    #[error("{}", rusd_disk::inherited::UnknownPatch(*.0))]
    UnknownPatch(u64),
    #[error("cannot join the member at {0}: {reason}", reason = refusals::text(Reason::OldRusd))]
    OldRusd(String),
    #[error("the member at {url} is etcd {version}: {reason}")]
    Release {
        url: String,
        version: String,
        reason: &'static str,
    },
    #[error(
        "incompatible with current running cluster: the cluster version is {cluster}, and --report-version is {own}. \
         Set the flag to the cluster version, or downgrade the cluster first (etcdctl downgrade)"
    )]
    Older {
        cluster: String,
        own: ReportedVersion,
    },
    #[error(
        "incompatible with current running cluster: it is being downgraded, and --report-version is {0}. Set the flag \
         to the target version, or cancel the downgrade (etcdctl downgrade cancel)"
    )]
    Downgrading(ReportedVersion),
    #[error(
        "rusd members must not outnumber etcd members until their data is verified to match. The rusd member at {url} \
         reports:\n{findings}\nResolve that first, or join with --strict-reconfig-check=false"
    )]
    Unproven { url: String, findings: String },
}

/// What is configured about a member that begins.
#[derive(Clone, Copy)]
pub struct Newcomer {
    /// `--report-version`.
    pub version: ReportedVersion,
    /// The gate `MixedCluster`.
    pub takes_etcd: bool,
    /// `--strict-reconfig-check`.
    pub is_strict: bool,
}

/// A member that has answered.
pub(super) struct Neighbour {
    pub(super) url: EtcdUrl,
    pub(super) is_rusd: bool,
    pub(super) compresses_log: bool,
    pub(super) program: Program,
    /// None of etcd.
    pub(super) modes: Option<Modes>,
    pub(super) versions: Versions,
}

/// PP-34.
#[derive(Deserialize)]
pub(super) struct Versions {
    pub(super) etcdserver: String,
    pub(super) etcdcluster: String,
}

impl Neighbour {
    pub(super) fn release(&self) -> Option<Release> {
        self.versions.etcdserver.parse().ok()
    }

    fn misfit(&self, reason: &'static str) -> Misfit {
        Misfit::Release {
            url: self.url.to_string(),
            version: self.versions.etcdserver.clone(),
            reason,
        }
    }
}

/// The members that answer, unless one is of a release that this one does not mix with. The others are looked at when
/// they connect.
pub(super) async fn meet(
    connector: &Connector,
    members: &[&Urls],
    takes_etcd: bool,
    timeout: Duration,
) -> Result<Vec<Neighbour>, Misfit> {
    let answers = join_all(members.iter().map(|urls| ask(connector, urls, timeout))).await;
    let met: Vec<Neighbour> = answers.into_iter().flatten().collect();
    let own = Own {
        refuses_etcd: (!takes_etcd).then_some(Reason::NoMixing),
        ..Own::default()
    };
    for one in &met {
        own.mixes_with(one.program).map_err(|reason| match reason {
            Reason::OldRusd => Misfit::OldRusd(one.url.to_string()),
            reason => one.misfit(refusals::text(reason)),
        })?;
    }
    Ok(met)
}

impl Newcomer {
    /// Whether it may join a cluster that exists.
    pub(super) async fn may_join(
        self,
        connector: &Connector,
        met: &[Neighbour],
        timeout: Duration,
    ) -> Result<(), Misfit> {
        let (rusd, etcd): (Vec<_>, Vec<_>) = met.iter().partition(|one| one.is_rusd);
        let version_of = |one: &Neighbour| parse_version(&one.versions.etcdcluster);
        if let Some(newest) = met.iter().max_by_key(|one| version_of(one))
            && let Some(theirs) = version_of(newest)
        {
            let (cluster, own) = (newest.versions.etcdcluster.clone(), self.version);
            match theirs.cmp(&(3, own.minor().into())) {
                Ordering::Equal => {}
                Ordering::Greater => return Err(Misfit::Older { cluster, own }),
                Ordering::Less => {
                    let asked = dial::get(
                        connector,
                        &newest.url,
                        "/downgrade/enabled",
                        Bytes::new(),
                        timeout,
                    );
                    if asked.await.is_ok_and(|(.., body)| body == "true") {
                        return Err(Misfit::Downgrading(own));
                    }
                    warn!(
                        cluster, %own,
                        "the cluster version will be upgraded when the last older member leaves; unset \
                         --report-version to prevent the upgrade"
                    );
                }
            }
        }
        // Where members of rusd are the majority already, one more changes nothing, and may be needed badly.
        if self.is_strict && rusd.len() <= etcd.len() {
            for one in rusd {
                agrees(connector, &one.url).await?;
            }
        }
        Ok(())
    }
}

pub(super) async fn ask(
    connector: &Connector,
    urls: &Urls,
    timeout: Duration,
) -> Option<Neighbour> {
    for url in urls {
        if let Ok((_, headers, body)) =
            dial::get(connector, url, "/version", Bytes::new(), timeout).await
            && let Ok(versions) = serde_json::from_slice::<Versions>(&body)
        {
            let (url, is_rusd) = (url.clone(), handshake::is_rusd(&headers));
            let modes = headers.get(handshake::MODES);
            return Some(Neighbour {
                url,
                is_rusd,
                program: handshake::program(&headers, &versions.etcdserver),
                compresses_log: headers.contains_key(handshake::LOG_COMPRESSION),
                modes: modes.and_then(|modes| modes.to_str().ok()?.parse().ok()),
                versions,
            });
        }
    }
    None
}

/// Has a member of rusd compare itself with those of etcd.
async fn agrees(connector: &Connector, url: &EtcdUrl) -> Result<(), Misfit> {
    let since = Instant::now();
    loop {
        info!(%url, "asking a rusd member to verify that its data matches the etcd members");
        let asked = dial::get(
            connector,
            url,
            dial::AGREEMENT_PATH,
            Bytes::new(),
            dial::HASH_TIMEOUT,
        );
        let (is_final, findings) = match asked.await {
            Ok((StatusCode::OK, ..)) => return Ok(()),
            Ok((status, _, body)) => (status == StatusCode::CONFLICT, dial::reason(&body)),
            Err(error) => (false, error.to_string()),
        };
        if is_final || since.elapsed() > PATIENCE {
            return Err(Misfit::Unproven {
                url: url.to_string(),
                findings,
            });
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
