//! Entries about users and roles, from words.

use rusd_kit::latin;
use rusd_proto::authpb;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};

/// `enable`, `disable`, `login USER SECRET`, `add-user USER HASH` (`none`: without a password), `delete-user USER`,
/// `password USER HASH`, `grant USER ROLE`, `revoke USER ROLE`, `add-role ROLE`, `delete-role ROLE`,
/// `permit ROLE KEY END KIND`, `forbid ROLE KEY END`.
pub fn entry(words: &[&str]) -> InternalRaftRequest {
    let word = |n: usize| words.get(n).copied().unwrap_or_default();
    let (name, other) = (word(1).to_owned(), word(2).to_owned());
    let (key, range_end) = (latin(word(2)), latin(word(3)));
    let password = String::new();
    let mut e = InternalRaftRequest::default();
    match word(0) {
        "enable" => e.auth_enable = Some(pb::AuthEnableRequest {}),
        "disable" => e.auth_disable = Some(pb::AuthDisableRequest {}),
        "login" => {
            e.authenticate = Some(pb::InternalAuthenticateRequest {
                name,
                password,
                simple_token: other,
            })
        }
        "add-user" => {
            e.auth_user_add = Some(pb::AuthUserAddRequest {
                name,
                password,
                options: (other == "none").then_some(authpb::UserAddOptions { no_password: true }),
                hashed_password: other,
            })
        }
        "delete-user" => e.auth_user_delete = Some(pb::AuthUserDeleteRequest { name }),
        "password" => {
            e.auth_user_change_password = Some(pb::AuthUserChangePasswordRequest {
                name,
                password,
                hashed_password: other,
            })
        }
        "grant" => {
            e.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest {
                user: name,
                role: other,
            })
        }
        "revoke" => {
            e.auth_user_revoke_role = Some(pb::AuthUserRevokeRoleRequest { name, role: other })
        }
        "add-role" => e.auth_role_add = Some(pb::AuthRoleAddRequest { name }),
        "delete-role" => e.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role: name }),
        "permit" => {
            let kind = authpb::permission::Type::from_str_name(word(4));
            let perm = kind.map(|kind| authpb::Permission {
                perm_type: kind as i32,
                key,
                range_end,
            });
            e.auth_role_grant_permission = Some(pb::AuthRoleGrantPermissionRequest { name, perm });
        }
        "forbid" => {
            e.auth_role_revoke_permission = Some(pb::AuthRoleRevokePermissionRequest {
                role: name,
                key,
                range_end,
            })
        }
        other => panic!("{other}"),
    }
    e
}

/// The header of an entry that a user proposes.
pub fn header(user: &str, auth_revision: u64) -> Option<pb::RequestHeader> {
    Some(pb::RequestHeader {
        id: 1,
        username: user.to_owned(),
        auth_revision,
    })
}
