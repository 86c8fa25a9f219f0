//! The disk monitor's newest plan. It is no message, because it must not queue behind appends, and handlers and the
//! log's threads read it while Raft may wait for space.

use super::space_wait::SpaceWait;
use super::writer::{Flag, Value, Writer};
use crate::space::DiskPlan;

/// The plan, and copies of its fields for readers that must take no lock or that wait for a change.
#[derive(Debug, Default)]
pub struct DiskStatus {
    plan: Value<DiskPlan>,
    /// [`DiskPlan::short_of_space`].
    pub short_of_space: Flag,
    /// [`DiskPlan::appends_paused`].
    pub appends_paused: Flag,
    /// [`DiskPlan::lacks_files`]. It is set before the pause that it causes, and cleared after that pause.
    pub lacks_files: Flag,
    /// [`DiskPlan::snapshot_room_bytes`].
    pub snapshot_room_bytes: Value<Option<u64>>,
    /// Where the writers of the log and the engine wait for space.
    pub space: SpaceWait,
}

impl DiskStatus {
    /// The newest plan.
    pub fn plan(&self) -> DiskPlan {
        self.plan.get()
    }
}

impl Writer<DiskStatus> {
    /// Replaces the plan. The writes that lack space are then repeated, or fail.
    pub fn publish(&self, plan: DiskPlan) {
        self.plan.store(plan);
        self.snapshot_room_bytes.store(plan.snapshot_room_bytes);
        if plan.lacks_files {
            self.lacks_files.store(true);
        }
        self.appends_paused.store(plan.appends_paused);
        self.short_of_space.store(plan.short_of_space);
        self.lacks_files.store(plan.lacks_files);
        self.space.release(plan.waits_for_space);
    }

    /// Publishes a changed copy of the newest plan.
    pub fn amend(&self, change: impl FnOnce(&mut DiskPlan)) {
        let mut plan = self.plan();
        change(&mut plan);
        self.publish(plan);
    }
}
