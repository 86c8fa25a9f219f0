//! Holds a starting member back from its clients and from its archive, while its cluster may have a [`Successor`].
//!
//! The member takes part in Raft meanwhile, so it learns whether its cluster already serves. Such a cluster never stops
//! for a successor, and neither does a member that returns to it.

use crate::node::graph::Graph;
use crate::node::{StartGate, threads};
use rusd_backup::AfterListing;
use rusd_backup_archive::{Access, Location, Provenance, Store, Successor};
use rusd_messages::MemberId;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// An archive that does not respond delays a start by at most this time.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a member that is held back reads the reports of its peers.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the member may serve and upload. Once it is granted, it stays granted.
#[derive(Default)]
pub(crate) struct Clearance {
    for_threads: OnceLock<()>,
    for_tasks: watch::Sender<bool>,
}

impl Clearance {
    /// The clearance of a member that has no timeline to lose.
    pub(super) fn granted() -> Arc<Self> {
        let clearance = Arc::<Self>::default();
        clearance.grant();
        clearance
    }

    /// Begins the check. `gate` shows why the member waits.
    pub(super) fn check(
        location: Location,
        provenance: Provenance,
        graph: &Graph,
        gate: Arc<StartGate>,
    ) -> Arc<Self> {
        if provenance.last_own().is_none() {
            return Self::granted();
        }
        let (connections, published) = (
            graph.connections.clone(),
            graph.publications.published.clone(),
        );
        let cluster_serves = move || {
            let published = published.load();
            let mut voters = published.members.iter().filter(|it| !it.is_learner);
            voters.any(|it| connections.serves(MemberId(it.id)))
        };
        let clearance = Arc::<Self>::default();
        let pending = clearance.clone();
        rusd_messages::spawn(async move {
            let mut shown = None;
            let show = |successor: Successor| {
                let reason = reason(successor);
                warn!(reason, "the member waits, and neither serves nor uploads");
                gate.waiting.send_replace(Some(reason.clone()));
                shown = Some(reason);
            };
            let served = async {
                while !cluster_serves() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                () = while_succeeded(location, provenance, show) => {}
                () = served => {}
            }
            if let Some(shown) = shown {
                (gate.waiting).send_if_modified(|now| now.take_if(|it| *it == shown).is_some());
                info!(
                    "the member no longer waits: its cluster serves, or its successor has stopped"
                );
            }
            pending.grant();
        });
        clearance
    }

    fn grant(&self) {
        self.for_threads.get_or_init(|| ());
        self.for_tasks.send_replace(true);
    }

    /// Resolves once it is granted.
    pub(crate) async fn wait(&self) {
        // This value owns the sender, so the channel is open.
        drop(self.for_tasks.subscribe().wait_for(|it| *it).await);
    }

    /// Blocks until it is granted.
    pub(super) fn block(&self) {
        self.for_threads.wait();
    }
}

async fn find(location: Location, provenance: Provenance) -> Result<Option<Successor>, String> {
    let list = move || {
        let store = Store::open(&location, Access::Upload)?;
        Successor::find(&store, &provenance)
    };
    match timeout(LISTING_TIMEOUT, threads::detached("list-archive", list)).await {
        Ok(Ok(found)) => found.map_err(|it| it.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no listing within {LISTING_TIMEOUT:?}")),
    }
}

/// Returns unless a successor runs.
async fn while_succeeded(
    location: Location,
    provenance: Provenance,
    mut show: impl FnMut(Successor),
) {
    let mut has_waited = false;
    loop {
        let listing = find(location.clone(), provenance.clone()).await;
        if let Err(error) = &listing {
            warn!(
                error,
                "cannot check the backup archive for a successor of this cluster"
            );
        }
        match AfterListing::of(&listing, std::mem::replace(&mut has_waited, true)) {
            AfterListing::Start => return,
            AfterListing::ListAgain(successor, after_ms) => {
                show(successor);
                sleep(Duration::from_millis(after_ms)).await;
            }
            AfterListing::Wait => std::future::pending().await,
        }
    }
}

fn reason(successor: Successor) -> String {
    let Successor {
        timeline,
        cluster,
        member,
        follows,
        ..
    } = successor;
    format!(
        "this cluster has a successor: cluster {cluster:x} with the member {member:x} was recovered from timeline \
         {follows} of the backup archive, and uploads timeline {timeline}. Send the clients there, and stop this \
         member, which keeps its data. If that cluster is only a drill, stop the drill, and restart this member. To \
         serve this data beside it, restart every member with a new --backup-url"
    )
}
