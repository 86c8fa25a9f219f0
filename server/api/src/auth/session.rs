//! The Session service: ends the caller's simple token.

use super::Authorizer;
use crate::context::answered;
use crate::{Api, Caller, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::rusdpb::{SessionEndRequest, SessionEndResponse};
use rusd_state::sign_out;

impl Api {
    /// Proposes the end of the call's token, and waits until it is applied here.
    pub async fn session_end(
        &self,
        caller: &Caller,
        request: SessionEndRequest,
    ) -> Result<SessionEndResponse, EtcdError> {
        self.own_unary(Rpc::SessionEnd, caller, request, async {
            let auth = Authorizer::of(&self.context);
            let session = match self.context.auth_enabled() {
                true => auth.session_of(caller)?,
                false => None,
            };
            let Some(session) = session else {
                return Ok(SessionEndResponse { ended: false });
            };
            let consensus = auth.consensus();
            consensus.check_serving()?;
            let (carrier, extension) = sign_out::entry(session.number());
            let applied = consensus.proposer().propose_extended(carrier, &extension)?;
            consensus.in_time(answered(applied)).await?;
            Ok(SessionEndResponse { ended: true })
        })
        .await
    }
}
