//! `--force-new-cluster`: makes this member the only voter of its cluster, before any actor starts (O-16).
//!
//! The steps and their order are described in `actors/raft/src/log/force.rs`.

use super::recovery::{Opened, RecoveryError};
use super::{DiskError, note_others};
use rusd_messages::MemberId;
use rusd_messages::mvcc::EntryKind;
use rusd_messages::participation::FormerPeer;
use rusd_proto::etcdserverpb::Member;
use rusd_raft::{Identity, Log};
use rusd_state::{Entry, StateMachine};
use rusd_storage::engine::EngineError;
use std::path::Path;
use tracing::info;

/// Whether forcing would change anything. It cannot help a storage that is older than the log, which is refused later.
pub(super) fn is_needed(log: &Log, machine: &StateMachine, member: MemberId) -> bool {
    let (applied, _) = machine.applied();
    let is_done = machine.members().is_only(member.0) && log.is_settled(applied);
    !is_done && applied.0 >= log.truncated().index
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
    let own = identity.member;
    log.begin_force()?;
    replay(log, &mut machine)?;
    let others = machine.members().list().iter();
    let others = others.filter(|member| member.id != own.0);
    let former = |member: &Member| FormerPeer {
        id: MemberId(member.id),
        urls: member.peer_ur_ls.clone(),
    };
    let former: Vec<FormerPeer> = others.map(former).collect();
    log.note_former_peers(&former)?;
    machine.force_sole_member(Member {
        id: own.0,
        peer_ur_ls: peer_urls,
        ..Member::default()
    });
    write(&mut machine)?;
    engines.engine().close()?;
    note_others(store, own, machine.members().list());
    log.finish_force(own)?;
    engines.remove_checkpoint()?;
    let removed: Vec<String> = former.iter().map(|peer| peer.id.to_string()).collect();
    // etcd's words.
    info!(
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
        for entry in log.entries_after(applied)? {
            let entry = Entry {
                index: entry.index,
                term: entry.term,
                kind: match entry.kind {
                    EntryKind::Request => rusd_state::EntryKind::Request,
                    EntryKind::ConfChange => rusd_state::EntryKind::ConfChange,
                },
                data: entry.data,
                wanted: false,
            };
            machine.apply(entry).map_err(RecoveryError::State)?;
        }
        write(machine)?;
    }
    Ok(())
}

/// Gives the engine everything that was applied.
fn write(machine: &mut StateMachine) -> Result<(), EngineError> {
    machine.seal();
    machine.publish();
    if let Some(sealed) = machine.take_sealed() {
        machine.engine().write(&sealed.batch)?;
        machine.wrote(sealed.seq);
    }
    Ok(())
}
