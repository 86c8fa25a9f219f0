//! Runs `--adopt-etcd-data` before the node starts, while the server answers probes and signals.

use super::NodeParts;
use rusd_disk::adoption::{EtcdDir, Settings};
use rusd_disk::{DataDir, DataDirError};
use rusd_net::tls::Connector;
use rusd_peer::Survey;
use std::path::Path;

/// Checks etcd's directory and the other members, converts the directory and opens the result.
pub(crate) async fn adopt(
    etcd: EtcdDir,
    parts: &NodeParts,
    connector: &Connector,
) -> Result<DataDir, DataDirError> {
    let (name, disk) = (parts.bootstrap.name.clone(), parts.disk.clone());
    let settings = Settings::new(name, disk, parts.actors.raft.catch_up_entries);
    let path = etcd.path().to_owned();
    let checked = on_thread(&path, move || etcd.check(settings)).await?;
    let (others, cluster_version) = (checked.others(), checked.cluster_version());
    let given = parts
        .requests
        .is_version_given
        .then_some(parts.requests.version);
    let takes_etcd = parts.peers.takes_etcd;
    let survey = Survey::take(
        connector,
        &others,
        cluster_version.as_deref(),
        takes_etcd,
        given,
    );
    let survey = survey.await.map_err(|misfit| DataDirError::NotAdopted {
        path: path.clone(),
        reason: misfit.to_string(),
    })?;
    let inheritance = survey.inheritance(parts.disk.log_compression);
    on_thread(&path, move || checked.convert(inheritance)).await
}

async fn on_thread<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, DataDirError> + Send + 'static,
) -> Result<T, DataDirError> {
    let failed = |source| DataDirError::Io {
        doing: "run the thread that adopts",
        path: path.to_owned(),
        source,
        remedy: "",
    };
    super::threads::detached("adoption", work)
        .await
        .map_err(failed)?
}
