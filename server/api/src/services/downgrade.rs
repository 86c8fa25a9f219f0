//! Downgrades (M-07). A request only notes the target in the replicated state. The leader's members actor then lowers
//! the version of the cluster, and ends the downgrade when all members have followed.

use crate::context::answered;
use crate::services::maintenance::Maintenance;
use crate::{Api, Caller, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::downgrade_request::DowngradeAction;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::membershippb::DowngradeInfoSetRequest;
use rusd_proto::release::Release;

/// What a new cluster has until the versions of all its members are known.
const UNSETTLED: &str = "3.0.0";

impl Api {
    /// Checks, begins or cancels a downgrade to the minor version below that of the cluster.
    pub async fn downgrade(
        &self,
        caller: &Caller,
        request: pb::DowngradeRequest,
    ) -> Result<pb::DowngradeResponse, EtcdError> {
        let service = Maintenance::of(&self.context);
        self.unary(Rpc::Downgrade, caller, request.clone(), async {
            let action = DowngradeAction::try_from(request.action);
            // Read first: the leader may have changed it by the time that the request is answered.
            let (major, minor) = service.cluster_version()?;
            match action.map_err(|_| EtcdError::UnknownMethod)? {
                DowngradeAction::Validate => drop(service.valid_target(&request.version).await?),
                DowngradeAction::Enable => {
                    let target = service.valid_target(&request.version).await?;
                    service.set_downgrade(Some(target)).await?;
                }
                DowngradeAction::Cancel => {
                    if service.is_downgrading().await? {
                        service.set_downgrade(None).await?;
                    }
                }
            }
            Ok(pb::DowngradeResponse {
                header: Some(service.consensus().header()),
                version: format!("{major}.{minor}"),
            })
        })
        .await
    }
}

impl Maintenance<'_> {
    /// Whether a downgrade is under way, read linearizably.
    pub(crate) async fn is_downgrading(self) -> Result<bool, EtcdError> {
        self.consensus().linearize().await?;
        Ok(self.published().load().downgrade_target.is_some())
    }

    /// What is stored is the same under every version, so this follows the cluster at once.
    pub(crate) fn storage_version(self) -> String {
        let version = self.published().load().cluster_version.clone();
        let settled = version.filter(|version| version != UNSETTLED);
        settled.unwrap_or_else(|| self.versions().storage.clone())
    }

    fn cluster_version(self) -> Result<(u32, u32), EtcdError> {
        let published = self.published().load();
        let version = published.cluster_version.as_deref().and_then(major_minor);
        version.ok_or(EtcdError::ClusterVersionUnavailable)
    }

    /// The target as it is replicated, if the cluster can go there now.
    async fn valid_target(self, asked: &str) -> Result<String, EtcdError> {
        let (major, minor) = major_minor(asked).ok_or(EtcdError::WrongDowngradeVersionFormat)?;
        let is_downgrading = self.is_downgrading().await?;
        // rusd can neither report 3.4 nor mix with it.
        if (major, minor.saturating_add(1)) != self.cluster_version()? || minor < 5 {
            return Err(EtcdError::InvalidDowngradeTarget);
        }
        if is_downgrading {
            return Err(EtcdError::DowngradeInProgress);
        }
        Ok(format!("{major}.{minor}.0"))
    }

    async fn set_downgrade(self, target: Option<String>) -> Result<(), EtcdError> {
        let request = InternalRaftRequest {
            downgrade_info_set: Some(DowngradeInfoSetRequest {
                enabled: target.is_some(),
                ver: target.unwrap_or_default(),
            }),
            ..InternalRaftRequest::default()
        };
        let applied = answered(self.consensus().proposer().propose(request)?);
        self.consensus().in_time(applied).await.map(drop)
    }
}

fn major_minor(version: &str) -> Option<(u32, u32)> {
    let Release { major, minor, .. } = version.parse().ok()?;
    Some((major, minor))
}
