//! Audit log, traces, profiles.

use super::logging::rotation;
use super::rule;
use crate::error::ConfigError;
use crate::operations::{Audit, AuditPolicy, Collector, Operations, Traces};
use crate::settings::Settings;

pub(super) fn operations(settings: &mut Settings) -> Result<Operations, ConfigError> {
    Ok(Operations {
        audit: audit(settings)?,
        traces: traces(settings)?,
        pprof: settings.get("enable-pprof")?,
        locks_memory: settings.get("memory-mlock")?,
    })
}

fn audit(settings: &mut Settings) -> Result<Option<Audit>, ConfigError> {
    let path: String = settings.get("audit-log")?;
    let rotation = rotation(settings, "audit-rotation-config-json")?;
    let policy = AuditPolicy {
        users: settings.get("audit-users")?,
        prefixes: settings.get("audit-prefixes")?,
        on_failure: settings.get("audit-on-failure")?,
    };
    if path.is_empty() && !(policy.users.is_empty() && policy.prefixes.is_empty()) {
        return Err(rule(
            "--audit-users and --audit-prefixes record nothing without a file: name one with --audit-log",
        ));
    }
    // `--log-outputs` takes a list, so this flag may get one too. The name of a directory may have a comma.
    let name = path.rsplit('/').next().unwrap_or_default();
    if name.contains(',') || path.contains(",/") {
        return Err(settings.bad("audit-log", "give one file, and no list"));
    }
    Ok((!path.is_empty()).then(|| Audit {
        path: path.into(),
        rotation,
        policy,
    }))
}

fn traces(settings: &Settings) -> Result<Option<Traces>, ConfigError> {
    const RATE: &str = "distributed-tracing-sampling-rate";
    const ADDRESS: &str = "distributed-tracing-address";
    let address: String = settings.get(ADDRESS)?;
    let service_name = settings.get("distributed-tracing-service-name")?;
    let instance_id = settings.get("distributed-tracing-instance-id")?;
    let rate = u32::try_from(settings.get::<i64>(RATE)?);
    if !settings.get("enable-distributed-tracing")? {
        return Ok(None);
    }
    let Ok(samples_per_million @ ..=1_000_000) = rate else {
        return Err(settings.bad(RATE, "it must be between 0 and 1000000"));
    };
    Collector::parse(&address).map_err(|reason| settings.bad(ADDRESS, reason))?;
    Ok(Some(Traces {
        address,
        service_name,
        instance_id,
        samples_per_million,
    }))
}
