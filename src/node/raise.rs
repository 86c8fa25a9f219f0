//! Holds a recovered member back from its clients until the cluster has [raised the revision](rusd_state::raise).

use super::clock::unix_ms;
use rusd_api::Context;
use rusd_members::raise::RaiseSupport;
use rusd_proto::raise::Raise;
use rusd_state::raise::{RaiseState, RaiseView};
use rusd_storage::ReadAt;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// What a member needs for the raise.
pub(super) struct Raising {
    pub view: RaiseView,
    /// The directory of the storage.
    pub store: PathBuf,
}

impl Raising {
    /// Returns when no raise is due. Like a member without a quorum, it retries until it is stopped.
    pub(super) async fn settle(&self, context: &Context) {
        let mut applied = context.applied.clone();
        tokio::select! {
            biased;
            Ok(_) = applied.wait_for(|_| self.view.load().due().is_none()) => {}
            never = self.propose(context) => match never {},
        }
        let (state, keys) = (**self.view.load(), context.views.load());
        let revision = keys.revision().0;
        match state {
            RaiseState::Raised => info!(
                routine = false,
                revision, "raised the revision after a recovery"
            ),
            RaiseState::Skipped => warn!(
                revision,
                remedy = "restart the clients that cache keys",
                "did not raise the revision after a recovery, because a member runs etcd or rusd 2.0.0"
            ),
            RaiseState::Unmarked | RaiseState::Due(_) => {}
        }
        // A member that has joined a recovered cluster was never marked itself.
        if state == RaiseState::Raised || keys.has_gaps() {
            let store = self.store.clone();
            let write = move || rusd_disk::raise::require_format(&store);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                warn!(%error, "cannot record the format of the data; do not start rusd 2.0.0 on it");
            }
        }
    }

    /// Every marked member proposes. The first raise takes effect, and the others find another revision.
    async fn propose(&self, context: &Context) -> Infallible {
        loop {
            if let Some((carrier, extension)) = self.next(context).map(Raise::entry)
                && let Ok(applied) = context.proposer.propose_extended(carrier, &extension)
            {
                let _the_view_shows_it = timeout(context.limits.request_timeout, applied).await;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn next(&self, context: &Context) -> Option<Raise> {
        // The keys are read first. If another member's raise follows, this one finds another revision.
        let keys = context.views.load();
        let mark = self.view.load().due()?;
        match RaiseSupport::of(&context.published.load(), &context.connections.all()) {
            RaiseSupport::Quorum => Some(mark.raise(&*keys, unix_ms())),
            RaiseSupport::Lacking => Some(Raise::SKIP),
            RaiseSupport::Unknown => None,
        }
    }
}
