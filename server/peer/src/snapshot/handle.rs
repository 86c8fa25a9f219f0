//! The transport's connection to the snapshot actor.

use super::fetch::FetchError;
use actix_rt::{Arbiter, System};
use rusd_messages::raft::PeerReport;
use rusd_messages::snapshot::{Failure, Outcome, Progress, StartFetch, StartSend, Step};
use rusd_messages::{Clock, Delivery, Port, RaftStatus, Reply, Tick, fatal};
use rusd_snapshot::{Links, Ports, Started};
use std::sync::Arc;
use std::time::Duration;

/// The tick interval of a standalone actor.
const TICK: Duration = Duration::from_millis(100);

/// The actor's ports, and the queues on which it starts transfers.
#[derive(Clone)]
pub struct Handle {
    /// The ports of the actor.
    pub ports: Ports,
    pub(super) sends: flume::Receiver<Delivery<StartSend>>,
    pub(super) fetches: flume::Receiver<Delivery<StartFetch>>,
    /// A standalone actor ends when the last clone is dropped.
    _alive: Option<flume::Sender<()>>,
}

/// Performs the steps of an incoming transfer, and holds its data.
pub(super) trait Worker {
    async fn perform(&mut self, step: Step) -> Result<Outcome, FetchError>;
}

impl Handle {
    /// Links the actor to Raft and to the transport.
    pub fn connect(actor: Started, report: Port<PeerReport>) -> Self {
        let (send, sends) = Port::to_thread("snapshot_start_send", 1);
        let (fetch, fetches) = Port::to_thread("snapshot_start_fetch", 1);
        let links = Links {
            report,
            send,
            fetch,
        };
        Self {
            ports: actor.connect(links),
            sends,
            fetches,
            _alive: None,
        }
    }

    /// An actor on its own thread, for callers without a node: a rescue, and the public constructors of this module.
    pub(super) fn standalone(raft: Arc<RaftStatus>, report: Option<Port<PeerReport>>) -> Self {
        const DOING: &str = "starting the snapshot thread";
        let report = report.unwrap_or_else(|| Port::to_thread("snapshot_report", 1).0);
        let ((alive, dropped), (sender, started)) = (flume::bounded(0), flume::bounded(1));
        let run = async move {
            let handle = Self::connect(rusd_snapshot::start(&Arbiter::current(), raft), report);
            let (tick, clock) = (handle.ports.tick.clone(), Clock::start());
            let _caller_waits = sender.send(handle);
            while tokio::time::timeout(TICK, dropped.recv_async())
                .await
                .is_err()
            {
                let now_ms = clock.now_ms();
                let _coalesced = tick.tell(Tick { now_ms });
            }
        };
        let thread = std::thread::Builder::new().name("snapshot".to_owned());
        if let Err(error) = thread.spawn(|| System::new().block_on(run)) {
            fatal(DOING, &error);
        }
        Self {
            _alive: Some(alive),
            ..started.recv().unwrap_or_else(|error| fatal(DOING, &error))
        }
    }

    /// Reports the outcome of the first step, then performs the steps that the actor names until the transfer ends.
    pub(super) async fn run(
        &self,
        mut worker: impl Worker,
        mut done: Result<Outcome, FetchError>,
    ) -> Result<(), Failure> {
        loop {
            let outcome = done.unwrap_or_else(|error| Outcome::Failed(error.into()));
            done = match ask(&self.ports.progress, |reply| Progress { outcome, reply }).await {
                Ok(Step::End(result)) => return result,
                Ok(step) => worker.perform(step).await,
                Err(stopping) => {
                    let _next_start_removes_it = worker.perform(Step::Discard).await;
                    return Err(stopping.into());
                }
            };
        }
    }
}

/// Sends a message of a transfer and waits for the reply. A transfer has one message in flight.
pub(super) async fn ask<M: Send + 'static, T: Send + 'static>(
    port: &Port<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> Result<T, FetchError> {
    let (reply, answer) = Reply::channel();
    port.deliver(message(reply))
        .map_err(|_| FetchError::Stopping)?;
    answer.await.map_err(|_| FetchError::Stopping)
}

/// As [`ask`], for a peer's request, which a full queue refuses.
pub(super) async fn try_ask<M: Send + 'static, T: Send + 'static>(
    port: &Port<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> Option<T> {
    let (reply, answer) = Reply::channel();
    port.tell(message(reply)).ok()?;
    answer.await.ok()
}
