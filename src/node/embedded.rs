//! A member inside another program, without the listeners of [`crate::server`].

use super::{Node, NodeError, Parts};
use crate::api::Context;
use crate::config::{Config, ConfigError};
use crate::disk::{DataDir, DiskError};
use crate::tls::Endpoints;
use std::sync::Arc;
use std::time::Duration;
use std::{io, panic, thread};
use tokio::runtime::{Builder, Runtime};
use tracing::warn;

/// How long the end of a member waits for its blocking tasks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// A runtime that can be dropped inside a task of another runtime.
pub(super) struct OwnRuntime(Option<Runtime>);

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        let Some(runtime) = self.0.take() else {
            return;
        };
        if let Err(error) = on_own_thread(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT)) {
            warn!(%error, "cannot start the thread that stops the member's tasks");
        }
    }
}

/// Runs `work` and waits for it. tokio does not let the threads of one runtime block on another runtime.
fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let worker = thread::Builder::new().spawn_scoped(scope, work)?;
        Ok(worker
            .join()
            .unwrap_or_else(|cause| panic::resume_unwind(cause)))
    })
}

impl Node {
    /// Opens the data directory and starts a member. It blocks until the actors run, and needs no tokio runtime.
    ///
    /// The member binds no port. Call it through [`api`](Self::api), or serve [`grpc`](Self::grpc). A member of a
    /// multi-member cluster must also serve [`peers`](Self::peers) at its peer URL.
    pub fn start(config: &Config, data_dir: &DataDir) -> Result<Self, NodeError> {
        crate::process_metrics::init();
        on_own_thread(|| {
            let parts = Parts::of(config.clone());
            let has_root_file = config.extensions().initial_root_password_file.is_some();
            let unsupported = [
                ("--auto-membership", parts.auto_membership.is_some()),
                ("--initial-root-password-file", has_root_file),
            ];
            if let Some((flag, _)) = unsupported.iter().find(|(_, is_set)| *is_set) {
                let text = format!(
                    "{flag} needs the listeners of `rusd::server::run`: use that, or remove the flag"
                );
                return Err(ConfigError::Rule(text).into());
            }
            crate::process::limit_memory(parts.memory_limit_bytes);
            let tls = Endpoints::load(&parts.tls, &parts.listen)
                .map_err(|error| ConfigError::Rule(error.to_string()))?;
            crate::disk::rehearse(data_dir, &parts.node.disk)
                .map_err(|error| flatten(error.into()))?;
            let runtime = Builder::new_multi_thread()
                .thread_name("member")
                .worker_threads(1)
                .enable_all()
                .build()?;
            let connector = tls.connector.with_local_address(parts.local_address);
            let launch = Self::launch(parts.node, data_dir, connector);
            let mut node = runtime.block_on(launch).map_err(flatten)?;
            node._runtime = Some(OwnRuntime(Some(runtime)));
            Ok(node)
        })?
    }

    /// The state that requests share: the member's ids, its limits and its read views.
    pub fn context(&self) -> Arc<Context> {
        self.api.shared_context()
    }
}

/// Turns a disk error into the variant that callers can match on.
fn flatten(error: NodeError) -> NodeError {
    match error {
        NodeError::Disk(DiskError::Log(error)) => error.into(),
        NodeError::Disk(DiskError::LostLog { store, log }) => NodeError::LostLog { store, log },
        NodeError::Disk(DiskError::Engine(error)) => error.into(),
        NodeError::Disk(DiskError::Recovery(error)) => NodeError::Store(error.into()),
        NodeError::Disk(DiskError::Config(error)) => error.into(),
        NodeError::Disk(DiskError::Start(error)) => error.into(),
        other => other,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use super::*;
    use crate::config::{Action, load};

    #[test]
    fn an_embedded_member_refuses_an_initial_root_password() {
        let flags = ["--initial-root-password-file=file".into()];
        let Action::Serve(config, _) = load(flags.into_iter(), std::iter::empty()).unwrap() else {
            panic!("no configuration");
        };
        let directory = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(directory.path(), None).unwrap();
        let error = Node::start(&config, &data_dir).err().unwrap().to_string();
        assert!(
            error.contains("--initial-root-password-file needs the listeners"),
            "{error}"
        );
    }
}
