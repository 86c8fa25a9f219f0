//! Stores what a member takes over from its cluster, and restores the apply mode of an empty store from the log.

use super::DiskError;
use super::recovery::RecoveryError;
use crate::peer::Survey;
use rusd_proto::apply_mode::Modes;
use rusd_raft::Log;
use rusd_raft::log::Inherited;
use rusd_state::StateMachine;

/// What the log keeps of a survey.
pub(crate) fn of(survey: &Survey) -> Inherited {
    Inherited {
        first_mode: survey.modes_at(0).first,
        version: survey.version(),
    }
}

impl Survey {
    /// Stores the apply mode in an adopted state, whose engine has all that it has applied, and the version to report
    /// in its log. The caller makes the engine durable.
    pub(crate) fn store(&self, log: &mut Log, machine: &mut StateMachine) -> Result<(), DiskError> {
        let modes = self.modes_at(machine.applied().0.0);
        machine.assume_modes(modes).map_err(RecoveryError::State)?;
        Ok(log.inherit(of(self))?)
    }
}

/// What the log has.
pub(crate) fn read(log: &Log) -> Result<Inherited, DiskError> {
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
