//! Wakes the actor when a published fact changes that should not wait for the end of the round.

use rusd_messages::cells::connections::Connections;
use rusd_messages::{MemberStatus, Port};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

/// Such a fact has changed.
pub(crate) struct Changed;

/// Sends [`Changed`], at most once between two ticks.
pub(crate) struct Notifier {
    actor: Port<Changed>,
    is_pending: AtomicBool,
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        if !self.is_pending.swap(true, Ordering::AcqRel) {
            let _stopped = self.actor.deliver(Changed);
        }
    }
}

impl Notifier {
    pub(crate) fn subscribe(
        actor: Port<Changed>,
        status: &MemberStatus,
        connections: &Connections,
    ) -> Arc<Self> {
        let is_pending = AtomicBool::new(false);
        let notifier = Arc::new(Self { actor, is_pending });
        let waker = || Waker::from(notifier.clone());
        connections.health().wake_on_change(waker());
        status.disk.short_of_space.wake_on_change(waker());
        status.disk.appends_paused.wake_on_change(waker());
        status.raft.outpaced.wake_on_change(waker());
        status.raft.overrun.wake_on_change(waker());
        status.stopping.wake_on_change(waker());
        notifier
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// Call it before a tick reads the facts.
    pub(crate) fn clear(&self) {
        self.is_pending.swap(false, Ordering::AcqRel);
    }
}
