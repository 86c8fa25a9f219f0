//! The transport's connection to the snapshot actor.

use super::fetch::FetchError;
use actix_rt::{Arbiter, System};
use rusd_messages::snapshot::{Failure, Outcome, Progress, StartFetch, StartSend, Step};
use rusd_messages::ticker::StartTicking;
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Clock, Delivery, Port, Reply, fatal};
use rusd_snapshot::{Links, Ports};
use std::sync::Arc;

/// The actor's ports, and the queues on which it starts transfers.
#[derive(Clone)]
pub struct Handle {
    /// The ports of the actor.
    pub ports: Ports,
    pub(super) sends: flume::Receiver<Delivery<StartSend>>,
    pub(super) fetches: flume::Receiver<Delivery<StartFetch>>,
}

/// Performs the steps of an incoming transfer, and holds its data.
pub(super) trait Worker {
    async fn perform(&mut self, step: Step) -> Result<Outcome, FetchError>;
}

impl Handle {
    /// For the actor with these ports. Also returns the actor's links to Raft and to the transport.
    pub fn new(ports: Ports, report: Port<PeerInput>) -> (Self, Links) {
        let (send, sends) = Port::to_thread("snapshot_start_send", 1);
        let (fetch, fetches) = Port::to_thread("snapshot_start_fetch", 1);
        let handle = Self {
            ports,
            sends,
            fetches,
        };
        (
            handle,
            Links {
                report,
                send,
                fetch,
            },
        )
    }

    /// An actor for a rescue, which precedes the node. Its thread ends when the second result is dropped.
    pub(super) fn for_rescue() -> (Self, flume::Sender<()>) {
        let ((mailbox, ports), (alive, dropped)) = (rusd_snapshot::mailbox(), flume::bounded(0));
        // A rescue sends no snapshot, so there is nothing to report.
        let (handle, links) = Self::new(ports, Port::to_thread("snapshot_report", 1).0);
        let run = async move {
            let owner = Arc::default();
            let mailbox = mailbox.ticking(StartTicking::new(Clock::start(), &owner));
            rusd_snapshot::start(mailbox, &Arbiter::current(), Arc::default(), links);
            let _dropped = dropped.recv_async().await;
        };
        let thread = std::thread::Builder::new().name("snapshot".to_owned());
        if let Err(error) = thread.spawn(|| System::new().block_on(run)) {
            fatal("starting the snapshot thread", &error);
        }
        (handle, alive)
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
