//! The calls of etcd, under its names, and those of [`own`](crate::own).
//! Metrics, logs and transports all name a call by its [`Rpc`].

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
    ($($service:ident = $full_name:literal { $($rpc:ident = $name:literal $kind:ident;)* })*) => {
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
    ($($service:ident = $full_name:literal, $module:ident::$server:ident {
        $($rpc:ident = $name:literal, $route:literal,
            $method:ident as $function:ident: $request:ident -> $response:ident;)*
    })*) => {
        rpcs! {
            Health = "grpc.health.v1.Health" {
                HealthCheck = "Check" Unary;
                HealthList = "List" Unary;
                HealthWatch = "Watch" ServerStream;
            }
            Kv = "etcdserverpb.KV" {
                Range = "Range" Unary;
                RangeStream = "RangeStream" ServerStream;
                Put = "Put" Unary;
                DeleteRange = "DeleteRange" Unary;
                Txn = "Txn" Unary;
                Compact = "Compact" Unary;
            }
            Watch = "etcdserverpb.Watch" {
                Watch = "Watch" BidiStream;
            }
            Lease = "etcdserverpb.Lease" {
                LeaseGrant = "LeaseGrant" Unary;
                LeaseRevoke = "LeaseRevoke" Unary;
                LeaseKeepAlive = "LeaseKeepAlive" BidiStream;
                LeaseTimeToLive = "LeaseTimeToLive" Unary;
                LeaseLeases = "LeaseLeases" Unary;
            }
            Cluster = "etcdserverpb.Cluster" {
                MemberAdd = "MemberAdd" Unary;
                MemberRemove = "MemberRemove" Unary;
                MemberUpdate = "MemberUpdate" Unary;
                MemberList = "MemberList" Unary;
                MemberPromote = "MemberPromote" Unary;
            }
            Maintenance = "etcdserverpb.Maintenance" {
                Alarm = "Alarm" Unary;
                Status = "Status" Unary;
                Defragment = "Defragment" Unary;
                Hash = "Hash" Unary;
                HashKv = "HashKV" Unary;
                Snapshot = "Snapshot" ServerStream;
                MoveLeader = "MoveLeader" Unary;
                Downgrade = "Downgrade" Unary;
            }
            Auth = "etcdserverpb.Auth" {
                AuthEnable = "AuthEnable" Unary;
                AuthDisable = "AuthDisable" Unary;
                AuthStatus = "AuthStatus" Unary;
                Authenticate = "Authenticate" Unary;
                UserAdd = "UserAdd" Unary;
                UserGet = "UserGet" Unary;
                UserList = "UserList" Unary;
                UserDelete = "UserDelete" Unary;
                UserChangePassword = "UserChangePassword" Unary;
                UserGrantRole = "UserGrantRole" Unary;
                UserRevokeRole = "UserRevokeRole" Unary;
                RoleAdd = "RoleAdd" Unary;
                RoleGet = "RoleGet" Unary;
                RoleList = "RoleList" Unary;
                RoleDelete = "RoleDelete" Unary;
                RoleGrantPermission = "RoleGrantPermission" Unary;
                RoleRevokePermission = "RoleRevokePermission" Unary;
            }
            Lock = "v3lockpb.Lock" {
                Lock = "Lock" Unary;
                Unlock = "Unlock" Unary;
            }
            Election = "v3electionpb.Election" {
                Campaign = "Campaign" Unary;
                Proclaim = "Proclaim" Unary;
                Leader = "Leader" Unary;
                Observe = "Observe" ServerStream;
                Resign = "Resign" Unary;
            }
            $($service = $full_name { $($rpc = $name Unary;)* })*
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
