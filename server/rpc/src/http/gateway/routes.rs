//! The paths below `/v3/`, and the function of [`Api`] that each leads to.

use super::replies::{Answer, check_text, reserve};
use super::requests::Requests;
use super::{before, json};
use futures_util::future::{BoxFuture, FutureExt};
use prost_reflect::MethodDescriptor;
use rusd_api::own::own_rpcs;
use rusd_api::{Api, CallType, Caller, Rpc};
use rusd_net::listen::memory::Call;
use rusd_proto::EtcdError;
use std::sync::Arc;

type Handler = for<'a> fn(
    &'a Arc<Api>,
    &'a Caller,
    &'a Call,
    Requests,
) -> BoxFuture<'a, Result<Answer, EtcdError>>;

/// Where a path leads.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub(super) rpc: Rpc,
    pub(super) handler: Handler,
}

impl Route {
    /// How its call streams.
    pub(super) fn kind(self) -> CallType {
        self.rpc.kind()
    }

    /// The types of its request and response.
    pub(super) fn method(self) -> Result<&'static MethodDescriptor, EtcdError> {
        json::method(self.rpc)
    }
}

/// The second function, if there is one, says how large the response will be, and the third whether the request only
/// reads.
macro_rules! unary {
    ($method:ident) => {
        |api, caller, _, requests| {
            Box::pin(async move {
                let (request, _held) = before(caller.deadline, requests.one()).await??;
                let reply = api.$method(caller, request).await?;
                Ok(Answer::One(Box::new(reply), None))
            })
        }
    };
    ($method:ident, $reply_bytes:ident, $is_read:expr) => {
        |api, caller, call, requests| {
            Box::pin(async move {
                let (request, _held) = before(caller.deadline, requests.one()).await??;
                let reserved = reserve(call, api.$reply_bytes(&request)).await?;
                let is_read = Some(&request).is_some_and($is_read);
                let reply = api.$method(caller, request);
                let reply = match reserved {
                    Some(_) => Box::pin(call.share().working(reply)).await?,
                    None => reply.await?,
                };
                if is_read {
                    check_text(&reply)?;
                }
                Ok(Answer::One(Box::new(reply), reserved))
            })
        }
    };
}

macro_rules! server_stream {
    ($method:ident) => {
        |api, caller, _, requests| {
            Box::pin(async move {
                let (request, _held) = before(caller.deadline, requests.one()).await??;
                Ok(Answer::many(api.$method(caller, request).await))
            })
        }
    };
}

macro_rules! bidi_stream {
    ($method:ident) => {
        |api, caller, _, requests| {
            Box::pin(
                api.$method(caller, requests.all())
                    .map(Answer::many)
                    .map(Ok),
            )
        }
    };
}

fn watch<'a>(
    api: &'a Arc<Api>,
    caller: &'a Caller,
    _call: &'a Call,
    requests: Requests,
) -> BoxFuture<'a, Result<Answer, EtcdError>> {
    let opened = api.watch(caller, requests.all());
    Box::pin(opened.map(|opened| Ok(Answer::watch(opened))))
}

macro_rules! own_routes {
    ($($service:ident = $full_name:literal, $module:ident::$server:ident {
        $($rpc:ident = $name:literal, $route:literal,
            $method:ident as $function:ident: $request:ident -> $response:ident;)*
    })*) => {
        impl Route {
            /// The route at a path below `/v3/rusd/`.
            fn own_at(path: &str) -> Option<Self> {
                match path {
                    $($($route => Some(Self { rpc: Rpc::$rpc, handler: unary!($function) }),)*)*
                    _ => None,
                }
            }
        }

        macro_rules! own_calls { () => { $($(Rpc::$rpc)|*)|* }; }
    };
}

own_rpcs!(own_routes);

macro_rules! routes {
    ($($path:pat => $rpc:ident, $handler:expr;)*) => {
        impl Route {
            pub(super) fn at(path: &str) -> Option<Self> {
                match path {
                    $($path => Some(Self { rpc: Rpc::$rpc, handler: $handler }),)*
                    _ => Self::own_at(path.strip_prefix("rusd/")?),
                }
            }
        }

        // A new call does not compile until it has a route, or is named here as one that etcd has none for.
        const _: fn(Rpc) = |rpc| match rpc {
            $(Rpc::$rpc)|* | Rpc::RangeStream | Rpc::HealthCheck | Rpc::HealthList | Rpc::HealthWatch => {}
            own_calls!() => {}
        };
    };
}

routes! {
    "kv/range" => Range, unary!(range, range_bytes, |_| true);
    "kv/put" => Put, unary!(put, put_bytes, |_| false);
    "kv/deleterange" => DeleteRange, unary!(delete_range, delete_bytes, |_| false);
    "kv/txn" => Txn, unary!(txn, txn_bytes, rusd_state::kv::txn::is_read_only);
    "kv/compaction" => Compact, unary!(compact);
    "watch" => Watch, watch;
    "lease/grant" => LeaseGrant, unary!(lease_grant);
    "lease/keepalive" => LeaseKeepAlive, bidi_stream!(lease_keep_alive);
    "lease/revoke" | "kv/lease/revoke" => LeaseRevoke, unary!(lease_revoke);
    "lease/timetolive" | "kv/lease/timetolive" => LeaseTimeToLive, unary!(lease_time_to_live);
    "lease/leases" | "kv/lease/leases" => LeaseLeases, unary!(lease_leases);
    "cluster/member/add" => MemberAdd, unary!(member_add);
    "cluster/member/remove" => MemberRemove, unary!(member_remove);
    "cluster/member/update" => MemberUpdate, unary!(member_update);
    "cluster/member/list" => MemberList, unary!(member_list);
    "cluster/member/promote" => MemberPromote, unary!(member_promote);
    "maintenance/alarm" => Alarm, unary!(alarm);
    "maintenance/status" => Status, unary!(status);
    "maintenance/defragment" => Defragment, unary!(defragment);
    "maintenance/hash" => Hash, unary!(hash);
    "maintenance/hashkv" => HashKv, unary!(hash_kv);
    "maintenance/snapshot" => Snapshot, server_stream!(snapshot);
    "maintenance/downgrade" => Downgrade, unary!(downgrade);
    "maintenance/transfer-leadership" => MoveLeader, unary!(move_leader);
    "auth/enable" => AuthEnable, unary!(auth_enable);
    "auth/disable" => AuthDisable, unary!(auth_disable);
    "auth/status" => AuthStatus, unary!(auth_status);
    "auth/authenticate" => Authenticate, unary!(authenticate);
    "auth/user/add" => UserAdd, unary!(user_add);
    "auth/user/get" => UserGet, unary!(user_get);
    "auth/user/list" => UserList, unary!(user_list);
    "auth/user/delete" => UserDelete, unary!(user_delete);
    "auth/user/grant" => UserGrantRole, unary!(user_grant_role);
    "auth/user/revoke" => UserRevokeRole, unary!(user_revoke_role);
    "auth/user/changepw" => UserChangePassword, unary!(user_change_password);
    "auth/role/add" => RoleAdd, unary!(role_add);
    "auth/role/get" => RoleGet, unary!(role_get);
    "auth/role/list" => RoleList, unary!(role_list);
    "auth/role/delete" => RoleDelete, unary!(role_delete);
    "auth/role/grant" => RoleGrantPermission, unary!(role_grant_permission);
    "auth/role/revoke" => RoleRevokePermission, unary!(role_revoke_permission);
    "lock/lock" => Lock, unary!(lock);
    "lock/unlock" => Unlock, unary!(unlock);
    "election/campaign" => Campaign, unary!(campaign);
    "election/proclaim" => Proclaim, unary!(proclaim);
    "election/leader" => Leader, unary!(leader);
    "election/observe" => Observe, server_stream!(observe);
    "election/resign" => Resign, unary!(resign);
}
