//! Restores before a start: `--restore-if-empty`, and the conversion of restored data to another engine.

use super::ServeError;
use crate::node::backup::restore::{alone, named_engine};
use rusd_disk::Restoring;
use rusd_disk::adoption::nearby;
use rusd_settings::{Config, StorageEngine};
use std::io;
use std::path::Path;

/// Restores the member if that is configured and it has no data. Returns the ID of the claim of its new timeline.
/// The process may exit meanwhile, because the next start discards an unfinished restore.
pub(super) async fn if_empty(config: Config) -> Result<Option<u64>, ServeError> {
    let is_manual = config.cluster.auto_membership.is_none();
    if !config
        .backup.as_ref()
        .is_some_and(|it| it.restore_if_empty && is_manual)
        // That data may be newer than the archive. The start gate refuses an empty member beside it.
        || nearby::stopped_rusd(&config.member.data_dir).is_some()
    {
        return Ok(None);
    }
    let restore = move || alone(&config).map_err(io::Error::other);
    let restored = crate::node::detached("restore", restore).await.flatten();
    restored.map_err(|source| ServeError::System {
        doing: "restore from --backup-url, as --restore-if-empty asks",
        source,
    })
}

/// Converts a restored member that has never started to the engine that `--storage-engine` names.
pub(super) fn convert_if_asked(
    path: &Path,
    wal_dir: Option<&Path>,
    engine: StorageEngine,
) -> Result<(), ServeError> {
    let converted =
        named_engine(engine).map_or(Ok(()), |kind| Restoring::convert(path, wal_dir, kind));
    converted.map_err(|error| ServeError::System {
        doing: "convert the restored data to the engine of --storage-engine",
        source: io::Error::other(error),
    })
}
