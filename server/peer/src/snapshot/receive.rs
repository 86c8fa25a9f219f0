//! Receives the leader's snapshot and installs it, step by step as the actor decides. The member serves meanwhile.

use super::fetch::{FetchError, First, Pages, Source, blocking, present};
use super::file::FilePages;
use super::handle::{Handle, Worker, ask, try_ask};
use super::image::{self, Arriving, Origin};
use super::room;
use crate::dial::DialError;
use crate::handshake::{self, Refusal, refusal};
use crate::metrics::{self, SNAPSHOT_APPLYING, SNAPSHOT_LACKS_SPACE, Transfer};
use crate::peers::Peers;
use crate::responses::{Answer, PeerBody, empty, text};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, TryStreamExt};
use http::{Response, StatusCode};
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::InstallState;
use rusd_messages::raft::{OfferSnapshot, SnapshotInstalled};
use rusd_messages::snapshot::{
    AcceptImage, CatchUp, CatchUpStatus, Failure, FailureKind, ImageRefused, Outcome, StartFetch,
    Step,
};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{Index, MemberId, MemberStatus, Port, Term, Writer};
use rusd_proto::raftpb::SnapshotMetadata;
use rusd_state::StateMachine;
use rusd_state::members::write_incarnations;
use rusd_state::snapshot::open_imported;
use rusd_storage::MvccOptions;
use rusd_storage::engine::{EngineDir, Rewrite, WriteBatch};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::{info, warn};

const NOT_LEADER: Refusal = refusal(StatusCode::CONFLICT, "this member follows another leader");
const BUSY: Refusal = refusal(
    StatusCode::CONFLICT,
    "this member is taking another snapshot",
);

/// The time for a response to reach its socket before a restart. hyper does not report when it has.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);

/// See the module.
pub struct Receiver {
    /// Whom this member knows.
    pub peers: Arc<Peers>,
    /// Where the state is staged.
    pub engines: Arc<EngineDir>,
    /// The directory of those.
    pub store: Arc<Path>,
    /// Who leads, and how far this member is.
    pub status: MemberStatus,
    /// Once Raft has accepted a state, engine and state machine are switched.
    pub install: Port<InstallState<Rewrite, StateMachine>>,
    /// Then Raft resets its log.
    pub installed: Port<SnapshotInstalled>,
    /// The actor that runs the transfers.
    pub actor: Handle,
    /// A transfer of a file has begun and has not verified. The next one takes records: they need less room, outlast a
    /// defragmentation of their sender, and make it find its own damage.
    pub distrusts_files: AtomicBool,
}

impl Receiver {
    /// Performs the incoming transfers of the actor, in a task of the current runtime.
    pub fn serve(self: &Arc<Self>) {
        let (receiver, fetches) = (Arc::downgrade(self), self.actor.fetches.clone());
        rusd_messages::spawn(async move {
            while let Ok(start) = fetches.recv_async().await
                && let Some(receiver) = receiver.upgrade()
            {
                let start = start.open();
                let _logged = counted(&receiver, start.from, receiver.clone().fetch(start)).await;
            }
        });
    }

    /// Answers a leader whose log begins after `index`.
    pub(crate) async fn catch_up(self: &Arc<Self>, from: MemberId, index: &str) -> Answer {
        let least = Index(index.parse().map_err(|_| handshake::BAD_PATH)?);
        let request = |reply| CatchUp { from, least, reply };
        let status = try_ask(&self.actor.ports.catch_up, request).await;
        Ok(match status.ok_or(BUSY)? {
            CatchUpStatus::NotLeader => return Err(NOT_LEADER),
            CatchUpStatus::InProgress => text(StatusCode::ACCEPTED, String::new()),
            CatchUpStatus::Ended(Ok(())) => text(StatusCode::OK, String::new()),
            CatchUpStatus::Ended(Err(failure)) => failed(failure),
        })
    }

    async fn fetch(self: Arc<Self>, start: StartFetch) -> Result<(), Failure> {
        let mut incoming = Incoming::new(self.clone(), start.from);
        let first = incoming.fetch_first(start.least).await;
        self.actor.run(incoming, first).await
    }

    /// Takes what a leader of etcd pushes. It is answered after the install, as it keeps its log until then (PP-26).
    pub(crate) async fn take_image(
        self: &Arc<Self>,
        from: MemberId,
        body: impl Stream<Item = Result<Bytes, String>> + Send + Unpin + 'static,
    ) -> Answer {
        let remote = self.peers.remote(from);
        if !remote.is_some_and(|remote| remote.is_etcd()) {
            return Err(NOT_LEADER);
        }
        let (before_restart, restarting) = oneshot::channel();
        let transfer = self
            .clone()
            .spawn_image(from, Box::pin(body), before_restart);
        let stopping = |_| Ok(failed(FetchError::Stopping.into()));
        match restarting.await {
            Ok(()) => Ok(empty(StatusCode::NO_CONTENT)),
            Err(_no_restart) => transfer.await.unwrap_or_else(stopping),
        }
    }

    /// Receives an image in its own task, so that an accepted transfer runs to its end when the sender disconnects.
    fn spawn_image(
        self: Arc<Self>,
        from: MemberId,
        body: BoxStream<'static, Result<Bytes, String>>,
        before_restart: oneshot::Sender<()>,
    ) -> JoinHandle<Answer> {
        tokio::spawn(async move {
            let actor = &self.actor;
            let request = |reply| AcceptImage { from, reply };
            match try_ask(&actor.ports.accept_image, request).await {
                Some(Ok(())) => {}
                Some(Err(ImageRefused::NotLeader)) => return Err(NOT_LEADER),
                Some(Err(ImageRefused::Busy)) | None => return Err(BUSY),
            }
            let mut incoming = Incoming::new(self.clone(), from);
            incoming.before_restart = Some(before_restart);
            let body = body.inspect_ok(move |piece| metrics::received(from, piece.len()));
            let transfer = async {
                let spooled = incoming.spool(Arriving::new(body)).await;
                actor.run(incoming, spooled).await
            };
            let result = counted(&self, from, transfer).await;
            Ok(result.map_or_else(failed, |()| empty(StatusCode::NO_CONTENT)))
        })
    }
}

/// The data of one incoming transfer.
struct Incoming {
    receiver: Arc<Receiver>,
    from: MemberId,
    pages: Option<Pages>,
    /// In place of `pages`.
    file: Option<FilePages>,
    image: Option<(File, SnapshotMetadata, Origin)>,
    staged: Option<Rewrite>,
    machine: Option<StateMachine>,
    /// That of the sender. It is empty for etcd.
    lineage: Lineage,
    /// The position of the offered state.
    applied: (Index, Term),
    /// Sends the response to etcd's request. Without one, etcd sends a newer snapshot, which causes another restart.
    before_restart: Option<oneshot::Sender<()>>,
}

impl Incoming {
    fn new(receiver: Arc<Receiver>, from: MemberId) -> Self {
        Self {
            receiver,
            from,
            pages: None,
            file: None,
            image: None,
            staged: None,
            machine: None,
            lineage: Lineage::default(),
            applied: Default::default(),
            before_restart: None,
        }
    }

    async fn fetch_first(&mut self, least: Index) -> Result<Outcome, FetchError> {
        let peers = &self.receiver.peers;
        let url = peers.remote(self.from).and_then(|remote| remote.url());
        let url = url.ok_or(DialError::NoAddress)?;
        let mut source = Source::new(url, &peers.shared().identity, self.from);
        let Receiver {
            engines,
            distrusts_files,
            ..
        } = &*self.receiver;
        let takes_file = !distrusts_files.load(Ordering::Relaxed);
        let first = match engines.options().kind.file_format().filter(|_| takes_file) {
            None => source.begin(least).await?,
            Some(format) => match source.begin_any(least, format).await? {
                First::Records(first) => first,
                First::File(first) => {
                    self.lineage = source.lineage().await?;
                    distrusts_files.store(true, Ordering::Relaxed);
                    let file = FilePages::new(source, &first, format, engines.clone()).await?;
                    return Ok(self.file.insert(file).fetched(Ok(first)));
                }
            },
        };
        self.lineage = source.lineage().await?;
        let staged = self.begin_staging().await?;
        let pages = Pages::new(source, &first, staged.engine().clone(), staged.dir())?;
        Ok(self.pages.insert(pages).keep(first))
    }

    async fn spool(
        &mut self,
        mut body: Arriving<impl Stream<Item = Result<Bytes, String>> + Unpin>,
    ) -> Result<Outcome, FetchError> {
        let (from, own) = (self.from, self.receiver.peers.shared().identity.member);
        let (message, told) = body.message().await?;
        let (index, term) = (told.index, self.receiver.status.raft.term().0);
        if (message.from, message.to, message.term) != (from.0, own.0, term) || told.term > term {
            let (to, sent) = (message.to, message.term);
            let reason =
                format!("it is sent to member {to:x} in term {sent}, and this is term {term}");
            return Err(FetchError::Unfit(reason));
        }
        info!(%from, index, "receiving a snapshot");
        let peers = &self.receiver.peers;
        let release = peers
            .shared()
            .connections
            .get(from)
            .and_then(|it| it.version.parse().ok());
        let origin = Origin {
            release: release
                .ok_or_else(|| FetchError::Unfit("its sender is not connected".to_owned()))?,
            modes: Some(peers.modes()),
            v2_store: message.snapshot.unwrap_or_default().data,
            learners: told.conf_state.clone().unwrap_or_default().learners,
        };
        self.image = Some((body.spool(&self.receiver.store).await?, told, origin));
        Ok(Outcome::Spooled(Index(index)))
    }

    async fn begin_staging(&mut self) -> Result<&Rewrite, FetchError> {
        let engines = self.receiver.engines.clone();
        let staged = blocking(move || engines.begin_rewrite()).await?;
        Ok(self.staged.insert(staged))
    }

    /// Stages the last page, and verifies the whole state.
    async fn stage_last(&mut self) -> Result<StateMachine, FetchError> {
        let machine = match self.file.take() {
            Some(file) => self.open_file(file).await,
            None => {
                present(self.pages.take())?
                    .finish(room::beside(&self.receiver.status))
                    .await
            }
        };
        let distrusts_files = &self.receiver.distrusts_files;
        machine.inspect(|_| distrusts_files.store(false, Ordering::Relaxed))
    }

    async fn open_file(&mut self, file: FilePages) -> Result<StateMachine, FetchError> {
        let (staged, last) = file.finish().await?;
        let engine = self.staged.insert(staged).engine().clone();
        let has_room = room::beside(&self.receiver.status);
        blocking(move || open_imported(engine, &last, MvccOptions::default(), &has_room)).await
    }

    async fn stage_image(&mut self) -> Result<StateMachine, FetchError> {
        let (file, told, origin) = present(self.image.take())?;
        let mut known = WriteBatch::new();
        let published = &self.receiver.peers.shared().published;
        write_incarnations(&published.load().incarnations, &mut known);
        let engine = self.begin_staging().await?.engine().clone();
        let has_room = room::beside(&self.receiver.status);
        blocking(move || {
            engine.write(&known)?;
            let machine = image::stage(&file, engine, &origin, &has_room)?;
            image::check(&machine, told).map(|()| machine)
        })
        .await
    }

    /// The snapshot is durable by now.
    async fn restart(&mut self) -> Result<(), FetchError> {
        if let Some(request) = self.before_restart.take()
            && request.send(()).is_ok()
        {
            tokio::time::sleep(RESPONSE_GRACE).await;
        }
        blocking(room::restart).await
    }

    async fn offer(&mut self) -> Result<bool, FetchError> {
        let machine = present(self.machine.as_ref())?;
        self.applied = machine.applied();
        let ((index, term), members) = (self.applied, machine.members().configuration());
        let offer = |reply| OfferSnapshot {
            index,
            term,
            members,
            reply,
        };
        let source = Box::new(std::mem::take(&mut self.lineage));
        let inputs = &self.receiver.peers.vetting().inputs;
        ask(inputs, |reply| PeerInput::Snapshot(offer(reply), source)).await
    }
}

impl Worker for Incoming {
    async fn perform(&mut self, step: Step) -> Result<Outcome, FetchError> {
        match step {
            Step::StageAndFetch => {
                return match &mut self.file {
                    Some(file) => file.stage_and_fetch().await,
                    None => present(self.pages.as_mut())?.stage_and_fetch().await,
                };
            }
            Step::Refetch => {
                return Ok(match &mut self.file {
                    Some(file) => file.refetch().await,
                    None => present(self.pages.as_mut())?.refetch().await,
                });
            }
            Step::StageLast => self.machine = Some(self.stage_last().await?),
            Step::StageImage => self.machine = Some(self.stage_image().await?),
            Step::Offer => {
                if !self.offer().await? {
                    return Ok(Outcome::Declined);
                }
            }
            Step::Install => {
                let machine = Box::new(present(self.machine.take())?);
                let staged = present(self.staged.take())?;
                let has_index = machine.store().has_index();
                SNAPSHOT_APPLYING.set(1);
                let install = |reply| InstallState {
                    staged,
                    machine,
                    reply,
                };
                ask(&self.receiver.install, install).await?;
                if !has_index {
                    self.restart().await?;
                }
            }
            Step::ResetLog => {
                let installed = |reply| SnapshotInstalled { reply };
                ask(&self.receiver.installed, installed).await?;
                SNAPSHOT_APPLYING.set(0);
                let (Index(index), Term(term)) = self.applied;
                info!(index, term, "applied snapshot");
            }
            Step::Discard => {
                if let Some((_, SnapshotMetadata { index, .. }, _)) = self.image.take() {
                    info!(from = %self.from, index, "ignored a snapshot that is not ahead of this member's log");
                }
                (self.pages, self.machine) = (None, None);
                let (file, staged) = (self.file.take(), self.staged.take());
                blocking(move || {
                    drop(file);
                    staged.map_or(Ok(()), Rewrite::abandon)
                })
                .await?;
            }
            Step::Replace | Step::End(_) => return Err(FetchError::OutOfOrder),
        }
        Ok(Outcome::Done)
    }
}

/// Counts a transfer in the metrics, and logs its failure.
async fn counted(
    receiver: &Receiver,
    from: MemberId,
    transfer: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let result = Transfer::RECEIVED.count(from, transfer).await;
    let lacks_space = result
        .as_ref()
        .is_err_and(|it| it.kind == FailureKind::NoSpace);
    SNAPSHOT_LACKS_SPACE.set(lacks_space.into());
    let now_ms = receiver.peers.shared().clock.now_ms();
    Writer::of(&receiver.status.snapshot_refused).set(lacks_space.then_some(now_ms));
    if let Err(Failure { reason, .. }) = &result {
        let remedy = lacks_space.then_some("free space or enlarge the volume");
        warn!(%from, error = %reason, remedy, "failed to receive or install a snapshot; keeping the current data");
    }
    result
}

fn failed(failure: Failure) -> Response<PeerBody> {
    let status = match failure.kind {
        FailureKind::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    text(status, failure.reason)
}
