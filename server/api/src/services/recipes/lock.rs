//! The Lock service.

use super::{delete, failure};
use crate::{Api, Caller, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use std::sync::Arc;

impl Api {
    /// Waits for a lock, which is then held until it is unlocked or its lease ends.
    pub async fn lock(
        self: &Arc<Self>,
        caller: &Caller,
        request: LockRequest,
    ) -> Result<LockResponse, EtcdError> {
        self.follow(Rpc::Lock, caller, |agent| async move {
            let (mut place, _) = agent.enqueue(&request.name, request.lease, None).await?;
            match place.turn().await? {
                None => Err(failure("mutex: session is expired")),
                header => Ok(LockResponse {
                    header,
                    key: place.key.clone(),
                }),
            }
        })
        .await
    }

    /// Releases a lock, whoever holds it.
    pub async fn unlock(
        self: &Arc<Self>,
        caller: &Caller,
        request: UnlockRequest,
    ) -> Result<UnlockResponse, EtcdError> {
        self.follow(Rpc::Unlock, caller, |agent| async move {
            let deleted = self.delete_range(&agent.caller, delete(&request.key));
            let header = deleted.await?.header;
            Ok(UnlockResponse { header })
        })
        .await
    }
}
