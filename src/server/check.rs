//! `rusd check-config`: reads the files that a configuration names, and starts nothing.

use super::ServeError;
use crate::node::backup::obstacles;
use crate::node::{InitialRoot, NodeError, doubts_callers, signing_keys};
use rusd_backup_archive::{Access, Store};
use rusd_disk::adoption::{check_new_place, tool_traces};
use rusd_net::tls::Endpoints;
use rusd_proto::standby::is_standby_name;
use rusd_settings::{Allowed, AuthToken, Collector, Config, Traces};

/// Parses the certificates, the keys, also that of the backup, and root's first password. It builds the client of
/// the backup's bucket. It creates no file, opens no port, sends no request, and reads no data.
///
/// It fails for a file that would fail a start, and returns a warning for any other invalid file or risky setting.
pub fn check_files(config: &Config) -> Result<Vec<String>, ServeError> {
    let data_dir = &config.member.data_dir;
    check_new_place(data_dir, config.member.wal_dir.as_deref())?;
    let unused = Endpoints::check(&config.tls, &config.listen)?;
    if let AuthToken::Jwt(options) = &config.auth.token {
        signing_keys(options.clone()).map_err(NodeError::Credentials)?;
    }
    let mut warnings: Vec<_> = unused
        .iter()
        .map(|error| format!("{error}. No listener uses that file"))
        .collect();
    warnings.dedup();
    let root = InitialRoot::load(config).map_err(NodeError::Credentials)?;
    warnings.extend(root.and_then(|it| it.warning()));
    warnings.extend(tool_traces(data_dir));
    let obstacles = obstacles::find(config).into_iter().filter_map(|it| it.1);
    warnings.extend(obstacles.map(|it| format!("a restore from the backup would fail: {it}")));
    // To open a directory would create it.
    let location = config.backup.as_ref().map(|it| &it.location);
    let bucket = location.filter(|it| it.directory().is_none());
    let refusal = bucket.and_then(|it| Store::open(it, Access::Upload).err());
    warnings.extend(refusal.map(|it| format!("the member would have no backup: {it}")));
    warnings.extend(cautions(config).map(str::to_owned));
    Ok(warnings)
}

/// Valid settings that may not do what their author expects.
fn cautions(config: &Config) -> impl Iterator<Item = &'static str> {
    let lacks_port = |it: &Traces| {
        matches!(Collector::parse(&it.address), Ok(Collector::Tcp(_, 443)))
            && !it.address.contains(":443")
    };
    let cautions = [
        (
            config.cluster.force_new,
            "--force-new-cluster can evict all other members at the next start. Remove it, unless the cluster has \
             lost its quorum for good",
        ),
        (
            config.listen.gateway && config.listen.cors == Allowed::All,
            "--cors is \"*\", so a web page of any site can call this member. Remove the setting, or name the origins",
        ),
        (
            config.operations.traces.as_ref().is_some_and(lacks_port),
            "--distributed-tracing-address has no port, so it means port 443. Write HOST:PORT",
        ),
        (
            doubts_callers(config),
            "clients and peers share a CA, so --auto-membership admits only members at listed or discovered URLs. Set \
             --auto-membership-token, or keep --initial-cluster current",
        ),
        (
            config.cluster.auto_membership.is_some() && is_standby_name(&config.member.name),
            "--name marks a standby, so --auto-membership does not promote this member if it was added by hand. Choose \
             a name that is not standby or NAME-standby, or remove --auto-membership from a standby",
        ),
    ];
    (cautions.into_iter()).filter_map(|(applies, text)| applies.then_some(text))
}
