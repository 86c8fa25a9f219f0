//! Changes to the storage while no actor runs: `--force-new-cluster` and the tools that replay a log.

use rusd_messages::MemberId;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::participation::FormerPeer;
use rusd_proto::etcdserverpb::Member;
use rusd_state::{Entry, StateError, StateMachine};
use rusd_storage::engine::EngineError;

/// Applies entries. Those that were applied before are skipped.
pub fn replay(
    machine: &mut StateMachine,
    entries: impl IntoIterator<Item = CommittedEntry>,
) -> Result<(), StateError> {
    for entry in entries {
        machine.apply(Entry {
            index: entry.index,
            term: entry.term,
            kind: match entry.kind {
                EntryKind::Request => rusd_state::EntryKind::Request,
                EntryKind::ConfChange => rusd_state::EntryKind::ConfChange,
            },
            data: entry.data,
            wanted: false,
        })?;
    }
    Ok(())
}

/// The members that [`keep_only`] would remove.
pub fn former_peers(machine: &StateMachine, own: MemberId) -> Vec<FormerPeer> {
    let others = machine.members().list().iter();
    let others = others.filter(|member| member.id != own.0);
    let former = |member: &Member| FormerPeer {
        id: MemberId(member.id),
        urls: member.peer_ur_ls.clone(),
        key: (machine.members().pins().get(&MemberId(member.id))).and_then(|it| it.public_key()),
    };
    others.map(former).collect()
}

/// Makes `own` the only member, and writes that. `peer_urls` are used if the members table lacks it.
pub fn keep_only(
    machine: &mut StateMachine,
    own: MemberId,
    peer_urls: Vec<String>,
) -> Result<(), EngineError> {
    machine.force_sole_member(Member {
        id: own.0,
        peer_ur_ls: peer_urls,
        ..Member::default()
    });
    write(machine)
}

/// Gives the engine everything that was applied.
pub fn write(machine: &mut StateMachine) -> Result<(), EngineError> {
    machine.seal();
    machine.publish();
    if let Some(sealed) = machine.take_sealed() {
        let engine = machine.engine();
        sealed.write_in_parts(|part| engine.write(part))?;
        machine.wrote(sealed.seq);
    }
    Ok(())
}
