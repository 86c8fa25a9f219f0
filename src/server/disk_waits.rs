//! Keeps a cache miss from blocking the other requests of its thread.
//!
//! Small reads run on the request's thread. When one must wait for the disk, the thread first hands its other tasks to
//! a thread of tokio's blocking pool. So misses wait concurrently, up to the size of that pool, and hits cost nothing.

use tokio::runtime::{Handle, RuntimeFlavor};

/// To be called by each thread of a runtime when it starts.
pub(super) fn hand_over_before_waiting() {
    rusd_storage::engine::set_wait_hook(|wait| {
        // `block_in_place` panics on a runtime with one thread.
        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
            _ => wait(),
        }
    });
}
