//! Proves that a log and a storage belong to one member.
//!
//! ```text
//!   IDENTITY   "cluster cdf818194e3a8c32 member 8e9e05c52164694d log 5f0c11ab\n"
//! ```
//!
//! `log` is the log's [fingerprint](Log::fingerprint). It tells apart two clusters that were bootstrapped with the same
//! flags, and so have the same IDs. The file is in the storage directory. A storage without it is compared with the
//! log by its membership, and gains the file once that has the log's member.

use super::{DataDir, DiskError, others};
use rusd_messages::MemberId;
use rusd_raft::{Identity, Log};
use rusd_state::Members;
use rusd_storage::engine::{EngineError, SmallFile};
use std::path::Path;

const TWIN: &str =
    "was written from another log with the same IDs, such as that of a cluster with the same flags";

pub(super) fn file(store: &Path) -> SmallFile<'_> {
    super::small_files::IDENTITY.at(store)
}

fn ids(Identity { cluster, member }: Identity) -> String {
    format!("cluster {cluster} member {member}")
}

/// None for a log that is empty, or has format 1.
pub(super) fn text(log: &Log) -> Option<String> {
    let (ids, fingerprint) = (ids(log.identity()?), log.fingerprint()?);
    Some(format!("{ids} log {fingerprint:08x}\n"))
}

fn foreign(dir: &DataDir, identity: Identity, storage: String) -> DiskError {
    DiskError::ForeignLog {
        store: dir.store.clone(),
        log: dir.log.clone(),
        owner: ids(identity),
        storage,
    }
}

/// Refuses a log that is not the one which the storage names. It opens no engine, so it also guards a damaged one.
pub(super) fn check(dir: &DataDir, log: &Log) -> Result<(), DiskError> {
    let Some(identity) = log.identity() else {
        return Ok(());
    };
    let file = file(&dir.store);
    let copies = file.read();
    let copies =
        copies.map_err(|error| EngineError::io("storage", &file.path(), "read", &error))?;
    if text(log).is_some_and(|own| copies.texts().any(|text| text == own)) {
        return Ok(());
    }
    let is_other = |(id, _): &(MemberId, _)| *id == identity.member;
    let storage = match copies.checked {
        Some(named) if named.starts_with(&ids(identity)) => TWIN.to_owned(),
        Some(named) => {
            let ids = named.split(" log ").next().unwrap_or_default();
            format!("belongs to {ids}")
        }
        None if others::read(&dir.store).iter().any(is_other) => {
            let path = others::file(&dir.store).path();
            format!(
                "belongs to another member of that cluster, as {} shows",
                path.display()
            )
        }
        None => return Ok(()),
    };
    Err(foreign(dir, identity, storage))
}

fn has(members: &Members, id: MemberId) -> bool {
    members.get(id).is_some() || members.was_removed(id)
}

/// Refuses a state that has never heard of any member that the log knows.
///
/// A member that has joined replays the log from before its own addition. So its storage may lack its own ID.
pub(super) fn check_members(dir: &DataDir, log: &Log, members: &Members) -> Result<(), DiskError> {
    let Some(identity) = log.identity() else {
        return Ok(());
    };
    let is_known = |id| has(members, id);
    if members.list().is_empty()
        || is_known(identity.member)
        || log.configured_members().any(is_known)
        || log.changed_members()?.into_iter().any(is_known)
    {
        return Ok(());
    }
    let listed = members.list().iter().map(|it| MemberId(it.id).to_string());
    let listed = listed.collect::<Vec<_>>().join(", ");
    let storage = format!("holds the data of a cluster with the members {listed}");
    Err(foreign(dir, identity, storage))
}

/// Refuses a sole member's state that has seen a start which the log has not. A member with peers is refused by those.
pub(super) fn check_starts(dir: &DataDir, log: &Log, members: &Members) -> Result<(), DiskError> {
    let is_alone = members.list().len() == 1 && log.former_peers().is_empty() && !log.is_forcing();
    let Some(identity) = log.identity().filter(|_| is_alone) else {
        return Ok(());
    };
    match members.incarnations().get(&identity.member) {
        Some(known) if log.incarnation().has_lost(*known) => {
            Err(foreign(dir, identity, TWIN.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Records the log with the storage, if the storage is empty or has the log's member. Both checks must have passed.
pub(super) fn record(store: &Path, log: &Log, members: &Members) {
    let is_proven = |own: Identity| members.list().is_empty() || has(members, own.member);
    if let Some(text) = text(log).filter(|_| log.identity().is_some_and(is_proven)) {
        file(store).repair(&text);
    }
}
