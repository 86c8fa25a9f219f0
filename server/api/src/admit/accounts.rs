//! Refuses to add users, roles and permissions for which there is no memory. A committed change is always applied.

use crate::auth::Authorizer;
use crate::{Api, Caller, ConnectionId, Rpc};
use rusd_messages::Overload;
use rusd_proto::{Code, EtcdError};

/// Users and roles may take this part of the key index's budget. The rest stays for keys.
const BUDGET_DIVISOR: usize = 2;
/// A new password withdraws access, so it always passes. No bcrypt hash needs a longer request.
const PASSWORD_CHANGE_BYTES: usize = 1 << 10;

impl Api {
    /// Checks a change of users or roles before it is proposed.
    pub(crate) fn admit_auth_change(
        &self,
        caller: &Caller,
        rpc: Rpc,
        request_bytes: usize,
    ) -> Result<(), EtcdError> {
        match rpc {
            Rpc::UserAdd | Rpc::UserGrantRole | Rpc::RoleAdd | Rpc::RoleGrantPermission => {}
            Rpc::UserChangePassword if request_bytes > PASSWORD_CHANGE_BYTES => {}
            _ => return Ok(()),
        }
        let used = Authorizer::of(&self.context)
            .guard()
            .views
            .load()
            .heap_bytes();
        let max = (self.context.budget.index / BUDGET_DIVISOR) as u64;
        if used + request_bytes as u64 > max {
            Overload::WriteMemory.count();
            return Err(EtcdError::Unreadable {
                code: Code::ResourceExhausted,
                text: format!(
                    "rusd: users and roles take {used} of the {max} bytes that the memory limit allows them: \
                     delete some, or raise the limit"
                ),
            });
        }
        (self.write_gate).check_memory(ConnectionId::of(caller), request_bytes as u64)
    }
}
