//! The states of a member, each with the data that only it needs.

use super::Core;
use std::mem::discriminant;
use tracing::info;

/// What the member does with the archive. Each survey decides it anew.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// No survey has succeeded yet.
    Unsurveyed,
    /// It has no proof that the head is its own. It may get one, or another member may have one.
    Comparing(Wait),
    /// It has reported that it may not write to the archive.
    Foreign(Wait),
    /// It may start a timeline, and waits for its turn.
    WaitingToClaim(Wait),
    /// The head is its own, and another member uploads.
    Following,
    /// The head is its own, and it uploads.
    Uploading(Uploader),
}

/// The time that the other members have had to act.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    /// When the state began, or a survey or a claim last failed.
    since_ms: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Uploader {
    /// When this member began to upload, or another was last seen to.
    pub sole_since_ms: u64,
    /// The index that the running upload should reach.
    pub goal: u64,
    /// When a sign of life may follow, if the interval is longer than a heartbeat.
    pub alive_due_ms: u64,
    /// An idle object follows the last segment, so that a reader notices if that segment is lost.
    pub needs_idle: bool,
    /// Another uploader, or another cluster, has to learn that this member uploads.
    pub needs_heartbeat: bool,
}

impl State {
    pub(super) fn uploads(self) -> bool {
        matches!(self, Self::Uploading(_))
    }

    pub(super) fn is_foreign(self) -> bool {
        matches!(self, Self::Foreign(_))
    }

    fn wait(&mut self) -> Option<&mut Wait> {
        match self {
            Self::Comparing(wait) | Self::Foreign(wait) | Self::WaitingToClaim(wait) => Some(wait),
            Self::Unsurveyed | Self::Following | Self::Uploading(_) => None,
        }
    }
}

impl Core {
    /// A member that is in this state already keeps its data.
    pub(super) fn enter(&mut self, state: State) {
        if discriminant(&self.state) != discriminant(&state) {
            if self.state.uploads() {
                info!("this member has stopped uploading the backup");
            }
            self.state = state;
        }
    }

    pub(super) fn wait_in(&mut self, state: fn(Wait) -> State) {
        self.enter(state(Wait {
            since_ms: self.now_ms,
        }));
    }

    /// The store has failed, so the others may have been unable to act.
    pub(super) fn restart_wait(&mut self) {
        if let Some(wait) = self.state.wait() {
            wait.since_ms = self.now_ms;
        }
    }

    /// How long the member had waited at the start of the last survey. None if it does not wait.
    pub(super) fn waited_ms(&self) -> Option<u64> {
        let mut state = self.state;
        Some(
            self.surveys
                .started_ms
                .saturating_sub(state.wait()?.since_ms),
        )
    }
}
