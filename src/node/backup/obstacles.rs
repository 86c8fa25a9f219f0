//! Finds the settings with which a backup works today, and could not be restored when it is needed.

use prometheus::IntGaugeVec;
use rusd_backup_archive::Identities;
use rusd_messages::metrics::gauges;
use rusd_proto::etcdserverpb::Member;
use rusd_settings::{Config, InitialClusterState};
use std::path::Path;
use std::sync::LazyLock;
use tracing::warn;

static OBSTACLES: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "rusd_backup_restore_obstacle",
        "1 if a setting of this member would make a restore fail, for this reason.",
        &["reason"],
    )
});

/// Whether `inner` is `outer` or lies in it, on the same file system. Neither needs to exist.
fn is_inside(inner: &Path, outer: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let resolve = |path: &Path| {
        let path = std::path::absolute(path).ok()?;
        let existing = path.ancestors().find(|it| it.exists())?;
        let resolved = existing
            .canonicalize()
            .ok()?
            .join(path.strip_prefix(existing).ok()?);
        Some((resolved, existing.metadata().ok()?.dev()))
    };
    let both = resolve(inner).zip(resolve(outer));
    both.is_some_and(|(inner, outer)| inner.0.starts_with(outer.0) && inner.1 == outer.1)
}

/// This member, if it is configured to bootstrap a cluster of its own. `--restore-if-empty` needs that.
pub(crate) fn sole_member(config: &Config) -> Option<Member> {
    let cluster = &config.cluster;
    let is_new = cluster.discovery.is_none() && cluster.initial_state == InitialClusterState::New;
    match &cluster.initial.founders(&cluster.token)[..] {
        [own] if is_new && own.name == config.member.name => Some(own.clone()),
        _ => None,
    }
}

/// Each kind of obstacle, with its description if this configuration has it. Empty without a backup.
pub(crate) fn find(config: &Config) -> Vec<(&'static str, Option<String>)> {
    let Some(backup) = config.backup.as_ref() else {
        return Vec::new();
    };
    let identity = backup.identity.as_ref().and_then(|_| {
        let mismatch = "--backup-identity does not match --backup-recipient: give the private key of a recipient";
        match Identities::read_all(&backup.identities) {
            Ok(keys) => (!keys.can_read(&backup.recipients)).then(|| mismatch.to_owned()),
            Err(error) => Some(error.text),
        }
    });
    let restores_alone = backup.restore_if_empty && config.cluster.auto_membership.is_none();
    let members = (restores_alone && sole_member(config).is_none()).then(|| {
        "--restore-if-empty restores only a new single-member cluster, so this member would not start without its \
         data: remove the flag, or list only this member in --initial-cluster with --initial-cluster-state=new"
            .to_owned()
    });
    let directory = backup.location.directory();
    let location = directory.filter(|it| is_inside(it, &config.member.data_dir)).map(|it| {
        let archive = it.display();
        format!("the archive {archive} is inside --data-dir, and would be lost with it: use another disk")
    });
    vec![
        ("identity", identity),
        ("members", members),
        ("location", location),
    ]
}

/// Logs each one, and shows it in a metric. The member still starts: it may have run like this for long.
pub(crate) fn report(config: &Config) {
    for (reason, obstacle) in find(config) {
        OBSTACLES
            .with_label_values(&[reason])
            .set(obstacle.is_some().into());
        if let Some(error) = obstacle {
            warn!(%error, "a restore from the backup would fail");
        }
    }
}
