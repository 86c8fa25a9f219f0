//! What the thread does when the state of another member takes the place of this one's.

use super::Progress;
use super::thread::Writer;
use crate::snapshot::{InstallState, StateSwitched};
use rusd_messages::{Port, fatal};
use rusd_storage::engine::Retired;
use std::convert::Infallible;

impl Writer {
    pub(super) fn install(&mut self, install: InstallState, switched: &Port<StateSwitched>) {
        let InstallState {
            staged,
            machine,
            reply,
        } = install;
        let retired = match self.engines.switch(staged) {
            Ok(retired) => retired,
            Err(error) => fatal("switching to the state of another member", &error),
        };
        self.engine = self.engines.engine();
        self.core.installed(Progress::of(&machine));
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

pub(super) fn destroy(retired: Retired) {
    if let Err(error) = retired.destroy() {
        tracing::warn!(%error, "cannot remove the engine that was replaced; the next start removes it");
    }
}
