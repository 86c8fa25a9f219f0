//! How the founders of a cluster find each other where `--initial-cluster` does not name them (O-03, O-04).
//!
//! | file | holds |
//! |---|---|
//! | `dns` | asks for the SRV records of a domain |
//! | `srv` | what these say about the members |
//! | `service` | registers this member in a discovery service, and waits for the others |
//! | `registry` | what is registered there, and when the cluster is complete |
//!
//! Whoever answers is not believed more than that: what he sends is bounded in size and number, and read as a
//! configuration would be.

mod dns;
mod registry;
mod service;
mod srv;

use crate::tls::{Connector, TlsError};
use rusd_settings::{Cluster, Discovery, InitialClusterState};
use thiserror::Error;

pub use dns::lookup_records;
pub use dns::{Target, read as read_targets};
pub use registry::{Registry, RegistryError};
pub use srv::srv_urls;
pub use srv::{Located, SrvError, members as members_at};

/// The largest cluster that is found. Nobody founds one that is half as large.
pub const MEMBERS_MAX: usize = 100;

/// Why the other founders are not found.
#[derive(Debug, Error)]
pub enum DiscoveryError {
    /// The DNS does not know them.
    #[error("error setting up initial cluster: {0}")]
    Srv(#[from] SrvError),
    /// The discovery service does not, or has enough of them.
    #[error("failed to join discovery cluster ({0})")]
    Service(#[from] RegistryError),
    /// It cannot be spoken to.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A discovery service knows founders, and this member is to join a cluster that has some.
    #[error(
        "discovery URL should not be set when joining existing initial cluster: give --initial-cluster in the place of \
         --discovery-endpoints"
    )]
    Existing,
}

/// The cluster with all its members. May wait for these for as long as it takes.
pub async fn find(name: &str, mut cluster: Cluster) -> Result<Cluster, DiscoveryError> {
    cluster.initial = match &cluster.discovery {
        None => return Ok(cluster),
        Some(Discovery::Srv(records)) => {
            srv::find(name, &cluster.advertise_peer_urls, records).await?
        }
        Some(Discovery::Service(_)) if cluster.initial_state == InitialClusterState::Existing => {
            return Err(DiscoveryError::Existing);
        }
        Some(Discovery::Service(service)) => {
            let connector = Connector::load("discovery", &service.security, &["h2"])?;
            service::join(service, &connector, &cluster.initial).await?
        }
    };
    cluster.discovery = None;
    Ok(cluster)
}
