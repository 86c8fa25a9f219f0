//! Debian's package of etcd deletes its state directory when it is purged, also after an adoption.

use std::path::Path;

const STATE_DIR: &str = "/var/lib/etcd";
/// The script that deletes it. It outlives `apt remove`.
const POSTRM: &str = "/var/lib/dpkg/info/etcd-server.postrm";
/// The files of rusd's package that make such a purge fail.
const GUARD: [&str; 2] = ["/etc/dpkg/dpkg.cfg.d/rusd", "/etc/dpkg/rusd-purge-guard"];

/// What an unopposed purge would delete of this member, and the remedy.
pub fn purge_risk(data_dir: &Path, wal_dir: Option<&Path>) -> Option<(String, String)> {
    let is_inside = |dir: &&Path| {
        dir.starts_with(STATE_DIR) || dir.canonicalize().is_ok_and(|it| it.starts_with(STATE_DIR))
    };
    let dir = [data_dir]
        .into_iter()
        .chain(wal_dir)
        .find(is_inside)?
        .display();
    let exists = |path: &str| Path::new(path).exists();
    (exists(POSTRM) && !GUARD.into_iter().all(exists)).then(|| {
        (
            format!("purging the package etcd-server would delete rusd's data in {dir}"),
            format!(
                "Move the data out of {STATE_DIR}, or install rusd's Debian package, which stops that purge. See \
                 \"Debian's etcd package\" in docs/guides/migrate.md"
            ),
        )
    })
}
