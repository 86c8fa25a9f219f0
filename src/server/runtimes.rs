//! The runtimes that serve the network. `listen/placement.rs` says why there are several.

use super::{ServeError, disk_waits};
use rusd_messages::MemoryBudget;
use rusd_net::listen::{Lane, Placement};
use rusd_process::Pools;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{io, mem};
use tokio::runtime::{Builder, Handle, Runtime};

/// The first shared runtime, and those that client connections have needed so far.
pub(super) struct Runtimes {
    /// Listeners, the peer port and background tasks.
    pub(super) shared: Runtime,
    /// Dropped after `shared`, whose tasks borrow it: a task must not drop a runtime.
    lanes: Arc<Mutex<Lanes>>,
    clients: Placement,
}

/// Starts gRPC runtimes, and a shared runtime for each group of them.
struct Lanes {
    pools: Pools,
    grpc: Vec<Runtime>,
    first_shared: Handle,
    later_shared: Vec<Runtime>,
}

impl Lanes {
    fn needs_shared(&self) -> bool {
        self.grpc.len() * self.pools.shared / self.pools.grpc > self.later_shared.len()
    }

    fn start(&mut self) -> Result<Lane, ServeError> {
        if self.needs_shared() {
            self.later_shared
                .push(runtime("shared", self.pools.shared_workers)?);
        }
        // Not `new_current_thread`: that runs a connection after each reply from another thread, not after all of them.
        let grpc = runtime("grpc", 1).inspect(keep_a_timer)?;
        let shared = self
            .later_shared
            .last()
            .map_or(&self.first_shared, Runtime::handle);
        let lane = Lane {
            pinned: grpc.handle().clone(),
            shared: shared.clone(),
        };
        self.grpc.push(grpc);
        Ok(lane)
    }

    /// None if all are started, or the system has no room for another.
    fn grow(&mut self) -> Option<Lane> {
        if self.grpc.len() >= self.pools.grpc {
            return None;
        }
        let started = self.start();
        if let Err(error) = &started {
            self.pools.grpc = self.grpc.len();
            let threads = self.grpc.len();
            tracing::warn!(%error, threads, "starting no more gRPC threads; raise the limits of tasks and open files");
        }
        started.ok()
    }
}

impl Runtimes {
    pub(super) fn start(budget: &MemoryBudget) -> Result<Self, ServeError> {
        let pools = Pools::for_machine(budget);
        let shared = runtime("shared", pools.shared_workers)?;
        let mut lanes = Lanes {
            pools,
            grpc: Vec::new(),
            first_shared: shared.handle().clone(),
            later_shared: Vec::new(),
        };
        let initial = (0..pools.grpc.min(Pools::INITIAL_GRPC)).map(|_| lanes.start());
        let initial = initial.collect::<Result<_, _>>()?;
        let lanes = Arc::new(Mutex::new(lanes));
        let weak = Arc::downgrade(&lanes);
        let clients = Placement::spread(initial, move || weak.upgrade()?.lock().ok()?.grow());
        Ok(Self {
            shared,
            lanes,
            clients,
        })
    }

    /// Where client connections run.
    pub(super) fn clients(&self) -> Placement {
        self.clients.clone()
    }

    /// Drops all tasks, and waits for blocking ones for at most `timeout` in all.
    pub(super) fn shut_down(self, timeout: Duration) {
        let started = Instant::now();
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        // No further one may start.
        lanes.pools.grpc = 0;
        let others = [
            mem::take(&mut lanes.grpc),
            mem::take(&mut lanes.later_shared),
        ];
        drop(lanes);
        for runtime in others.into_iter().flatten().chain([self.shared]) {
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
    let mut builder = Builder::new_multi_thread();
    builder
        .thread_name(name)
        .worker_threads(threads)
        .on_thread_start(disk_waits::hand_over_before_waiting)
        .enable_all();
    // tokio panics if the system refuses a runtime's first thread.
    rusd_process::catch_panic(|| builder.build())
        .unwrap_or_else(|reason| Err(io::Error::other(reason)))
        .map_err(|source| ServeError::System {
            doing: "start the runtime",
            source,
        })
}
