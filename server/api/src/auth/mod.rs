//! The Auth service, and the checks that the other services make.
//!
//! Changes go through the log under the caller's name. Questions do not: they are linearizable reads. No request of
//! this service is shown in the log of slow calls.

mod credentials;
mod guard;
mod leases;
mod login;
mod proof;
mod session;
#[cfg(test)]
mod tests;

pub use credentials::Credentials;
pub(super) use credentials::Principal;
pub use credentials::Tokens;
pub(super) use guard::Authorizer;
pub use guard::Guard;
pub use proof::Proof;
pub(super) use proof::{access_changed, is_denial};

use super::observe::slow::Described;
use super::{Api, Caller, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::{Auth, Rights};
use std::sync::Arc;

/// Implements the calls that root puts into the log, each after what `$prepare` does to its request.
macro_rules! changes {
    ($($(#[$doc:meta])* $method:ident, $rpc:ident, $request:ident -> $response:ident $(, $prepare:ident)?;)*) => {
        impl Api {
            $($(#[$doc])*
            pub async fn $method(&self, caller: &Caller, request: pb::$request) -> Result<pb::$response, EtcdError> {
                self.unary(Rpc::$rpc, caller, Described::without_size(&request), async {
                    let auth = Authorizer::of(&self.context);
                    let who = auth.authorize(caller, may_change).await?;
                    $(let request = auth.$prepare(caller, request).await?;)?
                    self.admit_auth_change(caller, Rpc::$rpc, prost::Message::encoded_len(&request))?;
                    let response = auth.consensus().propose_for(&who, request, None).await?;
                    log_change(Rpc::$rpc, &who);
                    Ok(response)
                })
                .await
            })*
        }
    };
}

fn may_change(may: &Rights<'_>) -> Result<(), EtcdError> {
    may.root()
}

fn log_change(rpc: Rpc, who: &Principal) {
    tracing::info!(
        call = rpc.name(),
        by = who.user.as_deref(),
        "auth settings changed"
    );
}

changes! {
    /// Has permissions checked from now on.
    auth_enable, AuthEnable, AuthEnableRequest -> AuthEnableResponse;
    /// Lets everybody do everything. Users and roles are kept.
    auth_disable, AuthDisable, AuthDisableRequest -> AuthDisableResponse;
    /// Adds a user without roles.
    user_add, UserAdd, AuthUserAddRequest -> AuthUserAddResponse, hash_first_password;
    /// Deletes a user, and ends its tokens.
    user_delete, UserDelete, AuthUserDeleteRequest -> AuthUserDeleteResponse;
    /// Sets a password, and ends the user's tokens.
    user_change_password, UserChangePassword,
        AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse, hash_next_password;
    /// Gives a user a role.
    user_grant_role, UserGrantRole, AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse;
    /// Takes a role from a user.
    user_revoke_role, UserRevokeRole, AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse;
    /// Adds a role without permissions.
    role_add, RoleAdd, AuthRoleAddRequest -> AuthRoleAddResponse, check_role;
    /// Deletes a role, and takes it from all who have it.
    role_delete, RoleDelete, AuthRoleDeleteRequest -> AuthRoleDeleteResponse;
    /// Lets a role read or write a range.
    role_grant_permission, RoleGrantPermission, AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse;
    /// Takes a range from a role, as it was granted.
    role_revoke_permission, RoleRevokePermission, AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse;
}

impl Api {
    /// Gives a token for a password.
    pub async fn authenticate(
        &self,
        caller: &Caller,
        request: pb::AuthenticateRequest,
    ) -> Result<pb::AuthenticateResponse, EtcdError> {
        // A name that is nobody's may be a password in the wrong field.
        let auth = Authorizer::of(&self.context);
        let is_user = auth.guard().views.load().roles_of(&request.name).is_ok();
        let nameless = pb::AuthenticateRequest::default();
        let asked = Described::without_size(if is_user { &request } else { &nameless });
        self.unary(Rpc::Authenticate, caller, asked, async {
            let login = auth.log_in(caller, &request.name, &request.password);
            Ok(pb::AuthenticateResponse {
                token: login.await?,
                header: Some(self.context.header()),
            })
        })
        .await
    }

    /// Says whether auth is on, also to a caller without credentials.
    pub async fn auth_status(
        &self,
        caller: &Caller,
        _: pb::AuthStatusRequest,
    ) -> Result<pb::AuthStatusResponse, EtcdError> {
        self.unary(Rpc::AuthStatus, caller, (), async {
            let auth = self.read_auth(caller, &|_| Ok(())).await?;
            Ok(pb::AuthStatusResponse {
                header: Some(self.context.header()),
                enabled: auth.is_enabled(),
                auth_revision: auth.revision(),
            })
        })
        .await
    }

    /// Lists the roles of a user.
    pub async fn user_get(
        &self,
        caller: &Caller,
        request: pb::AuthUserGetRequest,
    ) -> Result<pb::AuthUserGetResponse, EtcdError> {
        self.unary(Rpc::UserGet, caller, request.clone(), async {
            let auth = self
                .read_auth(caller, &|may| may.see_user(&request.name))
                .await?;
            Ok(pb::AuthUserGetResponse {
                header: Some(self.context.header()),
                roles: auth.roles_of(&request.name)?.to_vec(),
            })
        })
        .await
    }

    /// Lists the users.
    pub async fn user_list(
        &self,
        caller: &Caller,
        _: pb::AuthUserListRequest,
    ) -> Result<pb::AuthUserListResponse, EtcdError> {
        self.unary(Rpc::UserList, caller, (), async {
            let auth = self.read_auth(caller, &|may| may.root()).await?;
            Ok(pb::AuthUserListResponse {
                header: Some(self.context.header()),
                users: auth.users(),
            })
        })
        .await
    }

    /// Lists the permissions of a role.
    pub async fn role_get(
        &self,
        caller: &Caller,
        request: pb::AuthRoleGetRequest,
    ) -> Result<pb::AuthRoleGetResponse, EtcdError> {
        self.unary(Rpc::RoleGet, caller, request.clone(), async {
            let auth = self
                .read_auth(caller, &|may| may.see_role(&request.role))
                .await?;
            Ok(pb::AuthRoleGetResponse {
                header: Some(self.context.header()),
                perm: auth.permissions_of(&request.role)?,
            })
        })
        .await
    }

    /// Lists the roles.
    pub async fn role_list(
        &self,
        caller: &Caller,
        _: pb::AuthRoleListRequest,
    ) -> Result<pb::AuthRoleListResponse, EtcdError> {
        self.unary(Rpc::RoleList, caller, (), async {
            let auth = self.read_auth(caller, &|may| may.root()).await?;
            Ok(pb::AuthRoleListResponse {
                header: Some(self.context.header()),
                roles: auth.roles(),
            })
        })
        .await
    }

    /// Users and roles with every change that was acknowledged, if they let the caller look.
    async fn read_auth(
        &self,
        caller: &Caller,
        rule: &(dyn Fn(&Rights<'_>) -> Result<(), EtcdError> + Sync),
    ) -> Result<Arc<Auth>, EtcdError> {
        let checks = Authorizer::of(&self.context);
        checks.consensus().linearize().await?;
        let auth = checks.guard().views.load_full();
        match checks.authorize_by(&auth, caller, rule) {
            Err(refusal) if checks.reloads_keys_after(&refusal).await => {
                checks.authorize_by(&auth, caller, rule)
            }
            verdict => verdict,
        }?;
        Ok(auth)
    }
}

impl Authorizer<'_> {
    /// A hash that comes alone is kept. etcd drops it, and lets that user in by the empty password.
    async fn hash_first_password(
        self,
        caller: &Caller,
        mut request: pb::AuthUserAddRequest,
    ) -> Result<pb::AuthUserAddRequest, EtcdError> {
        check_name(&request.name)?;
        let password = std::mem::take(&mut request.password);
        let is_hashed = password.is_empty() && !request.hashed_password.is_empty();
        if !is_hashed && !request.options.is_some_and(|options| options.no_password) {
            request.hashed_password = self.hash_password(caller, &password).await?;
        }
        Ok(request)
    }

    async fn check_role(
        self,
        _: &Caller,
        request: pb::AuthRoleAddRequest,
    ) -> Result<pb::AuthRoleAddRequest, EtcdError> {
        check_name(&request.name).map(|()| request)
    }

    async fn hash_next_password(
        self,
        caller: &Caller,
        mut request: pb::AuthUserChangePasswordRequest,
    ) -> Result<pb::AuthUserChangePasswordRequest, EtcdError> {
        let password = std::mem::take(&mut request.password);
        if !password.is_empty() {
            request.hashed_password = self.hash_password(caller, &password).await?;
        }
        Ok(request)
    }
}

/// A name is a key of bbolt, in snapshots and on members of etcd.
fn check_name(name: &str) -> Result<(), EtcdError> {
    const BYTES_MAX: usize = 32_768;
    (name.len() <= BYTES_MAX)
        .then_some(())
        .ok_or(EtcdError::NameTooLong)
}
