//! The calls of etcd, under its names, and those of [`own`](crate::own).
//! Metrics, logs and transports all name a call by its [`Rpc`].

use crate::marshalled::{Handler, handler};
use crate::own::own_rpcs;

/// How a call streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallType {
    /// One request, one response.
    Unary,
    /// One request, many responses.
    ServerStream,
    /// Many of both.
    BidiStream,
}

impl CallType {
    /// Its name in the metrics of etcd's own.
    pub(crate) fn request_label(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream | Self::BidiStream => "stream",
        }
    }

    /// Its name in the metrics of gRPC.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

macro_rules! rpcs {
    ($($service:ident = $full_name:literal { $($rpc:ident = $name:literal $kind:ident $(by $function:ident)?;)* })*) => {
        /// A gRPC service.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs)] // Each is the service of its name.
        pub enum Service {
            $($service,)*
        }

        impl Service {
            /// Its full name, with the package.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$service => $full_name,)*
                }
            }

            /// Whether a service has this full name.
            pub fn exists(full_name: &str) -> bool {
                matches!(full_name, $($full_name)|*)
            }
        }

        /// A gRPC call.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs)] // Each is the call of its name.
        pub enum Rpc {
            $($($rpc,)*)*
        }

        impl Rpc {
            /// How many there are.
            pub const COUNT: usize = Self::ALL.len();

            /// All of them, in the order of their numbers.
            pub const ALL: [Self; [$($(stringify!($rpc),)*)*].len()] = [$($(Self::$rpc,)*)*];

            /// The call at `/service/method`.
            pub fn at(path: &str) -> Option<Self> {
                match path {
                    $($(concat!("/", $full_name, "/", $name) => Some(Self::$rpc),)*)*
                    _ => None,
                }
            }

            /// `/service/method`.
            pub fn path(self) -> &'static str {
                match self {
                    $($(Self::$rpc => concat!("/", $full_name, "/", $name),)*)*
                }
            }

            /// Its name within its service.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$rpc => $name,)*)*
                }
            }

            /// The service it belongs to.
            pub fn service(self) -> Service {
                match self {
                    $($(Self::$rpc => Service::$service,)*)*
                }
            }

            /// What answers it, for any transport. Streams have none, and neither have the four calls on keys: a
            /// transport reserves memory for their responses, and so must read their requests.
            pub fn handler(self) -> Option<Handler> {
                match self {
                    $($(Self::$rpc => None$(.or(Some(handler!($function))))?,)*)*
                }
            }

            /// How it streams.
            pub fn kind(self) -> CallType {
                match self {
                    $($(Self::$rpc => CallType::$kind,)*)*
                }
            }
        }
    };
}

macro_rules! with_those_of_etcd {
    ($($service:ident = $full_name:literal {
        $($rpc:ident = $name:literal, $route:literal, $function:ident;)*
    })*) => {
        rpcs! {
            Health = "grpc.health.v1.Health" {
                HealthCheck = "Check" Unary by health_check;
                HealthList = "List" Unary by health_list;
                HealthWatch = "Watch" ServerStream;
            }
            Kv = "etcdserverpb.KV" {
                Range = "Range" Unary;
                RangeStream = "RangeStream" ServerStream;
                Put = "Put" Unary;
                DeleteRange = "DeleteRange" Unary;
                Txn = "Txn" Unary;
                Compact = "Compact" Unary by compact;
            }
            Watch = "etcdserverpb.Watch" {
                Watch = "Watch" BidiStream;
            }
            Lease = "etcdserverpb.Lease" {
                LeaseGrant = "LeaseGrant" Unary by lease_grant;
                LeaseRevoke = "LeaseRevoke" Unary by lease_revoke;
                LeaseKeepAlive = "LeaseKeepAlive" BidiStream;
                LeaseTimeToLive = "LeaseTimeToLive" Unary by lease_time_to_live;
                LeaseLeases = "LeaseLeases" Unary by lease_leases;
            }
            Cluster = "etcdserverpb.Cluster" {
                MemberAdd = "MemberAdd" Unary by member_add;
                MemberRemove = "MemberRemove" Unary by member_remove;
                MemberUpdate = "MemberUpdate" Unary by member_update;
                MemberList = "MemberList" Unary by member_list;
                MemberPromote = "MemberPromote" Unary by member_promote;
            }
            Maintenance = "etcdserverpb.Maintenance" {
                Alarm = "Alarm" Unary by alarm;
                Status = "Status" Unary by status;
                Defragment = "Defragment" Unary by defragment;
                Hash = "Hash" Unary by hash;
                HashKv = "HashKV" Unary by hash_kv;
                Snapshot = "Snapshot" ServerStream;
                MoveLeader = "MoveLeader" Unary by move_leader;
                Downgrade = "Downgrade" Unary by downgrade;
            }
            Auth = "etcdserverpb.Auth" {
                AuthEnable = "AuthEnable" Unary by auth_enable;
                AuthDisable = "AuthDisable" Unary by auth_disable;
                AuthStatus = "AuthStatus" Unary by auth_status;
                Authenticate = "Authenticate" Unary by authenticate;
                UserAdd = "UserAdd" Unary by user_add;
                UserGet = "UserGet" Unary by user_get;
                UserList = "UserList" Unary by user_list;
                UserDelete = "UserDelete" Unary by user_delete;
                UserChangePassword = "UserChangePassword" Unary by user_change_password;
                UserGrantRole = "UserGrantRole" Unary by user_grant_role;
                UserRevokeRole = "UserRevokeRole" Unary by user_revoke_role;
                RoleAdd = "RoleAdd" Unary by role_add;
                RoleGet = "RoleGet" Unary by role_get;
                RoleList = "RoleList" Unary by role_list;
                RoleDelete = "RoleDelete" Unary by role_delete;
                RoleGrantPermission = "RoleGrantPermission" Unary by role_grant_permission;
                RoleRevokePermission = "RoleRevokePermission" Unary by role_revoke_permission;
            }
            Lock = "v3lockpb.Lock" {
                Lock = "Lock" Unary by lock;
                Unlock = "Unlock" Unary by unlock;
            }
            Election = "v3electionpb.Election" {
                Campaign = "Campaign" Unary by campaign;
                Proclaim = "Proclaim" Unary by proclaim;
                Leader = "Leader" Unary by leader;
                Observe = "Observe" ServerStream;
                Resign = "Resign" Unary by resign;
            }
            $($service = $full_name { $($rpc = $name Unary by $function;)* })*
        }

        impl Rpc {
            /// Whether etcd lacks it.
            pub fn is_own(self) -> bool {
                matches!(self, $($(Self::$rpc)|*)|*)
            }
        }
    };
}

own_rpcs!(with_those_of_etcd);

impl Rpc {
    /// The handler of Range rejects the ranges that are not serializable.
    pub(crate) fn is_served_by_learners(self) -> bool {
        matches!(self, Self::Status | Self::Range | Self::Snapshot) || self.is_own()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unary_call_has_a_handler_but_those_on_keys() {
        for rpc in Rpc::ALL {
            let is_on_keys = matches!(rpc, Rpc::Range | Rpc::Put | Rpc::DeleteRange | Rpc::Txn);
            let needs_one = rpc.kind() == CallType::Unary && !is_on_keys;
            assert_eq!(rpc.handler().is_some(), needs_one, "{rpc:?}");
        }
    }

    #[test]
    fn every_call_is_found_by_its_path() {
        for (number, rpc) in Rpc::ALL.into_iter().enumerate() {
            assert_eq!(rpc as usize, number);
            assert_eq!(Rpc::at(rpc.path()), Some(rpc));
            assert!(Service::exists(rpc.service().name()));
        }
        assert_eq!(Rpc::at("/etcdserverpb.KV/"), None);
        assert!(!Service::exists("etcdserverpb.Kv"));
    }
}
