//! What the thread does when the state of another member takes the place of this one's.

use super::Progress;
use super::thread::Writer;
use rusd_messages::mvcc::InstallState;
use rusd_messages::{Port, Reply, fatal};
use rusd_state::StateMachine;
use rusd_storage::engine::{Retired, Rewrite};
use std::convert::Infallible;

/// The message, with what it carries here.
pub type Install = InstallState<Rewrite, StateMachine>;

/// The engine writer has done its part of an [`Install`].
pub struct StateSwitched {
    pub(crate) machine: Box<StateMachine>,
    /// The old engine is removed when this is dropped.
    pub(crate) last_read: Box<dyn Send + Sync>,
    pub(crate) reply: Reply<()>,
}

impl Writer {
    pub(super) fn install(&mut self, install: Install, switched: &Port<StateSwitched>) {
        let InstallState {
            staged,
            machine,
            reply,
        } = install;
        let retired = match self.engines.switch(staged) {
            Ok(retired) => retired,
            Err(error) => fatal("installing a snapshot", &error),
        };
        self.engine = self.engines.engine();
        self.core.installed(Progress::of(&machine));
        if !machine.store().has_index() {
            // It cannot serve. The state machine stays frozen with its old state, until the process starts again.
            return reply.send(());
        }
        let (last_read, readers) = flume::bounded::<Infallible>(0);
        let thread = std::thread::Builder::new().name("engine-retire".to_owned());
        // Without a thread, the next start removes it.
        let _detached = thread.spawn(move || {
            let Err(_all_gone) = readers.recv();
            destroy(retired);
        });
        let last_read = Box::new(last_read);
        let _stopped = switched.deliver(StateSwitched {
            machine,
            last_read,
            reply,
        });
    }
}

fn destroy(retired: Retired) {
    if let Err(error) = retired.destroy() {
        tracing::warn!(%error, "cannot remove the old storage after snapshot install; the next start removes it");
    }
}
