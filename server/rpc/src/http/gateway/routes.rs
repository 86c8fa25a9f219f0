//! The paths below `/v3/`, and the function of [`Api`] that each leads to.

use super::errors::{internal, invalid};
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
    Rpc,
    &'a Arc<Api>,
    &'a Caller,
    &'a Call,
    Requests,
) -> BoxFuture<'a, Result<Answer, EtcdError>>;

/// Where a path leads.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub(super) rpc: Rpc,
    handler: Handler,
}

impl Route {
    /// How its call streams.
    pub(super) fn kind(self) -> CallType {
        self.rpc.kind()
    }

    /// Answers its call on this member.
    pub(super) fn answer<'a>(
        self,
        api: &'a Arc<Api>,
        caller: &'a Caller,
        call: &'a Call,
        requests: Requests,
    ) -> BoxFuture<'a, Result<Answer, EtcdError>> {
        (self.handler)(self.rpc, api, caller, call, requests)
    }

    /// The types of its request and response.
    pub(super) fn method(self) -> Result<&'static MethodDescriptor, EtcdError> {
        json::method(self.rpc)
    }
}

/// Any call that has a [handler](Rpc::handler).
fn unary<'a>(
    rpc: Rpc,
    api: &'a Arc<Api>,
    caller: &'a Caller,
    _call: &'a Call,
    requests: Requests,
) -> BoxFuture<'a, Result<Answer, EtcdError>> {
    Box::pin(async move {
        let no_handler = || internal(format_args!("{} has no handler", rpc.path()));
        let handler = rpc.handler().ok_or_else(no_handler)?;
        let (request, _held) = before(caller.deadline, requests.one_encoded()).await??;
        let reply = handler(api, caller, request).map_err(invalid)?.await?;
        Ok(Answer::One(reply, None))
    })
}

/// A call on keys. The second function says how large the response will be, and the third whether the request only
/// reads.
macro_rules! on_keys {
    ($method:ident, $reply_bytes:ident, $is_read:expr) => {
        |_, api, caller, call, requests| {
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
        |_, api, caller, _, requests| {
            Box::pin(async move {
                let (request, _held) = before(caller.deadline, requests.one()).await??;
                Ok(Answer::many(api.$method(caller, request).await))
            })
        }
    };
}

macro_rules! bidi_stream {
    ($method:ident) => {
        |_, api, caller, _, requests| {
            Box::pin(
                api.$method(caller, requests.all())
                    .map(Answer::many)
                    .map(Ok),
            )
        }
    };
}

fn watch<'a>(
    _rpc: Rpc,
    api: &'a Arc<Api>,
    caller: &'a Caller,
    _call: &'a Call,
    requests: Requests,
) -> BoxFuture<'a, Result<Answer, EtcdError>> {
    let opened = api.watch(caller, requests.all());
    Box::pin(opened.map(|opened| Ok(Answer::watch(opened))))
}

macro_rules! own_routes {
    ($($service:ident = $full_name:literal {
        $($rpc:ident = $name:literal, $route:literal, $function:ident;)*
    })*) => {
        impl Route {
            /// The route at a path below `/v3/rusd/`.
            fn own_at(path: &str) -> Option<Self> {
                match path {
                    $($($route => Some(Self { rpc: Rpc::$rpc, handler: unary }),)*)*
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
    "kv/range" => Range, on_keys!(range, range_bytes, |_| true);
    "kv/put" => Put, on_keys!(put, put_bytes, |_| false);
    "kv/deleterange" => DeleteRange, on_keys!(delete_range, delete_bytes, |_| false);
    "kv/txn" => Txn, on_keys!(txn, txn_bytes, rusd_state::kv::txn::is_read_only);
    "kv/compaction" => Compact, unary;
    "watch" => Watch, watch;
    "lease/grant" => LeaseGrant, unary;
    "lease/keepalive" => LeaseKeepAlive, bidi_stream!(lease_keep_alive);
    "lease/revoke" | "kv/lease/revoke" => LeaseRevoke, unary;
    "lease/timetolive" | "kv/lease/timetolive" => LeaseTimeToLive, unary;
    "lease/leases" | "kv/lease/leases" => LeaseLeases, unary;
    "cluster/member/add" => MemberAdd, unary;
    "cluster/member/remove" => MemberRemove, unary;
    "cluster/member/update" => MemberUpdate, unary;
    "cluster/member/list" => MemberList, unary;
    "cluster/member/promote" => MemberPromote, unary;
    "maintenance/alarm" => Alarm, unary;
    "maintenance/status" => Status, unary;
    "maintenance/defragment" => Defragment, unary;
    "maintenance/hash" => Hash, unary;
    "maintenance/hashkv" => HashKv, unary;
    "maintenance/snapshot" => Snapshot, server_stream!(snapshot);
    "maintenance/downgrade" => Downgrade, unary;
    "maintenance/transfer-leadership" => MoveLeader, unary;
    "auth/enable" => AuthEnable, unary;
    "auth/disable" => AuthDisable, unary;
    "auth/status" => AuthStatus, unary;
    "auth/authenticate" => Authenticate, unary;
    "auth/user/add" => UserAdd, unary;
    "auth/user/get" => UserGet, unary;
    "auth/user/list" => UserList, unary;
    "auth/user/delete" => UserDelete, unary;
    "auth/user/grant" => UserGrantRole, unary;
    "auth/user/revoke" => UserRevokeRole, unary;
    "auth/user/changepw" => UserChangePassword, unary;
    "auth/role/add" => RoleAdd, unary;
    "auth/role/get" => RoleGet, unary;
    "auth/role/list" => RoleList, unary;
    "auth/role/delete" => RoleDelete, unary;
    "auth/role/grant" => RoleGrantPermission, unary;
    "auth/role/revoke" => RoleRevokePermission, unary;
    "lock/lock" => Lock, unary;
    "lock/unlock" => Unlock, unary;
    "election/campaign" => Campaign, unary;
    "election/proclaim" => Proclaim, unary;
    "election/leader" => Leader, unary;
    "election/observe" => Observe, server_stream!(observe);
    "election/resign" => Resign, unary;
}
