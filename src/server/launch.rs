//! From the lock of the data directory to a running node, with `--auto-membership` or without.

use super::ServeError;
use super::directory::Directory;
use crate::node::{self, Membership, Node, NodeError, NodeParts, Parts, StartGate};
use rusd_disk::adoption::{Locked, nearby, purge_risk};
use rusd_disk::membership::MembershipFiles;
use rusd_disk::{DataDir, DataDirError, DiskError, ForceMarker};
use rusd_messages::MemoryBudget;
use rusd_net::tls::Connector;
use rusd_peer::Standing;
use rusd_settings::{AutoMembership, Config, InitialClusterState};
use std::io;
use std::sync::Arc;

/// A data directory that this process holds, before any port is bound.
pub(super) struct Held(HeldBy, ForceMarker);

enum HeldBy {
    Manual(Box<Directory>),
    Automatic(Box<Config>, AutoMembership, MembershipFiles),
}

/// The same, once the ports are bound.
pub(super) struct Launch(Mode, ForceMarker);

/// Who decides when it is opened.
enum Mode {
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
    pub(super) fn lock(mut config: Config, parts: &mut Parts) -> Result<Self, ServeError> {
        let (data_dir, wal_dir) = (&parts.data_dir, parts.wal_dir.as_deref());
        if let Some((risk, remedy)) = purge_risk(data_dir, wal_dir) {
            tracing::warn!(remedy, "{risk}");
        }
        let marker = ForceMarker::new(data_dir, config.cluster.force_new);
        let (held, is_empty, forces);
        if let Some(settings) = parts.auto_membership.take() {
            let files = MembershipFiles::lock(data_dir, wal_dir)?;
            is_empty = files.is_empty();
            forces = marker.acts()? && !is_empty;
            config.cluster.force_new = forces;
            held = HeldBy::Automatic(config.into(), settings, files);
        } else {
            is_empty = nearby::is_unused(data_dir, wal_dir);
            let directory =
                match is_empty && config.cluster.initial_state == InitialClusterState::New {
                    true => Directory::unused(parts),
                    false => Directory::lock(parts)?,
                };
            forces = marker.acts()? && !is_empty;
            held = HeldBy::Manual(directory.into());
        }
        parts.node.disk.cluster.force_new = forces;
        if is_empty {
            parts.node.start_gate().port.set_standing(Standing::Empty);
        }
        Ok(Self(held, marker))
    }

    pub(super) fn start(
        self,
        gate: Arc<StartGate>,
        connector: &Connector,
    ) -> Result<Launch, ServeError> {
        let mode = match self.0 {
            HeldBy::Manual(directory) => Mode::Manual(directory),
            HeldBy::Automatic(config, settings, files) => {
                let parts = Parts::of(Config::clone(&config)).into();
                let started = Membership::start(*config, settings, files, gate, connector.clone());
                let failed = |source| ServeError::System {
                    doing: "start the thread of --auto-membership",
                    source,
                };
                Mode::Automatic(parts, started.map_err(failed)?)
            }
        };
        Ok(Launch(mode, self.1))
    }
}

impl Launch {
    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        match &self.0 {
            Mode::Manual(_) => None,
            Mode::Automatic(_, membership) => Some(membership.clone()),
        }
    }

    /// Starts the node. It never returns while the member waits for its replacement.
    pub(super) async fn run(
        self,
        mut parts: NodeParts,
        held: &mut Option<DataDir>,
        connector: Connector,
        budget: &'static MemoryBudget,
    ) -> Result<Node, ServeError> {
        let Self(mode, marker) = self;
        let (places, membership) = match mode {
            Mode::Manual(directory) => {
                return open(parts, *directory, &marker, held, connector, budget).await;
            }
            Mode::Automatic(places, membership) => (places, membership),
        };
        membership.opens(&mut parts).await;
        let opened = async {
            open(
                parts,
                Directory::lock(&places)?,
                &marker,
                held,
                connector,
                budget,
            )
            .await
        }
        .await;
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
    mut parts: NodeParts,
    locked: Directory,
    marker: &ForceMarker,
    held: &mut Option<DataDir>,
    connector: Connector,
    budget: &'static MemoryBudget,
) -> Result<Node, ServeError> {
    if matches!(locked, Directory::Unused { .. }) {
        parts.pass_start_gate(&connector).await?;
    }
    let data_dir = match locked.open(&parts)? {
        Locked::Rusd(data_dir) => data_dir,
        Locked::Etcd(etcd) => node::adopt(etcd, &parts, &connector).await?,
    };
    let node = Node::launch(parts, held.insert(data_dir), connector, budget).await?;
    marker.note_start()?;
    Ok(node)
}
