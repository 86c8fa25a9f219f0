//! `--force-new-cluster`: makes this member the only voter of its cluster, before any actor starts (O-16).
//!
//! The steps and their order are described in `actors/raft/src/log/force.rs`.

use super::recovery::{Opened, RecoveryError};
use super::{DiskError, note_others};
use rusd_messages::MemberId;
use rusd_mvcc::offline;
use rusd_raft::{Identity, Log};
use rusd_settings::ConfigError;
use rusd_state::StateMachine;
use rusd_storage::engine::EngineError;
use std::path::Path;
use tracing::info;

/// Whether forcing would change the membership. It cannot help a storage that is older than the log, which is refused later.
pub(super) fn is_needed(log: &Log, machine: &StateMachine, member: MemberId) -> bool {
    let (applied, _) = machine.applied();
    let is_done = machine.members().is_only(member.0) && log.is_settled(applied);
    !is_done && applied.0 >= log.truncated().index
}

/// Refuses the flag at the first start of a member that was restored with others. It may be left over from an earlier
/// recovery, whose marker went with the old data. It would evict the other members, which may already serve.
pub(super) fn refuse_after_restore(log: &Log) -> Result<(), DiskError> {
    let members = log.configured_members().count();
    if members > 1 && log.truncated().index > 0 && log.is_as_restored()? {
        return Err(ConfigError::Rule(format!(
            "--force-new-cluster would evict the other members of a cluster of {members} that was just restored. \
             Remove the flag. To serve alone, restore again with only this member in --initial-cluster"
        )).into());
    }
    Ok(())
}

/// Forces the membership and closes the storage. `peer_urls` are used if the members table lacks this member.
pub(super) fn run(
    log: &mut Log,
    Opened {
        engines,
        mut machine,
    }: Opened,
    store: &Path,
    identity: Identity,
    peer_urls: Vec<String>,
) -> Result<(), DiskError> {
    super::recovery::verify_last_copy(&engines, log)?;
    let own = identity.member;
    let history = super::membership::history_file(store);
    history
        .remove()
        .map_err(|error| EngineError::io("storage", &history.path(), "remove", &error))?;
    log.begin_force()?;
    replay(log, &mut machine)?;
    let former = offline::former_peers(&machine, own);
    log.note_former_peers(&former)?;
    offline::keep_only(&mut machine, own, peer_urls)?;
    super::raise::mark(store, log, &mut machine)?;
    engines.engine().close()?;
    note_others(store, own, machine.members().list());
    super::lineage::note_forced(store, log);
    log.finish_force(own)?;
    engines.remove_checkpoint()?;
    let removed: Vec<String> = former.iter().map(|peer| peer.id.to_string()).collect();
    // etcd's words.
    info!(
        routine = false,
        "cluster-id" = %identity.cluster,
        "local-member-id" = %own,
        "commit-index" = log.last_index(),
        "removed-member-ids" = removed.join(","),
        "forcing restart member"
    );
    Ok(())
}

/// Applies the rest of the log to the storage.
pub(super) fn replay(log: &Log, machine: &mut StateMachine) -> Result<(), DiskError> {
    while machine.applied().0.0 < log.last_index() {
        let (applied, _) = machine.applied();
        info!(
            applied = applied.0,
            through = log.last_index(),
            "replaying the log"
        );
        offline::replay(machine, log.entries_after(applied)?).map_err(RecoveryError::State)?;
        offline::write(machine)?;
    }
    Ok(())
}
