//! The entries that change users and roles. Each is checked whole before anything is written, in etcd's order: members
//! of both kinds have to come to the same records and the same revision (PP-61).

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use bytes::Bytes;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::{EtcdError, authpb, request::ROOT};

use super::record::{ENABLED, REVISION, ROLE, USER, key};
use super::{Auth, Identity, TokenChange, Unsealed, finds_role, has_password, has_role, order};

/// What an entry that is in order comes to.
enum Change<'a> {
    Nothing,
    Enable,
    Disable,
    User(&'a str, authpb::User),
    Password(&'a str, authpb::User),
    DeleteUser(&'a str),
    Role(&'a str, authpb::Role),
    DeleteRole(&'a str),
}

type Planned<'a> = Result<Change<'a>, EtcdError>;

impl Auth {
    /// Applies an entry; None if it is no change of users or roles. Those who hold a published value keep theirs.
    pub(crate) fn apply(
        self: &mut Arc<Self>,
        request: &InternalRaftRequest,
        needs_root: bool,
        batch: &mut Unsealed,
    ) -> Option<Result<Option<TokenChange>, EtcdError>> {
        let planned = self.plan(request)?;
        let permitted = match needs_root {
            true => self.rights(Identity::of(request)).root().and(planned),
            false => planned,
        };
        Some(permitted.map(|change| Arc::make_mut(self).make(change, batch)))
    }

    /// Whether a request asks for a change of users or roles.
    pub(crate) fn is_change(&self, request: &InternalRaftRequest) -> bool {
        self.plan(request).is_some()
    }

    /// Applies a login, whose password the member that proposed it has verified.
    pub(crate) fn log_in(
        &self,
        login: &pb::InternalAuthenticateRequest,
    ) -> Result<Option<TokenChange>, EtcdError> {
        ensure(self.enabled, EtcdError::AuthNotEnabled)?;
        ensure(
            self.user(&login.name).is_ok_and(has_password),
            EtcdError::AuthFailed,
        )?;
        // A member of etcd that signs its tokens proposes logins without a secret.
        Ok(
            (!login.simple_token.is_empty()).then(|| TokenChange::Issued {
                user: login.name.clone(),
                secret: login.simple_token.clone(),
            }),
        )
    }

    fn plan<'a>(&self, request: &'a InternalRaftRequest) -> Option<Planned<'a>> {
        Some(if request.auth_enable.is_some() {
            self.enable()
        } else if request.auth_disable.is_some() {
            Ok(if self.enabled {
                Change::Disable
            } else {
                Change::Nothing
            })
        } else if let Some(request) = &request.auth_user_add {
            self.add_user(request)
        } else if let Some(request) = &request.auth_user_delete {
            self.delete_user(&request.name)
        } else if let Some(request) = &request.auth_user_change_password {
            self.change_password(&request.name, &request.hashed_password)
        } else if let Some(request) = &request.auth_user_grant_role {
            self.grant_role(&request.user, &request.role)
        } else if let Some(request) = &request.auth_user_revoke_role {
            self.revoke_role(&request.name, &request.role)
        } else if let Some(request) = &request.auth_role_add {
            self.add_role(&request.name)
        } else if let Some(request) = &request.auth_role_delete {
            self.delete_role(&request.role)
        } else if let Some(request) = &request.auth_role_grant_permission {
            self.grant_permission(request)
        } else {
            self.revoke_permission(request.auth_role_revoke_permission.as_ref()?)
        })
    }

    fn enable<'a>(&self) -> Planned<'a> {
        if self.enabled {
            return Ok(Change::Nothing);
        }
        let root = self.users.get(ROOT).ok_or(EtcdError::RootUserMissing)?;
        ensure(root.is_root, EtcdError::RootRoleMissing)?;
        Ok(Change::Enable)
    }

    fn add_user<'a>(&self, request: &'a pb::AuthUserAddRequest) -> Planned<'a> {
        let name = &request.name;
        ensure(!name.is_empty(), EtcdError::UserEmpty)?;
        ensure(self.user(name).is_err(), EtcdError::UserExists)?;
        let user = authpb::User {
            name: name.clone().into(),
            options: Some(request.options.unwrap_or_default()),
            ..authpb::User::default()
        };
        Ok(Change::User(
            name,
            with_hash(user, &request.hashed_password)?,
        ))
    }

    fn delete_user<'a>(&self, name: &'a str) -> Planned<'a> {
        self.keep_root(name == ROOT)?;
        self.user(name).map(|_| Change::DeleteUser(name))
    }

    fn change_password<'a>(&self, name: &'a str, hash: &str) -> Planned<'a> {
        let user = with_hash(self.user(name)?.clone(), hash)?;
        Ok(Change::Password(name, user))
    }

    fn grant_role<'a>(&self, name: &'a str, role: &str) -> Planned<'a> {
        let mut user = self.user(name)?.clone();
        if role != ROOT {
            self.role(role)?;
        }
        if finds_role(&user, role) {
            return Ok(Change::Nothing);
        }
        user.roles.push(role.to_owned());
        user.roles.sort();
        Ok(Change::User(name, user))
    }

    fn revoke_role<'a>(&self, name: &'a str, role: &str) -> Planned<'a> {
        self.keep_root(name == ROOT && role == ROOT)?;
        let mut user = self.user(name)?.clone();
        ensure(has_role(&user, role), EtcdError::RoleNotGranted)?;
        user.roles.retain(|held| held != role);
        Ok(Change::User(name, user))
    }

    fn add_role<'a>(&self, name: &'a str) -> Planned<'a> {
        ensure(!name.is_empty(), EtcdError::RoleEmpty)?;
        ensure(self.role(name).is_err(), EtcdError::RoleExists)?;
        let role = authpb::Role {
            name: name.to_owned().into(),
            key_permission: Vec::new(),
        };
        Ok(Change::Role(name, role))
    }

    fn delete_role<'a>(&self, name: &'a str) -> Planned<'a> {
        self.keep_root(name == ROOT)?;
        self.role(name).map(|_| Change::DeleteRole(name))
    }

    fn grant_permission<'a>(&self, request: &'a pb::AuthRoleGrantPermissionRequest) -> Planned<'a> {
        let given = request.perm.as_ref().ok_or(EtcdError::PermissionNotGiven)?;
        let (key, end) = (given.key.as_ref(), given.range_end.as_ref());
        let is_range = !key.is_empty() && (matches!(end, b"" | b"\0") || key < end);
        ensure(is_range, EtcdError::InvalidAuthManagement)?;
        let mut role = self.role(&request.name)?.clone();
        let granted = &mut role.key_permission;
        // Like etcd, looks only at the first of those that begin at this key.
        let first = order::search(granted, |old| *old.key < *key);
        match granted.get_mut(first) {
            Some(old) if old.key == key && old.range_end == end => old.perm_type = given.perm_type,
            // Copies: slices would keep a whole message of the log in memory.
            _ => order::insert(
                granted,
                authpb::Permission {
                    perm_type: given.perm_type,
                    key: Bytes::copy_from_slice(key),
                    range_end: Bytes::copy_from_slice(end),
                },
            ),
        }
        Ok(Change::Role(&request.name, role))
    }

    fn revoke_permission<'a>(
        &self,
        request: &'a pb::AuthRoleRevokePermissionRequest,
    ) -> Planned<'a> {
        let mut role = self.role(&request.role)?.clone();
        let granted = &mut role.key_permission;
        let before = granted.len();
        granted.retain(|old| old.key != request.key || old.range_end != request.range_end);
        ensure(granted.len() < before, EtcdError::PermissionNotGranted)?;
        Ok(Change::Role(&request.role, role))
    }

    /// Without root nobody could switch auth off again.
    fn keep_root(&self, would_end_it: bool) -> Result<(), EtcdError> {
        ensure(
            !(self.enabled && would_end_it),
            EtcdError::InvalidAuthManagement,
        )
    }

    fn make(&mut self, change: Change<'_>, batch: &mut Unsealed) -> Option<TokenChange> {
        if !matches!(change, Change::Nothing | Change::Enable) {
            self.revision = self.revision.saturating_add(1);
            batch.set(key(REVISION, ""), Some(self.revision.to_be_bytes().into()));
        }
        let tokens = match change {
            Change::Disable => Some(TokenChange::Ended),
            Change::Password(name, _) | Change::DeleteUser(name) => {
                Some(TokenChange::EndedFor(name.to_owned()))
            }
            _ => None,
        };
        match change {
            Change::Nothing => {}
            Change::Enable | Change::Disable => {
                self.enabled = matches!(change, Change::Enable);
                self.withdrawals += u64::from(self.enabled);
                batch.set(key(ENABLED, ""), Some(vec![self.enabled.into()]));
            }
            Change::User(name, user) | Change::Password(name, user) => {
                batch.set(key(USER, name), self.set_user(name, Some(user)));
            }
            Change::DeleteUser(name) => batch.set(key(USER, name), self.set_user(name, None)),
            Change::Role(name, role) => batch.set(key(ROLE, name), self.set_role(name, Some(role))),
            Change::DeleteRole(name) => {
                for holder in self.holders(name).cloned().collect::<Vec<_>>() {
                    let mut user = self.user(&holder).ok().cloned();
                    user.iter_mut()
                        .for_each(|it| it.roles.retain(|held| held != name));
                    batch.set(key(USER, &holder), self.set_user(&holder, user));
                }
                batch.set(key(ROLE, name), self.set_role(name, None));
            }
        }
        tokens
    }
}

fn ensure(holds: bool, otherwise: EtcdError) -> Result<(), EtcdError> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// Gives a user the hash from an entry. Its base64 is read as Go reads it, and the odd error is etcd's.
fn with_hash(mut user: authpb::User, hash: &str) -> Result<authpb::User, EtcdError> {
    const BASE64: GeneralPurpose = GeneralPurpose::new(
        &base64::alphabet::STANDARD,
        PAD.with_decode_allow_trailing_bits(true),
    );
    if has_password(&user) {
        let hash = BASE64.decode(hash.replace(['\r', '\n'], ""));
        user.password = hash.map_err(|_| EtcdError::NoPasswordUser)?.into();
    } else {
        // etcd 3.4 stored a hash for such a user too.
        user.password.clear();
    }
    Ok(user)
}
