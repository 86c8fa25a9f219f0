//! From the lock of the data directory to a running node, with `--auto-membership` or without.

use super::ServeError;
use super::directory::Directory;
use crate::config::{AutoMembership, Config, InitialClusterState};
use crate::disk::adoption::{Locked, nearby, purge_risk};
use crate::disk::membership::MembershipFiles;
use crate::disk::{DataDir, DataDirError, DiskError};
use crate::node::{self, Membership, Node, NodeError, NodeParts, Parts};
use crate::tls::Connector;
use std::io;
use std::sync::Arc;

/// A data directory that this process holds, before any port is bound.
pub(super) enum Held {
    Manual(Box<Directory>),
    Automatic(Box<Config>, AutoMembership, MembershipFiles),
}

/// Who decides when it is opened.
pub(super) enum Launch {
    Manual(Box<Directory>),
    Automatic(Box<Parts>, Arc<Membership>),
}

pub(super) fn membership_error(text: String) -> ServeError {
    ServeError::System {
        doing: "continue as a member",
        source: io::Error::other(text),
    }
}

impl Held {
    pub(super) fn lock(config: Config, parts: &mut Parts) -> Result<Self, ServeError> {
        let (data_dir, wal_dir) = (&parts.data_dir, parts.wal_dir.as_deref());
        if let Some((risk, remedy)) = purge_risk(data_dir, wal_dir) {
            tracing::warn!(remedy, "{risk}");
        }
        if let Some(settings) = parts.auto_membership.take() {
            let files = MembershipFiles::lock(data_dir, wal_dir)?;
            files
                .check_force(config.cluster.force_new)
                .map_err(|error| membership_error(error.to_string()))?;
            return Ok(Self::Automatic(config.into(), settings, files));
        }
        let is_new = config.cluster.initial_state == InitialClusterState::New;
        if parts.adopts_etcd_data && is_new && nearby::is_unused(data_dir, wal_dir) {
            nearby::refuse_etcd_data(data_dir)?;
            nearby::warn_of_nothing_adopted(data_dir);
        }
        Ok(Self::Manual(Directory::lock(parts)?.into()))
    }

    pub(super) fn start(self, connector: &Connector) -> Result<Launch, ServeError> {
        match self {
            Self::Manual(directory) => Ok(Launch::Manual(directory)),
            Self::Automatic(config, settings, files) => {
                let parts = Parts::of(Config::clone(&config)).into();
                let started = Membership::start(*config, settings, files, connector.clone());
                let failed = |source| ServeError::System {
                    doing: "start the thread of --auto-membership",
                    source,
                };
                Ok(Launch::Automatic(parts, started.map_err(failed)?))
            }
        }
    }
}

impl Launch {
    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        match self {
            Self::Manual(_) => None,
            Self::Automatic(_, membership) => Some(membership.clone()),
        }
    }

    /// Starts the node. It never returns while the member waits for its replacement.
    pub(super) async fn run(
        self,
        mut parts: NodeParts,
        held: &mut Option<DataDir>,
        connector: Connector,
    ) -> Result<Node, ServeError> {
        let (places, membership) = match self {
            Self::Manual(directory) => return open(parts, *directory, held, connector).await,
            Self::Automatic(places, membership) => (places, membership),
        };
        membership.opens(&mut parts).await;
        let opened = async { open(parts, Directory::lock(&places)?, held, connector).await }.await;
        match &opened {
            Ok(node) => membership.attach(node),
            Err(ServeError::Node(NodeError::Disk(DiskError::Log(error)))) if error.is_fork() => {
                *held = None;
                membership.hold(error.to_string());
                std::future::pending::<()>().await;
            }
            Err(error) if is_beyond_repair(error, &membership.files) => {
                *held = None;
                membership.take_over(&error.to_string());
                std::future::pending::<()>().await;
            }
            Err(_) => {}
        }
        opened
    }
}

fn is_beyond_repair(error: &ServeError, files: &MembershipFiles) -> bool {
    match error {
        ServeError::Node(NodeError::Disk(DiskError::ForeignLog { .. })) => {
            files.has_outdated_volume()
        }
        ServeError::Node(NodeError::Disk(error)) => error.is_beyond_repair(),
        ServeError::Node(NodeError::Removed(_))
        | ServeError::DataDir(DataDirError::LogWithoutMember { .. }) => true,
        _ => false,
    }
}

/// Adopts etcd's directory if there is one, and starts the node.
async fn open(
    parts: NodeParts,
    locked: Directory,
    held: &mut Option<DataDir>,
    connector: Connector,
) -> Result<Node, ServeError> {
    let data_dir = match locked.open(&parts)? {
        Locked::Rusd(data_dir) => data_dir,
        Locked::Etcd(etcd) => node::adopt(etcd, &parts, &connector).await?,
    };
    Ok(Node::launch(parts, held.insert(data_dir), connector).await?)
}
