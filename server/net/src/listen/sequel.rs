//! What a connection goes on with after an upgrade from HTTP.

use futures_util::future::BoxFuture;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Work that a request leaves to the task of its connection, where it counts as that connection and ends with it.
#[derive(Clone, Default)]
pub struct Sequel(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl Sequel {
    /// Leaves the work.
    pub fn set(&self, work: impl Future<Output = ()> + Send + 'static) {
        *self.work() = Some(Box::pin(work));
    }

    /// Does the work, if any was left.
    pub(super) async fn run(self) {
        let work = self.work().take();
        if let Some(work) = work {
            work.await;
        }
    }

    fn work(&self) -> MutexGuard<'_, Option<BoxFuture<'static, ()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
