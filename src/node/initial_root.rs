//! The shell of `--initial-root-password-file`: reads the file, and proposes the steps that the core chooses.

use super::detached;
use arc_swap::ArcSwapOption;
use base64::prelude::{BASE64_STANDARD, Engine};
use rusd_api::Context;
use rusd_auth::initial_root::{Facts, RootPassword, Step, is_initial_hash, next_step};
use rusd_command_line::FileKind;
use rusd_disk::DataDir;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::request::ROOT;
use rusd_settings::{AuthToken, Config};
use rusd_state::raise::never_had_keys;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

const FLAG: &str = "--initial-root-password-file";
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const WAITS: &str = "the member serves no client until it has enabled authentication";

/// The setting, with the content of its file.
pub(crate) struct InitialRoot {
    path: PathBuf,
    /// The error counts only if the password is needed.
    password: Result<RootPassword, String>,
    bcrypt_cost: u32,
    waiting: ArcSwapOption<String>,
}

fn read(path: &Path) -> Result<RootPassword, String> {
    let content = FileKind::Password
        .read(path)
        .map_err(|error| error.to_string())?;
    Ok(RootPassword::parse(&content)?)
}

fn usable_password(path: &Path, config: &Config) -> Result<RootPassword, String> {
    if config.auth.token == AuthToken::None && !config.tls.client.client_cert_auth {
        return Err(format!(
            "{FLAG} would lock out every client, because --auth-token is empty: remove one of them, or set \
             --client-cert-auth"
        ));
    }
    read(path).map_err(|reason| {
        format!(
            "cannot use {FLAG} {path:?}: {reason}. Save root's password there as one line of UTF-8, with 1 to 72 \
             bytes, and let this user read it"
        )
    })
}

fn facts(context: &Context, is_current: bool) -> Facts {
    // Users are published before keys, so in this order they are no older than the keys.
    let (view, auth) = (context.views.load(), context.auth());
    let roles = auth.roles_of(ROOT).unwrap_or_default();
    Facts {
        is_current,
        never_had_keys: never_had_keys(&*view),
        is_enabled: auth.is_enabled(),
        auth_revision: auth.revision(),
        root_hash: auth.stored_hash(ROOT),
        root_has_role: roles.iter().any(|it| it == ROOT),
    }
}

impl InitialRoot {
    /// Reads the file, if one is set. A member with data may do without it, so that it can be deleted later.
    pub(crate) fn load(config: &Config) -> Result<Option<Arc<Self>>, String> {
        let Some(path) = config.auth.initial_root_password_file.clone() else {
            return Ok(None);
        };
        match usable_password(&path, config) {
            Err(error) if !DataDir::has_data(&config.member.data_dir) => Err(error),
            password => Ok(Some(Arc::new(Self {
                path,
                password,
                bcrypt_cost: config.auth.bcrypt_cost,
                waiting: ArcSwapOption::empty(),
            }))),
        }
    }

    /// What is wrong with the file.
    pub(crate) fn warning(&self) -> Option<String> {
        let error = self.password.as_ref().err()?;
        Some(format!(
            "{error}. Only a store that was never written needs it"
        ))
    }

    /// Why the member does not serve yet, if this is the reason.
    pub(crate) fn waiting(&self) -> Option<String> {
        self.waiting.load().as_deref().cloned()
    }

    /// Returns when the member may serve clients. Like a member without a quorum, it retries until it is stopped.
    pub(crate) async fn settle(self: &Arc<Self>, context: &Context) -> Result<(), String> {
        let mut is_current = false;
        loop {
            let facts = facts(context, is_current);
            let decided = self.compute(move |it| next_step(&facts, it.password.as_ref().ok()));
            let step = decided.await?;
            if !matches!(step, Step::Serve | Step::ServeOpen) && self.waiting().is_none() {
                self.waiting.store(Some(Arc::new(WAITS.to_owned())));
                info!("{WAITS}");
            }
            let outcome = match step {
                Step::Serve | Step::ServeOpen => {
                    self.waiting.store(None);
                    self.report(step, context);
                    return Ok(());
                }
                Step::Refuse => return self.password.clone().map(drop),
                Step::Read => context.linearize().await,
                Step::AddRoot => context.propose_own(self.root().await?).await,
                Step::GrantRole => {
                    let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
                    let grant = pb::AuthUserGrantRoleRequest { user, role };
                    context.propose_own(grant).await
                }
                Step::Enable => context.propose_own(pb::AuthEnableRequest {}).await,
            };
            is_current = outcome.is_ok();
            match outcome {
                Ok(()) if step == Step::Enable => {
                    info!(
                        routine = false,
                        "enabled authentication for the user root, as {FLAG} asks"
                    );
                }
                Ok(()) => {}
                // Usually another member was first, or the leader has changed.
                Err(error) => {
                    let reason = Arc::new(format!("{WAITS}: {error}"));
                    if self.waiting.swap(Some(reason.clone())) != Some(reason) {
                        info!(?step, %error, "{WAITS}; retrying");
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// bcrypt may take long, and must delay neither a request nor the exit.
    async fn compute<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, String> {
        let this = self.clone();
        let failed = |error: io::Error| format!("cannot start the thread for {FLAG}: {error}");
        let result = detached("root-password", move || work(&this));
        result.await.map_err(failed)
    }

    async fn root(self: &Arc<Self>) -> Result<pb::AuthUserAddRequest, String> {
        let hash = self.compute(|it| it.password.clone()?.hash(it.bcrypt_cost, rand::random()));
        Ok(pb::AuthUserAddRequest {
            name: ROOT.to_owned(),
            hashed_password: BASE64_STANDARD.encode(hash.await??),
            ..Default::default()
        })
    }

    /// Logs where the result differs from what the setting suggests.
    fn report(self: &Arc<Self>, step: Step, context: &Context) {
        if step == Step::ServeOpen {
            return warn!(
                remedy = "run `rusdctl enable-auth`, or remove the setting",
                "authentication is disabled, and {FLAG} changes only a store that was never written"
            );
        }
        let hash = context.auth().stored_hash(ROOT);
        // A password that was changed later is expected to differ.
        let Some(hash) = hash.filter(|it| is_initial_hash(it)) else {
            return;
        };
        let this = self.clone();
        let compare = move |it: &Self| {
            if it.password.as_ref().is_ok_and(|own| !own.matches(&hash)) {
                warn!(
                    file = %it.path.display(),
                    remedy = "put the password that the cluster began with into every member's file",
                    "root has another password than {FLAG}, and keeps it"
                );
            }
        };
        tokio::spawn(async move { this.compute(compare).await });
    }
}
