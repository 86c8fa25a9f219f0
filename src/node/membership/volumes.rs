//! Restarts the process when data arrives in its directories. It has decided everything without that data.

use super::{Membership, TICKS_PER_ELECTION};
use rusd_autopilot::State;
use rusd_disk::arrivals::{Arrivals, Stage};
use std::sync::Arc;
use tracing::warn;

impl Membership {
    /// None while the process creates or opens its data.
    fn disk_stage(&self) -> Option<Stage> {
        match self.published.load().0.state {
            State::Empty { .. } | State::Unusable { .. } => Some(Stage::Waiting),
            State::Running(_) => Some(Stage::Running),
            State::Opening => None,
        }
    }

    pub(super) async fn watch_volumes(self: Arc<Self>, arrivals: Arrivals) {
        let (mut arrivals, mut has_run) = (Some(arrivals), false);
        let path = loop {
            tokio::time::sleep(self.config.raft.election_timeout / TICKS_PER_ELECTION).await;
            let Some(stage) = self.disk_stage() else {
                continue;
            };
            // Opening the data may have created or converted the directories.
            if stage == Stage::Running && !std::mem::replace(&mut has_run, true) {
                arrivals = None;
            }
            let membership = self.clone();
            let poll = move || {
                let mut arrivals = arrivals.unwrap_or_else(|| membership.files.watch());
                (arrivals.poll(stage), arrivals)
            };
            match tokio::task::spawn_blocking(poll).await {
                Ok((Some(path), _)) if self.disk_stage() == Some(stage) => break path,
                Ok((_, polled)) => arrivals = Some(polled),
                Err(_) => return,
            }
        };
        let path = path.display();
        match has_run {
            true => {
                warn!(%path, "other data now covers this member's directory; its own data stays beneath the mount")
            }
            false => warn!(%path, "data has appeared since the start"),
        }
        // An orderly stop would write into the directory that has arrived.
        rusd_process::restart_if_allowed();
        if !rusd_process::may_restart() {
            let error = format!("{path} has other data than at the start: start the member again");
            self.stage.send_modify(|it| it.end = Some(Err(error)));
        }
    }
}
