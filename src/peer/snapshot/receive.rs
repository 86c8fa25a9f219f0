//! A member that its leader tells to catch up: it fetches the leader's state and installs it, and serves all the while.

use super::fetch::{FetchError, Source, blocking};
use crate::peer::handshake::{self, Refusal, refusal};
use crate::peer::metrics::{SNAPSHOT_APPLYING, Transfer};
use crate::peer::peers::Peers;
use crate::peer::server::{Answer, text};
use http::StatusCode;
use rusd_messages::mvcc::InstallState;
use rusd_messages::raft::{OfferSnapshot, SnapshotInstalled};
use rusd_messages::{Index, MemberId, Port, RaftStatus, Reply};
use rusd_state::StateMachine;
use rusd_storage::engine::{EngineDir, EngineError, Rewrite};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// How long the leader is kept waiting before it hears that this member is still at it.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

const NOT_LEADER: Refusal = refusal(StatusCode::CONFLICT, "this member follows another leader");

/// See the module.
pub struct Receiver {
    /// Whom this member knows.
    pub peers: Arc<Peers>,
    /// Where the state is staged.
    pub engines: Arc<EngineDir>,
    /// Who leads, and how far this member is.
    pub raft: Arc<RaftStatus>,
    /// The first step of an install: Raft decides.
    pub offer: Port<OfferSnapshot>,
    /// The second: engine and state machine are switched.
    pub install: Port<InstallState<Rewrite, StateMachine>>,
    /// The third: Raft resets its log.
    pub installed: Port<SnapshotInstalled>,
    /// The one transfer that there may be.
    pub running: Running,
}

/// A task of its own: an install is never left half done because whoever asked for it has gone.
#[derive(Default)]
pub struct Running(Mutex<Option<JoinHandle<Result<(), FetchError>>>>);

impl Receiver {
    /// Answers a leader whose log begins after `index`.
    pub(in crate::peer) async fn catch_up(self: &Arc<Self>, from: MemberId, index: &str) -> Answer {
        let least = Index(index.parse().map_err(|_| handshake::BAD_PATH)?);
        if self.raft.leader() != Some(from) {
            return Err(NOT_LEADER);
        }
        let url = self.peers.remote(from).and_then(|remote| remote.url());
        let identity = &self.peers.shared().identity;
        let source = Source::new(url.ok_or(handshake::STRANGER)?, identity, from);
        let outcome = async {
            let mut running = self.running.0.lock().await;
            if running.is_none() && self.raft.committed() >= least {
                return Ok(());
            }
            let begin = || tokio::spawn(self.clone().run(from, source, least));
            let outcome = running.get_or_insert_with(begin).await;
            *running = None;
            outcome.unwrap_or(Err(FetchError::Stopping))
        };
        Ok(match tokio::time::timeout(ANSWER_WITHIN, outcome).await {
            Err(_not_yet) => text(StatusCode::ACCEPTED, String::new()),
            Ok(Ok(())) => text(StatusCode::OK, String::new()),
            Ok(Err(FetchError::Engine(full @ EngineError::Full { .. }))) => {
                text(StatusCode::INSUFFICIENT_STORAGE, full.to_string())
            }
            Ok(Err(error)) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        })
    }

    async fn run(
        self: Arc<Self>,
        from: MemberId,
        source: Source,
        least: Index,
    ) -> Result<(), FetchError> {
        let outcome = Transfer::RECEIVED
            .count(from, self.fetch(from, source, least))
            .await;
        if let Err(error) = &outcome {
            warn!(%from, %error, "cannot take the state of another member; going on with the old one");
        }
        outcome
    }

    async fn fetch(
        &self,
        from: MemberId,
        mut source: Source,
        least: Index,
    ) -> Result<(), FetchError> {
        let first = source.begin(least).await?;
        let engines = self.engines.clone();
        let staged = blocking(move || engines.begin_rewrite()).await?;
        let still_leads = || self.raft.leader().is_none_or(|leader| leader == from);
        let offered = async {
            let into = (staged.engine().clone(), staged.dir());
            let machine = source.stage(first, into, still_leads).await?;
            let ((index, term), members) = (machine.applied(), machine.members().list().to_vec());
            let offer = |reply| OfferSnapshot {
                index,
                term,
                members,
                reply,
            };
            Ok(ask(&self.offer, offer).await?.then_some(machine))
        };
        match offered.await {
            Ok(Some(machine)) => self.install(staged, machine).await,
            unused => {
                let removed = blocking(move || staged.abandon()).await;
                unused.and(removed)
            }
        }
    }

    async fn install(&self, staged: Rewrite, machine: StateMachine) -> Result<(), FetchError> {
        let ((index, term), machine) = (machine.applied(), Box::new(machine));
        SNAPSHOT_APPLYING.set(1);
        ask(&self.install, |reply| InstallState {
            staged,
            machine,
            reply,
        })
        .await?;
        ask(&self.installed, |reply| SnapshotInstalled { reply }).await?;
        SNAPSHOT_APPLYING.set(0);
        info!(index = index.0, term = term.0, "applied snapshot");
        Ok(())
    }
}

async fn ask<M: Send + 'static, T: Send + 'static>(
    port: &Port<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> Result<T, FetchError> {
    let (reply, answer) = Reply::channel();
    port.deliver(message(reply))
        .map_err(|_| FetchError::Stopping)?;
    answer.await.map_err(|_| FetchError::Stopping)
}
