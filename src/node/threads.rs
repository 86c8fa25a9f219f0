//! The threads that actors run on.

use actix_rt::{Arbiter, ArbiterHandle, System};
use rusd_messages::Clock;
use rusd_messages::ticker::StartTicking;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::runtime::Handle;

/// One for each heavy actor, one for the light ones, and one that holds them together.
pub struct Threads {
    system: System,
    system_thread: JoinHandle<()>,
    /// Consensus.
    pub raft: ArbiterHandle,
    /// The runtime of that thread, which also reads the streams of other members.
    pub raft_runtime: Handle,
    /// The state machine.
    pub mvcc: ArbiterHandle,
    /// The watch hub.
    pub watch: ArbiterHandle,
    /// Lease timer, compactor, members.
    pub timers: ArbiterHandle,
    /// The auth actor, which reads key files and signs tokens.
    pub auth: ArbiterHandle,
    /// The clock that ticks are made from.
    pub clock: Clock,
    /// Dropping it ends the ticks.
    ticking: Arc<()>,
}

impl Threads {
    /// Starts them.
    pub fn start() -> io::Result<Self> {
        let (sender, started) = std::sync::mpsc::channel();
        let system_thread = std::thread::Builder::new()
            .name("actors".to_owned())
            .spawn(move || {
                let runner = System::new();
                runner.block_on(async {
                    let handles = ["raft", "mvcc", "watch", "timers", "auth"].map(arbiter);
                    // Only a starter that has given up does not receive.
                    let _gone = sender.send((System::current(), handles));
                });
                if let Err(error) = runner.run() {
                    tracing::warn!(%error, "the actor system ended with an error");
                }
            })?;
        let (system, [raft, mvcc, watch, timers, auth]) =
            started.recv().map_err(io::Error::other)?;
        let (sender, runtime) = std::sync::mpsc::channel();
        raft.spawn_fn(move || drop(sender.send(Handle::current())));
        Ok(Self {
            system,
            system_thread,
            raft,
            raft_runtime: runtime.recv().map_err(io::Error::other)?,
            mvcc,
            watch,
            timers,
            auth,
            clock: Clock::start(),
            ticking: Arc::default(),
        })
    }

    /// Makes an actor tick itself for as long as the threads exist.
    pub fn ticks(&self) -> StartTicking {
        StartTicking::new(self.clock, &self.ticking)
    }

    /// Ends them, and waits until they have ended. What an actor still has to do is dropped: stop the actors first.
    pub async fn stop(self) {
        self.system.stop();
        let _ended = tokio::task::spawn_blocking(move || self.system_thread.join()).await;
    }
}

/// The names that actix gives are all the same in the 15 bytes that Linux shows to `top` and in profiles.
fn arbiter(name: &'static str) -> ArbiterHandle {
    let arbiter = Arbiter::new().handle();
    arbiter.spawn_fn(move || drop(std::fs::write("/proc/thread-self/comm", name)));
    arbiter
}

/// Unlike a blocking task, the thread does not delay the exit of the process. The work may be killed at any point.
pub async fn detached<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)
}
