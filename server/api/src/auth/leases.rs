//! Whether a caller has access to all keys of a lease (L-04, L-08). Only the state machine knows those keys.

use super::Authorizer;
use crate::Caller;
use crate::context::query;
use rusd_messages::LeaseId;
use rusd_messages::mvcc::CheckLeases;
use rusd_proto::EtcdError;
use rusd_state::auth::{Access, Rights};
use rusd_state::lease::Leases;

/// The leases of one message. The state machine applies entries between messages.
const LEASES_PER_CHECK: usize = 64;

impl Authorizer<'_> {
    /// Checks for access to all keys of these leases. Like [`Self::authorize`], it catches up before it refuses.
    pub(crate) async fn authorize_leases(
        self,
        caller: &Caller,
        access: Access,
        leases: &[LeaseId],
    ) -> Result<(), EtcdError> {
        let to_every_key =
            |may: &Rights<'_>| may.root().or_else(|_| may.range(access, b"\0", b"\0"));
        if self.authorize_here(caller, to_every_key).is_ok() {
            return Ok(());
        }
        Box::pin(async {
            let Err(refusal) = self.check_leases(caller, access, leases).await? else {
                return Ok(());
            };
            // Even a member that cannot catch up may have applied a grant while the check waited.
            Box::pin(self.catches_up_after(&refusal)).await;
            self.check_leases(caller, access, leases).await?
        })
        .await
    }

    /// The inner result is the verdict. The outer error means that the state machine did not answer.
    async fn check_leases(
        self,
        caller: &Caller,
        access: Access,
        leases: &[LeaseId],
    ) -> Result<Result<(), EtcdError>, EtcdError> {
        let auth = self.guard().views.load_full();
        let who = match self.authorize_by(&auth, caller, |may| may.authenticated()) {
            Ok(who) if !caller.is_authorized_by_peer() => who,
            verdict => return Ok(verdict.map(drop)),
        };
        let port = &self.guard().check_leases;
        for ids in leases.chunks(LEASES_PER_CHECK) {
            let (auth, who, ids) = (auth.clone(), who.clone(), ids.to_vec());
            let check = move |leases: &Leases| {
                let may = auth.rights(who.identity());
                ids.iter()
                    .try_for_each(|id| may.lease_in(access, leases, *id))
            };
            let verdict = query(port, |reply| CheckLeases::new(check, reply));
            if let Err(refusal) = self.consensus().in_time(verdict).await? {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(()))
    }
}
