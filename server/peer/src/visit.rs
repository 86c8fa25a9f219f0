//! What a member of etcd tells only its clients: its users and roles, and its whole state to whoever asks for it.

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use rusd_messages::ClusterId;
use rusd_net::client::{Client, Timeouts, reason};
use rusd_net::tls::Connector;
use rusd_proto::EtcdError;
use rusd_proto::authpb::Permission;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::auth_client::AuthClient;
use rusd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use rusd_proto::request::ROOT;
use rusd_settings::{EtcdUrl, Security, User};
use rusd_state::auth::Auth;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Code, Status};

const TIMEOUTS: Timeouts = Timeouts {
    dial: Duration::from_secs(2),
    request: Duration::from_secs(10),
    keepalive: None,
};

/// As whom this member comes to the client ports of others.
#[derive(Clone, Debug, Default)]
pub struct Visitor {
    /// That of its own client port.
    pub security: Security,
    /// `--compare-user`.
    pub user: Option<User>,
}

/// A connection to one of them.
pub struct Visit {
    client: Client,
    /// What it said on arrival.
    status: pb::AuthStatusResponse,
}

/// Why there is none.
#[derive(Debug, thiserror::Error)]
pub enum NoVisit {
    /// The network or TLS is in the way, or somebody else answers.
    #[error("{0}")]
    Unreached(String),
    /// It wants a user, or another one.
    #[error("{0}")]
    Denied(String),
}

impl From<Status> for NoVisit {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
                Self::Denied(refused(status))
            }
            _ => Self::Unreached(refused(status)),
        }
    }
}

/// What root may read of users and roles: all but the hashes of passwords.
#[derive(Default)]
pub struct Accounts {
    is_enabled: bool,
    revision: u64,
    users: BTreeMap<String, Vec<String>>,
    roles: BTreeMap<String, Vec<Permission>>,
}

fn refused(status: Status) -> String {
    with_hint(reason(status))
}

fn with_hint(reason: String) -> String {
    format!(
        "at its client port: {reason} (with auth enabled, set --compare-user and --compare-password; TLS may require \
         --client-cert-file)"
    )
}

impl Visitor {
    /// Connects to one of the client URLs of a member, and logs in.
    pub async fn visit(&self, cluster: ClusterId, member: &pb::Member) -> Result<Visit, NoVisit> {
        let urls: Vec<EtcdUrl> = member
            .client_ur_ls
            .iter()
            .filter_map(|url| url.parse().ok())
            .collect();
        // The names that are allowed are those of clients.
        let security = Security {
            allowed: Default::default(),
            ..self.security.clone()
        };
        let connector = Connector::load("client", &security, &["h2"])
            .map_err(|error| NoVisit::Unreached(error.to_string()))?;
        let mut client = Client::connect(&urls, &connector, TIMEOUTS)
            .await
            .map_err(|reason| NoVisit::Unreached(with_hint(reason)))?;
        if let Some(user) = &self.user {
            client.log_in(user).await?;
        }
        // An address such as localhost leads to somebody else from here.
        let mut auth = AuthClient::new(client.channel.clone());
        let status = auth.auth_status(client.request(pb::AuthStatusRequest {}));
        let status = client.in_time(status).await?;
        let header = status.header.unwrap_or_default();
        match (header.cluster_id, header.member_id) == (cluster.0, member.id) {
            true => Ok(Visit { client, status }),
            false => Err(NoVisit::Unreached(format!(
                "member {:x} answers at its --advertise-client-urls, {urls:?}",
                header.member_id
            ))),
        }
    }
}

impl Visit {
    /// The token that the member has given.
    pub fn token(&self) -> Option<Bytes> {
        let token = self.client.token.as_ref()?;
        Some(Bytes::copy_from_slice(token.as_bytes()))
    }

    /// An image of its backend, and the SHA-256 of that.
    pub async fn snapshot(
        self,
    ) -> Result<impl Stream<Item = Result<Bytes, String>> + Unpin, String> {
        let mut service = MaintenanceClient::new(self.client.channel.clone());
        let blobs = self
            .client
            .in_time(service.snapshot(self.client.request(pb::SnapshotRequest {})));
        Ok(blobs
            .await
            .map_err(refused)?
            .map_ok(|answer| answer.blob)
            .map_err(refused))
    }

    /// Its users and roles.
    pub async fn accounts(&self) -> Result<Accounts, String> {
        Accounts::at(self).await.map_err(refused)
    }
}

impl Accounts {
    async fn at(Visit { client, status }: &Visit) -> Result<Self, Status> {
        let mut auth = AuthClient::new(client.channel.clone());
        let mut all = Self {
            is_enabled: status.enabled,
            revision: status.auth_revision,
            ..Self::default()
        };
        let users = auth.user_list(client.request(pb::AuthUserListRequest {}));
        for name in client.in_time(users).await?.users {
            let user = auth.user_get(client.request(pb::AuthUserGetRequest { name: name.clone() }));
            all.users.insert(name, client.in_time(user).await?.roles);
        }
        let roles = auth.role_list(client.request(pb::AuthRoleListRequest {}));
        for name in client.in_time(roles).await?.roles {
            let role = auth.role_get(client.request(pb::AuthRoleGetRequest { role: name.clone() }));
            all.roles.insert(name, client.in_time(role).await?.perm);
        }
        Ok(all)
    }

    /// This member's.
    pub fn of(auth: &Auth) -> Result<Self, EtcdError> {
        let mut all = Self {
            is_enabled: auth.is_enabled(),
            revision: auth.revision(),
            ..Self::default()
        };
        for name in auth.users() {
            all.users
                .insert(name.clone(), auth.roles_of(&name)?.to_vec());
        }
        for name in auth.roles() {
            all.roles.insert(name.clone(), auth.permissions_of(&name)?);
        }
        Ok(all)
    }

    /// The first thing in which those of another member differ.
    pub fn difference(&self, theirs: &Self) -> Option<String> {
        fn first<T: PartialEq>(
            kind: &str,
            a: &BTreeMap<String, T>,
            b: &BTreeMap<String, T>,
        ) -> Option<String> {
            let name = a
                .keys()
                .chain(b.keys())
                .find(|name| a.get(*name) != b.get(*name))?;
            Some(format!("the {kind} {name:?}"))
        }
        // etcd 3.5 shows the stored permissions of the role root, and later versions a fixed one. Neither counts.
        let [own_roles, their_roles] = [self, theirs].map(|all| {
            let mut roles = all.roles.clone();
            roles.entry(ROOT.to_owned()).and_modify(Vec::clear);
            roles
        });
        let [here, there] = [self, theirs]
            .map(|all| format!("enabled {} at revision {}", all.is_enabled, all.revision));
        first("user", &self.users, &theirs.users)
            .or_else(|| first("role", &own_roles, &their_roles))
            .or_else(|| (here != there).then(|| format!("{here} here, {there} there")))
    }
}
