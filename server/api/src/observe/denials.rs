//! The log line of a write that its user has no permission for. Many clients do not report that error themselves.

use super::slow::Asked;
use super::throttle::Throttle;
use crate::{Api, Caller, Rpc};
use std::num::NonZero;

/// A client may repeat a denied write in a loop.
static DENIALS: Throttle = Throttle::new(1);

/// Only an authenticated caller gets `permission denied`, so a stranger cannot cause this line.
#[cold]
pub(super) fn log(api: &Api, rpc: Rpc, caller: &Caller, asked: &dyn Asked) {
    let Some(omitted) = DENIALS.take() else {
        return;
    };
    tracing::warn!(
        user = api.client_user(caller).as_deref(),
        remote = %caller.peer.address,
        call = rpc.name(),
        request = asked.content(),
        omitted = NonZero::new(omitted),
        "denied a write, because its user lacks the permission"
    );
}
