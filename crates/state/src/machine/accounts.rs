//! Applies logins, and changes of users and roles.

use rusd_proto::ApplyReply;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::ids::Index;

use super::{Applied, Effect, StateMachine};

impl StateMachine {
    /// None if the entry is neither a login nor a change of users or roles.
    pub(super) fn apply_auth(
        &mut self,
        index: u64,
        request: &InternalRaftRequest,
    ) -> Option<Applied> {
        let is_checked = !self.is_auth_suspended();
        let (mut applied, tokens) = match &request.authenticate {
            Some(login) => (
                Applied::reply(ApplyReply::LoggedIn(Index(index))),
                self.auth.log_in(login),
            ),
            None => (
                Applied::reply(ApplyReply::Done).with(Effect::AuthChanged),
                self.auth
                    .apply(request, is_checked, &mut self.auth_records)?,
            ),
        };
        match tokens {
            Ok(tokens) => applied.effects.extend(tokens.map(Effect::Tokens)),
            Err(refused) => applied = Applied::error(refused),
        }
        Some(applied)
    }
}
