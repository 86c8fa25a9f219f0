//! `gateway start`.

use super::flags::Flags;
use super::{Failure, addresses, security};
use crate::server::limits::connection_limit;
use rusd_messages::MemoryBudget;
use rusd_net::listen;
use rusd_process::ServiceState;
use rusd_proxy::gateway::Gateway;
use rusd_settings::Security;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// What etcd makes of `--retry-delay=0`.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);

pub(super) async fn serve(
    flags: &Flags,
    budget: &MemoryBudget,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let listener = addresses::bind("listen-addr", &addresses::listen_url(flags)?).await?;
    let discovery = Security {
        trusted_ca_file: flags.path("trusted-ca-file"),
        ..Security::default()
    };
    let mut endpoints = addresses::endpoints(flags, &discovery, &listener).await?;
    for endpoint in &mut endpoints {
        // TLS is between the client and the member.
        endpoint.url = endpoint
            .url
            .replacen("https:/", "http:/", 1)
            .replacen("unixs:/", "unix:/", 1);
    }
    let urls = endpoints
        .iter()
        .map(|it| it.url.trim_start_matches("http://"))
        .collect::<Vec<_>>()
        .join(",");
    let dial = security::dial(&Security::default(), &[], |io| Box::new(io))?;
    let gateway = Arc::new(Gateway::new(
        endpoints,
        flags.time("retry-delay").unwrap_or(RETRY_DELAY),
        dial,
    ));
    // Each client takes two files.
    let slots = Arc::new(Semaphore::new(connection_limit(budget)?.div_ceil(2)));
    tracing::info!(
        address = listener.describe(),
        endpoints = urls,
        "ready to proxy client requests"
    );
    rusd_process::notify_service_manager(ServiceState::Ready);
    loop {
        let next = async {
            (
                slots.clone().acquire_owned().await,
                listen::accept_plain(&listener).await,
            )
        };
        let (slot, client) = tokio::select! {
            next = next => next,
            _ = stop.changed() => return Ok(()),
        };
        let gateway = gateway.clone();
        rusd_messages::spawn(async move {
            gateway.serve(client).await;
            drop(slot);
        });
    }
}
