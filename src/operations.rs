//! What operators ask of the process beside serving: audit log, traces, locked memory, and SIGHUP.

use crate::node::Tuner;
use rusd_messages::MemoryBudget;
use rusd_process::{audit, logging};
use rusd_settings::{Change, Config, Values};
use std::io;
use std::path::PathBuf;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

/// Why it cannot be done.
#[derive(Debug, thiserror::Error)]
pub enum OperationsError {
    /// `--audit-log`.
    #[error("cannot open the file {0} of --audit-log: {1}")]
    Audit(PathBuf, io::Error),
    /// `--distributed-tracing-address`.
    #[error("--distributed-tracing-address is {0:?}: give it as host:port")]
    Collector(String),
    /// `--memory-mlock`.
    #[error(
        "--memory-mlock needs CAP_IPC_LOCK, or no limit of locked memory (LimitMEMLOCK=infinity): {0}"
    )]
    LockMemory(io::Error),
    /// The operating system.
    #[error("cannot listen for SIGHUP: {0}")]
    Hangups(io::Error),
}

/// See the module.
pub(crate) struct Operations {
    pub(crate) serves_pprof: bool,
    hangups: Signal,
    in_force: Values,
}

impl Operations {
    /// Sets up what is configured. A SIGHUP that comes from now on waits for its answer.
    pub(crate) fn start(
        (config, in_force): (rusd_settings::Operations, Values),
        budget: &MemoryBudget,
    ) -> Result<Self, OperationsError> {
        if config.locks_memory {
            rusd_process::lock_memory().map_err(OperationsError::LockMemory)?;
        }
        if let Some(audit) = config.audit {
            audit::init(&audit, budget)
                .map_err(|error| OperationsError::Audit(audit.path, error))?;
        }
        // Without the feature the configuration is refused.
        #[cfg(feature = "otlp")]
        if let Some(traces) = config.traces {
            rusd_rpc::grpc::otlp::start(&traces)
                .map_err(|_| OperationsError::Collector(traces.address))?;
        }
        Ok(Self {
            serves_pprof: config.pprof,
            hangups: signal(SignalKind::hangup()).map_err(OperationsError::Hangups)?,
            in_force,
        })
    }

    /// At every SIGHUP, opens the log files again and reads the configuration again. If that is not valid as a whole,
    /// nothing of it is taken. Certificates and keys need no signal: they are read whenever they change.
    pub(crate) async fn follow_hangups(mut self, tuner: Tuner) {
        while self.hangups.recv().await.is_some() {
            logging::reopen();
            if let Some(log) = audit::log() {
                log.reopen();
            }
            match tokio::task::spawn_blocking(rusd_settings::load_again).await {
                Ok(Ok((config, warnings))) => {
                    for warning in warnings.iter().filter(|it| !it.is_routine) {
                        warn!("{warning}");
                    }
                    apply(&config, &mut self.in_force, &tuner);
                }
                Ok(Err(error)) => {
                    error!(%error, "cannot reload the configuration; keeping the current settings")
                }
                Err(_stopping) => return,
            }
        }
    }
}

fn apply(config: &Config, in_force: &mut Values, tuner: &Tuner) {
    tuner.tune(config);
    if let (Some(log), Some(audit)) = (audit::log(), &config.operations.audit) {
        log.set_policy(audit.policy.clone());
    }
    // What changes is told even where the level, old or new, would hide it.
    logging::set_level(config.logging.level.min(rusd_settings::LogLevel::Info));
    let changes = in_force.update(&config.values);
    for Change {
        setting,
        from,
        to,
        is_reloadable,
    } in &changes
    {
        if *is_reloadable {
            info!(setting, from, to, "changed a setting");
        } else {
            warn!(setting, from, to, "a changed setting needs a restart");
        }
    }
    info!(differences = changes.len(), "reloaded the configuration");
    logging::set_level(config.logging.level);
}
