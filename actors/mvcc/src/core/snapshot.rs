//! The state is pinned for another member, or replaced by that of one.

use super::{Core, Effect};
use rusd_messages::fatal;
use rusd_messages::lease::LeaseChange;
use rusd_messages::members::AlarmChange;
use rusd_proto::etcdserverpb::AlarmType;
use rusd_state::StateMachine;
use rusd_state::snapshot::Pinning;

impl Core {
    /// Pins the state. That is to be completed by the engine writer, behind the effects of this call and before any
    /// later ones. None while the state is being replaced.
    pub fn pin(&mut self, effects: &mut Vec<Effect>) -> Option<Pinning> {
        if self.is_frozen {
            return None;
        }
        self.flush(effects);
        match self.machine.pin() {
            Ok(pinning) => Some(pinning),
            Err(error) => fatal("pinning the state", &error),
        }
    }

    /// Another engine is about to be switched in: nothing more of this state is written. Raft stands still meanwhile.
    pub fn freeze(&mut self) {
        self.is_frozen = true;
    }

    /// Goes on with the state in that engine, and tells everybody as after a start: watchers read what they have missed
    /// from its history. `last_read` is dropped when nobody reads from the old engine any more.
    pub fn install(
        &mut self,
        mut machine: StateMachine,
        last_read: Box<dyn Send + Sync>,
        effects: &mut Vec<Effect>,
    ) {
        // Any of them may have ended in the entries that this member will never see.
        self.tokens.sign_out_all();
        super::history::count_found(&mut machine);
        machine.succeed(&self.machine, last_read);
        let older = std::mem::replace(&mut self.machine, machine);
        self.is_frozen = false;
        let leases = older.leases().iter();
        let revoked: Vec<_> = leases.map(|(id, _)| LeaseChange::Revoked { id }).collect();
        let alarms = older.alarms().list(AlarmType::None as i32).into_iter();
        let raised = false;
        let disarmed: Vec<_> = alarms.map(|alarm| AlarmChange { alarm, raised }).collect();
        if !disarmed.is_empty() {
            effects.push(self.members(disarmed));
        }
        self.restored_after(revoked, effects);
        effects.push(Effect::AccessChanged);
    }
}
