//! The Backup service: passes an operator's orders to the backup actor.

use crate::context::{refused, unfailing};
use crate::{Api, Caller, Rpc};
use rusd_messages::backup::{BackUp, Order, Standing};
use rusd_messages::{Port, Reply};
use rusd_proto::rusdpb::{BackupNowRequest, BackupNowResponse};
use rusd_proto::{Code, EtcdError};

fn failed(reason: &str) -> EtcdError {
    let (code, text) = (Code::FailedPrecondition, format!("rusd: {reason}"));
    EtcdError::Unreadable { code, text }
}

impl Api {
    /// With the port of the backup actor, if the member has one.
    pub fn with_backup(self, backup: Option<Port<BackUp>>) -> Self {
        Self { backup, ..self }
    }

    /// Begins a backup of all acknowledged writes, or tells how far it has come.
    pub async fn backup_now(
        &self,
        caller: &Caller,
        request: BackupNowRequest,
    ) -> Result<BackupNowResponse, EtcdError> {
        self.own_unary(Rpc::BackupNow, caller, request, async {
            let no_backup = || failed("this member has no backup: start it with --backup-url");
            let port = self.backup.as_ref().ok_or_else(no_backup)?;
            if request.ticket == 0 {
                self.context.linearize().await?;
            }
            let order = Order {
                ticket: request.ticket,
                takes_over: request.take_over,
                ends_encryption: request.end_encryption,
                proves: request.prove,
            };
            let (reply, pending) = Reply::channel();
            port.tell(BackUp { order, reply }).map_err(refused)?;
            match unfailing(pending).await? {
                Standing::Running { ticket, is_uploading, is_proving, failure } => Ok(BackupNowResponse {
                    ticket,
                    uploading: is_uploading,
                    proving: is_proving,
                    failure: failure.unwrap_or_default(),
                    ..BackupNowResponse::default()
                }),
                Standing::Done { timeline, revision } => Ok(BackupNowResponse {
                    ticket: request.ticket,
                    done: true,
                    proved: request.prove,
                    timeline,
                    revision,
                    ..BackupNowResponse::default()
                }),
                Standing::Refused(reason) => Err(failed(&reason)),
                Standing::Unknown => Err(failed(
                    "the member has restarted, or was not asked for 10 s, and has dropped the order: begin again",
                )),
            }
        })
        .await
    }
}
