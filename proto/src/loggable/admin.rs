//! Requests that administer members, users and roles: whom they are about, and never a password.

use super::{Loggable, Text};
use crate::authpb::permission::Type;
use crate::etcdserverpb as pb;
use crate::etcdserverpb::downgrade_request::DowngradeAction;

impl Text {
    fn name(&mut self, name: &str, value: &impl AsRef<[u8]>) {
        self.key(name, value.as_ref());
    }

    fn member(&mut self, name: &str, id: &u64) {
        self.word(name, &format!("{id:x}"));
    }

    fn urls(&mut self, _: &str, urls: &[String]) {
        for url in urls {
            self.name("peerURLs", url);
        }
    }
}

/// Rows of a request, and the fields that are shown of it, each with how.
macro_rules! shown {
    ($($request:ident { $($field:ident: $how:ident),* })+) => {
        $(impl Loggable for pb::$request {
            fn fields(&self, _text: &mut Text) {
                $(_text.$how(stringify!($field), &self.$field);)*
            }
        })+
    };
}

shown! {
    MemberAddRequest { peer_ur_ls: urls }
    MemberRemoveRequest { id: member }
    MemberUpdateRequest { id: member, peer_ur_ls: urls }
    MemberPromoteRequest { id: member }
    MoveLeaderRequest { target_id: member }
    AuthEnableRequest {}
    AuthDisableRequest {}
    AuthenticateRequest { name: name }
    AuthUserAddRequest { name: name }
    AuthUserGetRequest { name: name }
    AuthUserDeleteRequest { name: name }
    AuthUserChangePasswordRequest { name: name }
    AuthUserGrantRoleRequest { user: name, role: name }
    AuthUserRevokeRoleRequest { name: name, role: name }
    AuthRoleAddRequest { name: name }
    AuthRoleGetRequest { role: name }
    AuthRoleDeleteRequest { role: name }
    AuthRoleRevokePermissionRequest { role: name, key: key, range_end: key }
}

impl Loggable for pb::AuthRoleGrantPermissionRequest {
    fn fields(&self, text: &mut Text) {
        text.name("name", &self.name);
        if let Some(permission) = &self.perm {
            let kind = Type::try_from(permission.perm_type);
            text.word(
                "permType",
                kind.map_or("unknown", |kind| kind.as_str_name()),
            );
            text.key("key", &permission.key);
            text.key("range_end", &permission.range_end);
        }
    }
}

impl Loggable for pb::DowngradeRequest {
    fn fields(&self, text: &mut Text) {
        let action = DowngradeAction::try_from(self.action);
        text.word("action", action.map_or("unknown", |a| a.as_str_name()));
        text.name("version", &self.version);
    }
}
