//! Stores what a member takes over from its cluster, and restores the apply mode of an empty store from the log.

use super::DiskError;
use super::recovery::RecoveryError;
use rusd_proto::apply_mode::Modes;
use rusd_proto::release::Release;
use rusd_raft::Log;
use rusd_raft::log::Inherited;
use rusd_state::{Entry, StateMachine};

/// What a joining or adopted member has learned from the other members.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inheritance {
    /// The modes of the cluster's log.
    pub modes: Modes,
    /// The version to keep reporting.
    pub version: Option<Release>,
    /// Whether neither a member nor the operator has named a patch.
    pub is_blind: bool,
    /// Whether its new log compresses large records.
    pub compresses_log: bool,
}

/// An adopted entry, by its index, whose effect depends on an unknown patch release of etcd.
#[derive(Debug, thiserror::Error)]
#[error(
    "etcd had not applied log entry {0}, its effect depends on etcd's patch version, and no other member \
     responded. Set --report-version to the exact version of etcd that ran on this directory, or start that \
     etcd again and stop it with SIGTERM"
)]
pub struct UnknownPatch(pub u64);

impl Inheritance {
    /// Refuses the unapplied entries of an adopted log if their effect depends on a patch that is not known.
    pub fn check_tail(
        &self,
        machine: &StateMachine,
        tail: impl IntoIterator<Item = Entry>,
    ) -> Result<(), UnknownPatch> {
        match self.is_blind.then(|| machine.first_mode_sensitive(tail)) {
            Some(Some(index)) => Err(UnknownPatch(index.0)),
            _ => Ok(()),
        }
    }

    /// The part that the log keeps.
    pub fn for_log(&self) -> Inherited {
        Inherited {
            first_mode: self.modes.as_of(0).first,
            version: self.version,
        }
    }

    /// Stores the apply mode in an adopted state, whose engine has all that it has applied, and the version to report
    /// in its log. The caller makes the engine durable.
    pub(crate) fn store(&self, log: &mut Log, machine: &mut StateMachine) -> Result<(), DiskError> {
        let modes = self.modes.as_of(machine.applied().0.0);
        machine.assume_modes(modes).map_err(RecoveryError::State)?;
        Ok(log.inherit(self.for_log())?)
    }
}

/// What the log has.
pub fn read(log: &Log) -> Result<Inherited, DiskError> {
    log.inherited().map_err(DiskError::UnknownMode)
}

/// Gives a store that has applied nothing the mode that the log begins with.
pub(super) fn seed(log: &Log, machine: &mut StateMachine) -> Result<(), DiskError> {
    let modes = Modes::constant(read(log)?.first_mode);
    if machine.applied().0.0 == 0 && modes.is_stored() {
        machine.assume_modes(modes).map_err(RecoveryError::State)?;
        machine.engine().persist()?;
    }
    Ok(())
}
