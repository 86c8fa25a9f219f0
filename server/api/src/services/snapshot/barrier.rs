//! Holds a snapshot back until this member has applied every acknowledged write.
//!
//! Without a quorum the call fails. A member cannot tell a lost quorum from one that runs without it: a firewall
//! refuses connections just as the host of a dead process does.

use crate::{Api, Caller, Rpc};
use rusd_messages::MemberId;
use rusd_proto::EtcdError;
use tracing::warn;

/// The gRPC metadata that asks for a member's state as it is.
pub const METADATA: &str = "rusd-snapshot";
/// Its value.
pub const SERIALIZABLE: &str = "serializable";

impl Api {
    /// Returns when the applied state may be sent to `caller`.
    pub(super) async fn pass_snapshot_barrier(&self, caller: &Caller) -> Result<(), EtcdError> {
        let context = &self.context;
        let reason = if caller.accepts_stale_snapshot {
            "the client has asked for a serializable snapshot"
        } else if context.status.disk.lacks_files.get() && !context.status.raft.reads_are_local() {
            // A restart would lose what may be the last copy. The relay has found no peer with a newer state.
            "files of this member are missing"
        } else {
            return match context.linearize().await {
                // The entries that were applied meanwhile may have revoked the permission.
                Ok(()) => context.authorize_call(Rpc::Snapshot, caller).await,
                Err(EtcdError::Stopped) => Err(EtcdError::Stopped),
                Err(error) => Err(refusal(context.member, &error)),
            };
        };
        let revision = self.revision();
        warn!(
            reason,
            revision, "sending a snapshot that may lack acknowledged writes"
        );
        Ok(())
    }
}

/// Its code is not Unavailable, after which etcd's client would repeat the call for ever and show no error.
fn refusal(member: MemberId, error: &EtcdError) -> EtcdError {
    let text = format!(
        "member {member} cannot confirm that it has every acknowledged write ({error}). If the other members have a \
         quorum, save from one of them. If the quorum is lost for good, save the survivor with the highest Raft term \
         and index as it is: run `rusdctl snapshot save --serializable FILE` with only its endpoint, or stop it and \
         run `rusdutl snapshot export DATA_DIR FILE`, or send the gRPC metadata `{METADATA}: {SERIALIZABLE}`. Then \
         restore that file. Kubespray takes it with `-e etcd_snapshot=FILE`"
    );
    warn!(reason = text, "refused a snapshot");
    EtcdError::Snapshot(text)
}
