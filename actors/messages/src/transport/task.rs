//! Starts a task without compiling tokio's scheduler for its future.

use std::pin::Pin;
use tokio::task::JoinHandle;

/// As [`tokio::spawn`], for one more allocation. tokio compiles about 5 kB of code for each type of future that it
/// spawns, and this function gives it only one type.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

#[inline(never)]
fn spawn_boxed(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    tokio::spawn(task)
}
