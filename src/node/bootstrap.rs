//! How a member without data begins: as a founder of a new cluster, or as one more member of a cluster that exists.

use super::start_gate::{Gate, Refused, listed_others};
use rusd_messages::MemberId;
use rusd_net::discovery::{self, DiscoveryError};
use rusd_net::tls::Connector;
use rusd_peer::{Found, JoinError, Newcomer, Survey};
use rusd_proto::derived_ids;
use rusd_proto::member_json::MemberJson;
use rusd_raft::{Bootstrap, Identity};
use rusd_settings::{Cluster, ConfigError, Discovery, InitialClusterState};
use std::sync::Arc;
use thiserror::Error;
use tracing::{info, warn};

/// Why a member without data cannot begin.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// The other founders were not found.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// The configuration does not describe a cluster that this member could found.
    #[error(transparent)]
    Founding(#[from] ConfigError),
    /// There is no cluster that it could join.
    #[error(transparent)]
    Joining(#[from] JoinError),
    /// It must not begin a cluster.
    #[error(transparent)]
    Refused(#[from] Refused),
}

/// What is configured about it.
pub(crate) struct BootstrapParts {
    pub name: String,
    pub cluster: Cluster,
    pub newcomer: Newcomer,
    pub is_version_given: bool,
    /// With `--auto-membership`, which creates the log itself: the members that this one has just joined.
    pub prepared: Option<Vec<MemberJson>>,
    pub gate: Arc<Gate>,
    /// Set by [`Self::decide`].
    pub decided: Option<Beginning>,
}

/// How the log of a member without data begins, and what the member has learned from its peers.
pub struct Beginning {
    pub bootstrap: Bootstrap,
    pub survey: Survey,
    /// The members of the cluster that it joins; empty for a new cluster.
    pub listed: Vec<MemberJson>,
}

impl Beginning {
    /// The log is empty, and the member gets its entries from the others.
    fn joining(
        Found {
            cluster,
            members: listed,
        }: Found,
        member: MemberId,
        survey: Survey,
    ) -> Self {
        let (identity, members) = (Identity { cluster, member }, Vec::new());
        Self {
            bootstrap: Bootstrap { identity, members },
            survey,
            listed,
        }
    }
}

impl BootstrapParts {
    /// There is a log, which has begun. Returns the members that it does not have yet.
    pub fn pass_over(&mut self, Identity { cluster, member }: Identity) -> Vec<MemberJson> {
        info!("cluster-id" = %cluster, "local-member-id" = %member, "restarting local member");
        if let Some(Discovery::Service(_)) = self.cluster.discovery {
            // etcd's words.
            warn!(
                "discovery token is ignored since cluster already initialized; valid logs are found"
            );
        }
        self.prepared.take().unwrap_or_default()
    }

    /// How the log begins: with the first entries of a cluster, which every founder makes by itself, or with none, if
    /// the member gets them from others. This asks others, and may take long.
    pub async fn begin(&mut self, connector: &Connector) -> Result<Beginning, BootstrapError> {
        let beginning = match self.decided.take() {
            Some(decided) => decided,
            None => self.find_cluster(connector).await?,
        };
        let Identity { cluster, member } = beginning.bootstrap.identity;
        info!("local-member-id" = %member, "cluster-id" = %cluster, "starting local member");
        Ok(beginning)
    }

    /// Decides that before the data directory is created, so that a wait or a refusal leaves nothing in it.
    pub async fn decide(&mut self, connector: &Connector) -> Result<(), BootstrapError> {
        self.decided = Some(self.find_cluster(connector).await?);
        Ok(())
    }

    async fn find_cluster(&self, connector: &Connector) -> Result<Beginning, BootstrapError> {
        let (name, newcomer, is_version_given) = (&self.name, self.newcomer, self.is_version_given);
        if self.prepared.is_some() {
            let text = "the data directory was emptied during the start: start the member again";
            return Err(ConfigError::Rule(text.to_owned()).into());
        }
        let cluster = discovery::find(name, self.cluster.clone()).await?;
        rusd_net::check_with_names(|resolve| cluster.check_bootstrap(name, resolve)).await?;
        if cluster.initial_state == InitialClusterState::Existing {
            let (found, own, survey) =
                rusd_peer::join(connector, name, &cluster, newcomer, is_version_given).await?;
            return Ok(Beginning::joining(found, own, survey));
        }
        let own = cluster.initial.member(name);
        let own = own.unwrap_or(&cluster.advertise_peer_urls).to_strings();
        let members = cluster.initial.founders(&cluster.token);
        let ids: Vec<MemberId> = members.iter().map(|member| MemberId(member.id)).collect();
        let identity = Identity {
            cluster: derived_ids::cluster_id(&ids),
            member: derived_ids::member_id(&own, &cluster.token, None),
        };
        let passed = self
            .gate
            .pass_empty(identity, listed_others(name, &cluster), connector)
            .await?;
        let running = Vec::from_iter(&passed.running);
        let survey = newcomer.survey_new(connector, &running, is_version_given);
        let survey = survey.await.map_err(JoinError::from)?;
        Ok(match passed.joins {
            Some(found) => Beginning::joining(found, identity.member, survey),
            None => Beginning {
                bootstrap: Bootstrap { identity, members },
                survey,
                listed: Vec::new(),
            },
        })
    }
}
