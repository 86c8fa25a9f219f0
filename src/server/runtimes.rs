//! The runtimes that serve the network. `listen/placement.rs` says why there are several.

use super::{ServeError, disk_waits, limits};
use crate::listen::Placement;
use std::num::NonZero;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// One runtime for each CPU, and one that has a worker for each CPU.
pub(super) struct Runtimes {
    /// Listeners, TLS handshakes, the peer port and background tasks.
    pub(super) shared: Runtime,
    /// Client connections.
    grpc: Vec<Runtime>,
}

impl Runtimes {
    pub(super) fn start() -> Result<Self, ServeError> {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        // Not `new_current_thread`: that runs a connection after each reply from another thread, not after all of them.
        let grpc = (0..limits::grpc_runtimes()).map(|_| runtime("grpc", 1).inspect(keep_a_timer));
        Ok(Self {
            shared: runtime("shared", cpus)?,
            grpc: grpc.collect::<Result<_, _>>()?,
        })
    }

    /// Where client connections run.
    pub(super) fn clients(&self) -> Placement {
        Placement::spread(self.grpc.iter().map(|runtime| runtime.handle().clone()))
    }

    /// Drops all tasks, and waits for blocking ones for at most `timeout` in all.
    pub(super) fn shut_down(self, timeout: Duration) {
        let started = Instant::now();
        for runtime in self.grpc.into_iter().chain([self.shared]) {
            runtime.shutdown_timeout(timeout.saturating_sub(started.elapsed()));
        }
    }
}

/// tokio wakes its own driver, with a system call, for a timer that is earlier than all others. With this one in
/// place, a request's timeout never is. A runtime that is busy for less than 1 % of its time has too few requests to
/// gain from a short timer.
fn keep_a_timer(runtime: &Runtime) {
    const PAUSE: Duration = Duration::from_millis(500);
    const IDLE_PAUSE: Duration = Duration::from_secs(4);
    let metrics = runtime.metrics();
    runtime.spawn(async move {
        let mut pause = PAUSE;
        loop {
            let before = metrics.worker_total_busy_duration(0);
            tokio::time::sleep(pause).await;
            let busy = metrics.worker_total_busy_duration(0).saturating_sub(before);
            pause = if busy < pause / 100 {
                IDLE_PAUSE
            } else {
                PAUSE
            };
        }
    });
}

pub(super) fn runtime(name: &str, threads: usize) -> Result<Runtime, ServeError> {
    Builder::new_multi_thread()
        .thread_name(name)
        .worker_threads(threads)
        .on_thread_start(disk_waits::hand_over_before_waiting)
        .enable_all()
        .build()
        .map_err(|source| ServeError::System {
            doing: "start the runtime",
            source,
        })
}
