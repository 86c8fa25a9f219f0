//! Starts the actor and its worker threads.
#![allow(clippy::disallowed_methods)]

use crate::actor::{Backup, Done};
use crate::core::{Config, Core, Options};
use crate::job::{Job, Outcome, Proof};
use crate::metrics::Report;
use crate::retention::Retention;
use crate::worker::{Member, Worker};
use actix::ArbiterHandle;
use rusd_backup_archive::{Access, ArchiveError, Identities, Location, Recipients, Store};
use rusd_messages::backup::BackUp;
use rusd_messages::{Mailbox, Port, Stop, Tick};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

/// What the actor is started with.
pub struct Settings {
    /// The settings of the core.
    pub config: Config,
    /// The archive.
    pub location: Location,
    /// The keys to encrypt to.
    pub recipients: Recipients,
    /// Lowers the priority of the calling thread.
    pub lower_priority: fn(),
}

/// What the actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// An operator's orders.
    pub orders: Port<BackUp>,
    /// Time.
    pub tick: Port<Tick>,
    /// Uploads the last entries and ends the actor. Send it before Raft stops.
    pub stop: Port<Stop>,
}

/// What the worker threads share.
struct Shared {
    settings: Settings,
    member: Arc<dyn Member + Send + Sync>,
    /// Opened by the first job that can: a directory or a CA file may appear later.
    store: Mutex<Option<Arc<Store>>>,
    done: Port<Done>,
    identity: Option<PathBuf>,
    retention: Retention,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<Backup>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        orders: mailbox.port("backup_order", 16),
        tick: mailbox.port("backup_tick", 1),
        stop: mailbox.port("backup_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor on an arbiter, which it may share. `identity` is the file of the private key. Call it before Raft
/// can truncate its log.
pub fn start(
    mailbox: Mailbox<Backup>,
    arbiter: &ArbiterHandle,
    settings: Settings,
    (mut options, identity): (Options, Option<PathBuf>),
    member: Arc<dyn Member + Send + Sync>,
) -> io::Result<()> {
    options.recipients = settings.recipients.fingerprint();
    options.has_identity = identity.is_some();
    options.archive = rusd_backup_archive::Provenance::archive_id(&settings.location);
    let sample = member.sample();
    member.hold(sample.log_begins_after);
    let ((quick, quick_jobs), (slow, slow_jobs)) = (flume::bounded(1), flume::bounded(1));
    let (proofs, proof_jobs) = flume::bounded(1);
    let actor = Backup {
        core: Core::new(settings.config, options, sample.log_begins_after),
        member: member.clone(),
        quick,
        slow,
        proofs,
        report: Report::new(settings.config.policy.interval_ms, options),
        stopping: None,
        ticker: Default::default(),
        interval_ms: settings.config.policy.interval_ms,
    };
    let lower_priority = settings.lower_priority;
    let shared = Arc::new(Shared {
        retention: Retention::new(settings.config.member, settings.config.policy.retention_ms),
        settings,
        member,
        store: Mutex::default(),
        done: mailbox.port("backup_done", 3),
        identity,
    });
    let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
    let (for_quick, for_proofs) = (shared.clone(), shared.clone());
    thread("backup-log").spawn(move || for_quick.work(&quick_jobs))?;
    thread("backup-base").spawn(move || {
        lower_priority();
        shared.work(&slow_jobs);
    })?;
    thread("backup-proof").spawn(move || {
        lower_priority();
        for_proofs.prove(&proof_jobs);
    })?;
    mailbox.start(arbiter, actor);
    Ok(())
}

impl Shared {
    fn store(&self) -> Result<Arc<Store>, ArchiveError> {
        let mut store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = match store.take() {
            Some(opened) => opened,
            None => {
                let (opened, member) = (
                    Store::open(&self.settings.location, Access::Upload)?,
                    self.member.clone(),
                );
                let opened = opened.with_notice(|text| tracing::warn!("{text}"));
                Arc::new(opened.in_background(move |bytes| member.check_archive_space(bytes)))
            }
        };
        Ok(store.insert(opened).clone())
    }

    fn work(&self, jobs: &flume::Receiver<Box<Job>>) {
        for job in jobs {
            let done = self.with_worker(&|| jobs.is_disconnected(), |it| it.perform(&job));
            // Until a survey has succeeded, every job is a survey.
            let mut outcome = done.unwrap_or_else(|error| Outcome::Surveyed {
                survey: Err(error),
                commit: None,
                pages: 0,
            });
            self.exchange_retention(&mut outcome, &job);
            let _stopped = self.done.deliver(Done::Job(Box::new(outcome)));
        }
    }

    /// Records this member's retention after a survey of its own archive, and adds the cluster's to a listing.
    fn exchange_retention(&self, outcome: &mut Outcome, job: &Job) {
        let now_ms = self.member.now_ms();
        match outcome {
            Outcome::Surveyed {
                survey: Ok(survey), ..
            } if job.has_backup && survey.head.claim == job.claim => {
                if let Ok(store) = self.store() {
                    self.retention.record(&store, now_ms);
                }
            }
            Outcome::Listed { listing, .. } => {
                if let (Ok(listed), Ok(store)) = (&mut *listing, self.store()) {
                    match self.retention.longest(&store, &listed.members, now_ms) {
                        Ok(retention_ms) => listed.policy.retention_ms = retention_ms,
                        Err(error) => *listing = Err(error),
                    }
                }
            }
            _ => {}
        }
    }

    fn prove(&self, proofs: &flume::Receiver<Proof>) {
        for proof in proofs {
            let keys =
                Identities::read_all(self.identity.iter().chain(self.member.more_identities()));
            let result =
                self.with_worker(&|| proofs.is_disconnected(), |it| it.prove(&proof, keys));
            let _stopped = self.done.deliver(Done::Proof(result.flatten()));
        }
    }

    fn with_worker<T>(
        &self,
        is_canceled: &dyn Fn() -> bool,
        work: impl FnOnce(&Worker<'_>) -> T,
    ) -> Result<T, ArchiveError> {
        self.member.await_clearance();
        Ok(work(&Worker {
            id: self.settings.config.member,
            member: &*self.member,
            objects: &*self.store()?,
            recipients: &self.settings.recipients,
            is_canceled,
        }))
    }
}
