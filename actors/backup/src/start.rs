//! Starts the actor and its two worker threads.
#![allow(clippy::disallowed_methods)]

use crate::actor::Backup;
use crate::core::{Config, Core};
use crate::job::{Job, Outcome};
use crate::metrics::Report;
use crate::worker::{Member, Worker};
use actix::{Actor, ArbiterHandle};
use rusd_archive::{Access, ArchiveError, Location, Objects, Recipients, Store};
use rusd_messages::{Port, Stop, Tick};
use std::io;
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
    /// Time. The period of the ticks is the resolution of a restore to a time.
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
    done: Port<Outcome>,
}

/// Starts the actor on an arbiter, which it may share. Call it before Raft can truncate its log.
pub fn start(
    arbiter: &ArbiterHandle,
    settings: Settings,
    member: Arc<dyn Member + Send + Sync>,
) -> io::Result<Ports> {
    let sample = member.sample();
    member.hold(sample.log_begins_after);
    let ((quick, quick_jobs), (slow, slow_jobs)) = (flume::bounded(1), flume::bounded(1));
    let actor = Backup {
        core: Core::new(settings.config, sample.log_begins_after),
        member: member.clone(),
        quick,
        slow,
        report: Report::new(settings.config.policy.interval_ms, sample.mark.time_ms),
        stopping: None,
    };
    let address = Backup::start_in_arbiter(arbiter, move |_| actor);
    let lower_priority = settings.lower_priority;
    let shared = Arc::new(Shared {
        settings,
        member,
        store: Mutex::default(),
        done: Port::new("backup_done", 2, &address),
    });
    let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
    let for_quick = shared.clone();
    thread("backup-log").spawn(move || for_quick.work(&quick_jobs))?;
    thread("backup-base").spawn(move || {
        lower_priority();
        shared.work(&slow_jobs);
    })?;
    Ok(Ports {
        tick: Port::new("backup_tick", 1, &address),
        stop: Port::new("backup_stop", 1, &address),
    })
}

impl Shared {
    fn store(&self) -> Result<Arc<Store>, ArchiveError> {
        let mut store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = match store.take() {
            Some(opened) => opened,
            None => Arc::new(Store::open(&self.settings.location, Access::Upload)?),
        };
        Ok(store.insert(opened).clone())
    }

    fn work(&self, jobs: &flume::Receiver<Job>) {
        for job in jobs {
            let outcome = match self.store() {
                Ok(store) => self.perform(job, &*store, &|| jobs.is_disconnected()),
                // Until a survey has succeeded, every job is a survey.
                Err(error) => Outcome::Surveyed(Err(error)),
            };
            let _stopped = self.done.deliver(outcome);
        }
    }

    fn perform(&self, job: Job, objects: &dyn Objects, is_canceled: &dyn Fn() -> bool) -> Outcome {
        let worker = Worker {
            id: self.settings.config.member,
            member: &*self.member,
            objects,
            recipients: &self.settings.recipients,
            is_canceled,
        };
        worker.perform(job)
    }
}
