//! Reads a cluster's state, and makes the calls of a plan.

use super::plan::Change;
use super::state::{Access, Keys, Policy, State, Subject};
use crate::Result;
use crate::client::{Client, Connection, reason};
use crate::policy::with_upgrade_hint;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use rusd_proto::authpb;
use rusd_proto::etcdserverpb::{self as pb, auth_client::AuthClient};
use rusd_proto::request::ROOT;
use rusd_proto::rusdpb::{self, history_client::HistoryClient, policy_client::PolicyClient};
use std::collections::BTreeMap;
use tonic::Code;

/// The calls in flight. They hide the round trips to a distant cluster.
pub const WINDOW: usize = 32;
/// The same for calls that hash a password. More would delay the logins of other clients, and time out.
pub const HASHING_WINDOW: usize = 4;

/// One call, with the login and the timeout of the [`Calls`].
macro_rules! call {
    ($calls:ident, $service:ident.$method:ident($request:expr)) => {{
        let mut service = $service::new($calls.1.channel.clone());
        $calls
            .0
            .call(service.$method($calls.0.request($request)))
            .await
    }};
}

pub struct Calls<'a>(pub &'a Client, pub &'a Connection);

/// Leaves out a name that another client has deleted since it was listed.
async fn get_each<T>(
    names: Vec<String>,
    get: impl AsyncFn(String) -> Result<T>,
) -> Result<BTreeMap<String, T>> {
    let get = async |name: String| match get(name.clone()).await {
        Err(error) if error.ends_with("name not found") => Ok(None),
        found => found.map(|it| Some((name, it))),
    };
    let found = stream::iter(names).map(&get).buffer_unordered(WINDOW);
    Ok(found
        .try_collect::<Vec<_>>()
        .await?
        .into_iter()
        .flatten()
        .collect())
}

impl Calls<'_> {
    /// None if the member runs etcd.
    async fn policies(&self) -> Result<Option<BTreeMap<Subject, Policy>>> {
        let mut service = PolicyClient::new(self.1.channel.clone());
        let list = service.limit_list(self.0.request(rusdpb::LimitListRequest::default()));
        let limits = match self.0.wait(async { Ok(list.await) }).await? {
            Err(status) if status.code() == Code::Unimplemented => return Ok(None),
            response => response.map_err(reason)?.into_inner().limits,
        };
        let quotas = call!(
            self,
            PolicyClient.quota_list(rusdpb::QuotaListRequest::default())
        )?
        .quotas;
        let histories = call!(
            self,
            HistoryClient.quota_list(rusdpb::QuotaListRequest::default())
        )?
        .quotas;
        let policy = |bounds, only_counts: bool| Policy {
            bounds,
            is_enforced: !only_counts,
        };
        let quotas = quotas.into_iter().filter_map(|it| it.quota).map(|it| {
            let history = histories.iter().find(|history| history.prefix == it.prefix);
            let bounds = [
                it.max_bytes,
                it.max_keys,
                history.map_or(0, |it| it.max_history_bytes),
            ];
            (Subject::Quota(it.prefix), policy(bounds, it.dry_run))
        });
        let limits = limits.into_iter().filter_map(|it| it.limit).map(|it| {
            let subject = match (it.user.is_empty(), it.address.is_empty()) {
                (false, false) => Subject::UserAtAddressLimit(it.user, it.address),
                (false, true) => Subject::UserLimit(it.user),
                (true, false) => Subject::AddressLimit(it.address),
                (true, true) => Subject::PrefixLimit(it.prefix),
            };
            (
                subject,
                policy([it.requests_per_second, it.bytes_per_second, 0], it.dry_run),
            )
        });
        Ok(Some(quotas.chain(limits).collect()))
    }

    /// The state, and whether the member supports quotas and limits.
    pub async fn read(&self) -> Result<(State, bool)> {
        let users = call!(self, AuthClient.user_list(pb::AuthUserListRequest {}))?.users;
        let users = get_each(users, async |name| {
            let user = call!(self, AuthClient.user_get(pb::AuthUserGetRequest { name }))?;
            Ok(user.roles.into_iter().collect())
        });
        let users = users.await?;
        let mut roles = call!(self, AuthClient.role_list(pb::AuthRoleListRequest {}))?.roles;
        roles.retain(|it| it != ROOT);
        let roles = get_each(roles, async |role| {
            let role = call!(self, AuthClient.role_get(pb::AuthRoleGetRequest { role }))?;
            // A member stores any type, and an unknown one grants nothing.
            let known = role
                .perm
                .into_iter()
                .filter(|it| (0..=2).contains(&it.perm_type));
            Ok(known
                .map(|it| {
                    (
                        Keys {
                            key: it.key,
                            end: it.range_end,
                        },
                        it.perm_type as Access + 1,
                    )
                })
                .collect())
        });
        let (roles, policies) = (roles.await?, self.policies().await?);
        let has_policies = policies.is_some();
        Ok((
            State {
                users,
                roles,
                policies: policies.unwrap_or_default(),
            },
            has_policies,
        ))
    }

    pub async fn is_auth_enabled(&self) -> Result<bool> {
        Ok(call!(self, AuthClient.auth_status(pb::AuthStatusRequest {}))?.enabled)
    }

    /// Deletes the policy if `new` is None.
    async fn set_policy(&self, subject: Subject, new: Option<Policy>) -> Result<()> {
        let mut limit = rusdpb::Limit::default();
        match (subject, new) {
            (Subject::Quota(prefix), None) => {
                return call!(
                    self,
                    PolicyClient.quota_delete(rusdpb::QuotaDeleteRequest { prefix })
                )
                .map(drop);
            }
            (Subject::Quota(prefix), Some(new)) => {
                let [max_bytes, max_keys, max_history_bytes] = new.bounds;
                let quota = Some(rusdpb::Quota {
                    prefix,
                    max_bytes,
                    max_keys,
                    dry_run: !new.is_enforced,
                });
                let request = rusdpb::HistoryQuotaSetRequest {
                    quota,
                    max_history_bytes,
                };
                return call!(self, HistoryClient.quota_set(request)).map(drop);
            }
            (Subject::PrefixLimit(prefix), _) => limit.prefix = prefix,
            (Subject::UserLimit(user), _) => limit.user = user,
            (Subject::AddressLimit(address), _) => limit.address = address,
            (Subject::UserAtAddressLimit(user, address), _) => {
                (limit.user, limit.address) = (user, address)
            }
        }
        let Some(new) = new else {
            let rusdpb::Limit {
                user,
                prefix,
                address,
                ..
            } = limit;
            return call!(
                self,
                PolicyClient.limit_delete(rusdpb::LimitDeleteRequest {
                    user,
                    prefix,
                    address
                })
            )
            .map(drop);
        };
        [limit.requests_per_second, limit.bytes_per_second, _] = new.bounds;
        limit.dry_run = !new.is_enforced;
        call!(
            self,
            PolicyClient.limit_set(rusdpb::LimitSetRequest { limit: Some(limit) })
        )
        .map(drop)
    }

    /// A new user that is not in `passwords` gets none.
    #[rustfmt::skip]
    pub async fn make(&self, change: Change, passwords: &BTreeMap<String, String>) -> Result<()> {
        match change {
            Change::DeletePolicy(subject) => self.set_policy(subject, None).await,
            Change::SetPolicy(subject, _, new) => self.set_policy(subject, Some(new)).await.map_err(with_upgrade_hint),
            Change::AddRole(name) => call!(self, AuthClient.role_add(pb::AuthRoleAddRequest { name })).map(drop),
            Change::DeleteRole(role) => call!(self, AuthClient.role_delete(pb::AuthRoleDeleteRequest { role })).map(drop),
            Change::DeleteUser(name) => call!(self, AuthClient.user_delete(pb::AuthUserDeleteRequest { name })).map(drop),
            Change::AddUser(name) => {
                let password = passwords.get(&name).cloned().unwrap_or_default();
                let options = Some(authpb::UserAddOptions { no_password: password.is_empty() });
                let request = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
                call!(self, AuthClient.user_add(request)).map(drop)
            }
            Change::GrantRole(user, role) => {
                call!(self, AuthClient.user_grant_role(pb::AuthUserGrantRoleRequest { user, role })).map(drop)
            }
            Change::RevokeRole(name, role) => {
                call!(self, AuthClient.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role })).map(drop)
            }
            Change::Widen(it) | Change::Cover(it) | Change::Narrow(it) => {
                let perm_type = i32::from(it.after) - 1;
                let perm = Some(authpb::Permission { perm_type, key: it.keys.key, range_end: it.keys.end });
                let request = pb::AuthRoleGrantPermissionRequest { name: it.role, perm };
                call!(self, AuthClient.role_grant_permission(request)).map(drop)
            }
            Change::Clear(it) | Change::Uncover(it) | Change::Revoke(it) => {
                let (role, key, range_end) = (it.role, it.keys.key, it.keys.end);
                let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                call!(self, AuthClient.role_revoke_permission(request)).map(drop)
            }
        }
    }

    /// Returns whether a login has confirmed the password. A user that was added without one ignores it silently.
    pub async fn set_password(&self, name: &str, password: &str) -> Result<bool> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            ..Default::default()
        };
        call!(self, AuthClient.user_change_password(request))?;
        let mut client = self.0.clone().with_token(None);
        match client.log_in(self.1, name, password).await {
            Err(error) if error.contains("authentication failed") => Err(format!(
                "the user cannot log in with it. If the user was created without a password, run \
                 `etcdctl user delete {}`, and apply the file again",
                rusd_proto::shell::word(name)
            )),
            _ => Ok(client.has_token()),
        }
    }
}
