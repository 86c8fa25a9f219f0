//! Debian's package of etcd deletes its state directory when it is purged, also after an adoption.

use std::path::Path;

const STATE_DIR: &str = "/var/lib/etcd";
/// The script that deletes it. It outlives `apt remove`.
const POSTRM: &str = "/var/lib/dpkg/info/etcd-server.postrm";

/// What a purge would delete of this member, and the remedy.
pub(crate) fn purge_risk(data_dir: &Path, wal_dir: Option<&Path>) -> Option<(String, String)> {
    let is_inside = |dir: &&Path| {
        dir.starts_with(STATE_DIR) || dir.canonicalize().is_ok_and(|it| it.starts_with(STATE_DIR))
    };
    let dir = [data_dir]
        .into_iter()
        .chain(wal_dir)
        .find(is_inside)?
        .display();
    Path::new(POSTRM).exists().then(|| {
        (
            format!("purging the package etcd-server would delete rusd's data in {dir}"),
            format!("Move the data out of {STATE_DIR} first. See \"Debian's etcd package\" in docs/migrate.md"),
        )
    })
}
