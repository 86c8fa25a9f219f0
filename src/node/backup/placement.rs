//! Where this member's archive is, and how long it is kept. `doctor` compares that between members.

use super::guards;
use prometheus::{Gauge, IntGauge};
use rusd_backup_archive::Result;
use rusd_disk::DataDir;
use rusd_messages::metrics::{float_gauge, gauge};
use rusd_settings::Backup;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

static URL: LazyLock<IntGauge> =
    LazyLock::new(|| gauge("rusd_backup_url_fingerprint", "A checksum of --backup-url."));
static RETENTION: LazyLock<Gauge> = LazyLock::new(|| {
    float_gauge(
        "rusd_backup_retention_seconds",
        "The value of --backup-retention.",
    )
});
static ON_DATA_DISK: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_backup_on_data_disk",
        "1 if the archive shares a file system with the member's data or log.",
    )
});

pub(super) struct Placement {
    /// None for a bucket.
    archive: Option<PathBuf>,
    own: [PathBuf; 2],
}

/// The file system on which a path is, or would be created.
fn device(path: &Path) -> Option<u64> {
    Some(path.ancestors().find_map(|it| it.metadata().ok())?.dev())
}

impl Placement {
    /// Also publishes the metrics.
    pub fn new(backup: &Backup, data_dir: &DataDir) -> Self {
        URL.set(backup.location.fingerprint().into());
        RETENTION.set(backup.retention.unwrap_or_default().as_secs_f64());
        let placement = Self {
            archive: backup.location.directory().map(Path::to_owned),
            own: [data_dir.store.clone(), data_dir.log.clone()],
        };
        placement.shared_directory();
        placement
    }

    /// The member's directory on the archive's file system. A mount can change that at any time.
    fn shared_directory(&self) -> Option<&PathBuf> {
        let archive = self.archive.as_deref().and_then(device);
        let shared = archive.and_then(|_| self.own.iter().find(|it| device(it) == archive));
        ON_DATA_DISK.set(shared.is_some().into());
        shared
    }

    /// Fails if the member needs the space that so many more bytes of the archive would take.
    pub fn check_space(&self, bytes: u64) -> Result<()> {
        self.shared_directory()
            .map_or(Ok(()), |dir| guards::archive(dir, bytes))
    }
}
