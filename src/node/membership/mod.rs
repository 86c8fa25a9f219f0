//! Runs the actor of `--auto-membership`, and performs its effects. It starts before the node.
//!
//! `asking` polls other processes, `local` changes the data directory, and `cluster` reads and changes the running
//! cluster. `volumes` notices a volume that is mounted late.

mod asking;
mod cluster;
mod local;
mod volumes;

use super::start_gate::Passage;
use super::{Node, NodeParts, StartGate, millis};
use actix_rt::{Arbiter, System};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rusd_autopilot::{
    self as autopilot, Autopilot, Effect, Found, Input, Listed, Owner, PilotLinks, PilotMessage,
    Report, Task,
};
use rusd_disk::membership::MembershipFiles;
use rusd_members::start_gate::Candidate;
use rusd_messages::{Clock, Delivery, Port};
use rusd_net::tls::{self, Connector};
use rusd_peer::Greeter;
use rusd_proto::member_json::MemberJson;
use rusd_proto::rusdpb::MembershipStatus;
use rusd_settings::{AutoMembership, Config};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

const TICKS_PER_ELECTION: u32 = 3;
/// One request for each peer, a listing and a task.
const EFFECTS_QUEUE: usize = 256;

/// How far the core has let the server go.
#[derive(Clone, Default)]
struct Stage {
    opens: bool,
    serves: bool,
    /// Ok if the process is to restart.
    end: Option<Result<(), String>>,
}

/// See the module.
pub(crate) struct Membership {
    config: Config,
    settings: AutoMembership,
    pub(crate) files: MembershipFiles,
    connector: Connector,
    gate: Arc<StartGate>,
    /// It remembers the callers from one proposal to the next.
    passage: tokio::sync::Mutex<Passage>,
    pub(crate) greeter: Greeter,
    actor: Port<PilotMessage>,
    published: Arc<ArcSwap<(Report, MembershipStatus)>>,
    stage: watch::Sender<Stage>,
    cluster: OnceLock<cluster::Cluster>,
    /// The members that this one has joined.
    joined: OnceLock<Vec<MemberJson>>,
    /// The backup's claim that this member has made by its restore.
    claim_id: OnceLock<u64>,
    /// Dropping it ends the actor's thread.
    _alive: flume::Sender<()>,
}

fn sorted(mut urls: Vec<String>) -> Vec<String> {
    urls.sort();
    urls
}

fn core_config(
    config: &Config,
    settings: &AutoMembership,
    files: &MembershipFiles,
) -> autopilot::Config {
    let listed = |(name, urls): (&str, &rusd_settings::Urls)| Listed {
        name: name.to_owned(),
        urls: sorted(urls.to_strings()),
    };
    let mut list: Vec<Listed> = config.cluster.initial.members().map(listed).collect();
    list.sort_by_key(|it| settings.order.iter().position(|name| *name == it.name));
    autopilot::Config {
        process: rand::random(),
        own: listed((&config.member.name, &config.cluster.advertise_peer_urls)),
        list,
        cluster_token: config.cluster.token.clone(),
        has_discovery: settings.discovery.is_some(),
        doubts_callers: doubts_callers(config),
        lacks_a_volume: files.lacks_a_volume(),
        restores_after_ms: (config.backup.as_ref())
            .filter(|it| it.restore_if_empty)
            .map(|it| rusd_backup::silence_ms(millis(it.interval))),
        election_ms: millis(config.raft.election_timeout),
        timeout_ms: millis(settings.timeout),
    }
}

/// Whether a client could pass for a member of `--auto-membership`.
pub(crate) fn doubts_callers(config: &Config) -> bool {
    let lacks_token =
        (config.cluster.auto_membership.as_ref()).is_some_and(|it| it.token.is_empty());
    lacks_token && tls::accepts_clients_as_peers(&config.tls)
}

fn start_actor(
    core: Autopilot,
    links: PilotLinks,
) -> io::Result<(Port<PilotMessage>, flume::Sender<()>)> {
    let ((alive, dropped), (sender, started)) = (flume::bounded(0), flume::bounded(1));
    let run = async move {
        let _caller_waits = sender.send(autopilot::start(&Arbiter::current(), core, links));
        let _ended = dropped.recv_async().await;
    };
    std::thread::Builder::new()
        .name("membership".to_owned())
        .spawn(|| System::new().block_on(run))?;
    Ok((started.recv().map_err(io::Error::other)?, alive))
}

impl Membership {
    /// Its effects run in the current runtime.
    pub(crate) fn start(
        config: Config,
        settings: AutoMembership,
        files: MembershipFiles,
        gate: Arc<StartGate>,
        connector: Connector,
    ) -> io::Result<Arc<Self>> {
        let arrivals = files.watch();
        let found = match files.find() {
            Found::Data(_) | Found::Removed(_) if config.cluster.force_new => {
                Found::Data(Owner::default())
            }
            found => found,
        };
        rusd_process::allow_restart(true);
        // The core asks the listed members itself.
        let candidate = Candidate {
            is_sole: config.cluster.initial.members().count() == 1,
            ..Candidate::default()
        };
        let clock = Clock::start();
        let core = Autopilot::new(
            core_config(&config, &settings, &files),
            files.notes(),
            found,
            clock.now_ms(),
        );
        let published = Arc::new(ArcSwap::from_pointee((core.report(), core.status())));
        let (cell, (effects, queued)) = (
            published.clone(),
            Port::to_thread("membership_effects", EFFECTS_QUEUE),
        );
        let publish = Box::new(move |report, status| cell.store(Arc::new((report, status))));
        let (actor, _alive) = start_actor(core, PilotLinks { effects, publish })?;
        let membership = Arc::new(Self {
            greeter: Greeter::new(&settings.token),
            config,
            settings,
            files,
            connector,
            passage: gate.begin(candidate).into(),
            gate,
            actor,
            published,
            stage: watch::Sender::default(),
            cluster: OnceLock::new(),
            joined: OnceLock::new(),
            claim_id: OnceLock::new(),
            _alive,
        });
        rusd_messages::spawn(membership.clone().drive(clock, queued));
        rusd_messages::spawn(membership.clone().watch_volumes(arrivals));
        Ok(membership)
    }

    /// One task samples all views, so that none overtakes a newer one.
    async fn drive(self: Arc<Self>, clock: Clock, effects: flume::Receiver<Delivery<Effect>>) {
        let mut ticks =
            tokio::time::interval(self.config.raft.election_timeout / TICKS_PER_ELECTION);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut running = FuturesUnordered::new();
        loop {
            let outcome = tokio::select! {
                Ok(effect) = effects.recv_async() => {
                    running.extend(self.clone().perform(effect.open()));
                    continue;
                }
                Some(outcome) = running.next() => Some(outcome),
                _ = ticks.tick() => None,
            };
            let is_full = self
                .actor
                .tell(PilotMessage::Input(Input::Tick(clock.now_ms())))
                .is_err();
            if let Some(cluster) = self.cluster.get().filter(|_| !is_full || outcome.is_some()) {
                cluster
                    .context
                    .connections
                    .set_history(self.owner().history);
                let successors = cluster.context.status.raft.successors.get();
                self.input(Input::View(cluster.view(), successors));
            }
            outcome.into_iter().for_each(|it| self.input(it));
        }
    }

    fn input(&self, input: Input) {
        // The actor runs as long as this handle exists.
        let _delivered = self.actor.deliver(PilotMessage::Input(input));
    }

    /// Returns the work that has an outcome.
    fn perform(self: Arc<Self>, effect: Effect) -> Option<BoxFuture<'static, Input>> {
        match effect {
            Effect::Ask(target) => return Some(self.ask(target).boxed()),
            Effect::ListArchive => return Some(self.list_archive().map(Input::Listed).boxed()),
            Effect::Do(task) => return Some(self.run(task).map(Input::Done).boxed()),
            Effect::Decided(_) => {}
            Effect::Open => self.stage.send_modify(|it| it.opens = true),
            Effect::Serve => self.stage.send_modify(|it| it.serves = true),
            Effect::Leave => self.stage.send_modify(|it| it.end = Some(Ok(()))),
            Effect::Stop(error) => self.stage.send_modify(|it| it.end = Some(Err(error))),
        }
        None
    }

    async fn run(self: Arc<Self>, task: Task) -> Result<(), String> {
        let cluster = self.cluster.get().ok_or("Raft does not run");
        let outcome = match task {
            Task::Record(notes) => return self.record(notes).await,
            Task::Mark(owner) => return self.on_disk(move |it| it.files.mark(owner, false)).await,
            Task::Bootstrap(owner, proposal) => {
                return self.on_disk(move |it| it.bootstrap(owner, &proposal)).await;
            }
            Task::Join(owner, members) => return self.join(owner, members).await,
            Task::SetAside(notes) => return self.on_disk(move |it| it.set_aside(&notes)).await,
            Task::Intend(intent) => cluster?.intend(intent).await,
            Task::Add(member) => cluster?.add(&member).await,
            Task::Promote(id) => cluster?.promote(id).await,
            Task::Remove(id) => cluster?.remove(id).await,
            Task::Update(id, urls) => cluster?.update(id, urls).await,
            Task::Transfer(id) => cluster?.transfer(id).await,
        };
        outcome.map_err(|error| error.to_string())
    }

    fn owner(&self) -> Owner {
        self.published.load().0.owner
    }

    async fn reached(&self, is_reached: impl FnMut(&Stage) -> bool) -> Stage {
        // The sender is a field of this handle, so the channel is open.
        self.stage
            .subscribe()
            .wait_for(is_reached)
            .await
            .map(|it| it.clone())
            .unwrap_or_default()
    }

    /// Waits until the data directory may be opened, and tells the node what has been decided.
    pub(crate) async fn opens(&self, parts: &mut NodeParts) {
        self.reached(|it| it.opens).await;
        parts.bootstrap.prepared = Some(self.joined.get().cloned().unwrap_or_default());
        parts.peers.history = self.owner().history;
        parts.continue_claim(self.claim_id.get().copied());
    }

    /// Raft runs.
    pub(crate) fn attach(self: &Arc<Self>, node: &Node) {
        self.cluster.get_or_init(|| cluster::Cluster {
            context: node.context(),
            intent: node.intent.clone(),
            peers: node.peers.peers.clone(),
        });
        node.api.steer_by(self.clone());
    }

    /// Waits until this member is a voter.
    pub(crate) async fn serves(&self) {
        self.reached(|it| it.serves).await;
    }

    /// Waits until the process is to restart, or to exit with an error.
    pub(crate) async fn ends(&self) -> Result<(), String> {
        self.reached(|it| it.end.is_some())
            .await
            .end
            .unwrap_or(Ok(()))
    }

    /// Why the member does not serve yet.
    pub(crate) fn waiting(&self) -> String {
        let fork = self.cluster.get().and_then(cluster::Cluster::fork);
        fork.or_else(|| self.published.load().0.waiting.clone())
            .unwrap_or_else(|| "starting".to_owned())
    }

    /// The data may have writes that the cluster lacks. The member waits for an operator.
    pub(crate) fn hold(&self, error: String) {
        tracing::error!(error, "this member waits for an operator");
        self.input(Input::Held(error));
    }

    /// The data is beyond repair. The core decides when the process [ends](Self::ends).
    pub(crate) fn take_over(&self, error: &str) {
        // The rest of the text has the manual remedy.
        let cause = error
            .split(". ")
            .next()
            .filter(|_| self.owner().history != 0);
        self.input(Input::Damaged(cause.unwrap_or(error).to_owned()));
    }

    /// Stores the removal with the data, so that the restarted process waits. Without a history ID it exits instead.
    pub(crate) fn note_removal(&self) -> Result<(), String> {
        let report = &self.published.load().0;
        match (&report.state, report.owner.history) {
            // The data has been set aside.
            (autopilot::State::Unusable { .. }, _) => {}
            (_, 0) => rusd_process::allow_restart(false),
            _ => self
                .files
                .mark(report.owner, true)
                .map_err(|error| error.to_string())?,
        }
        Ok(())
    }
}
