//! A member whose data cannot be served. The data moves only when its own history has removed the member, and wants
//! the name back.

use super::{Autopilot, Effect, Notes, Owner, Phase, RUNBOOK, Report, Step, Task};

/// The backoff doubles up to this power of two, in units of `--auto-membership-timeout`.
const DOUBLINGS_MAX: u32 = 10;

impl Autopilot {
    pub(super) fn damaged(&mut self, reason: String) {
        if self.owner.history == 0 {
            return self.end(Effect::Stop(format!(
                "{reason}. The member does not replace itself, because its data has no history ID"
            )));
        }
        let due_ms = self.now_ms + self.backoff_ms();
        self.phase = Phase::Unusable {
            damage: Some(reason),
            due_ms,
        };
    }

    fn backoff_ms(&self) -> u64 {
        match self.notes.replacements {
            0 => 0,
            count => self.config.timeout_ms << count.min(DOUBLINGS_MAX),
        }
    }

    pub(super) fn while_unusable(
        &mut self,
        damage: Option<String>,
        due_ms: u64,
    ) -> Result<Step, String> {
        let Owner {
            history, member, ..
        } = self.owner;
        let cause = match &damage {
            Some(damage) => format!("the data of member {member:x} is unusable ({damage})"),
            None => format!("member {member:x} was removed"),
        };
        let Some((leader, view)) = self
            .peers
            .leaders()
            .find(|it| it.0.owner.history == history)
        else {
            let other = self.peers.leaders().find(|it| it.0.owner.history != 0);
            let error = other.map(|it| other_history(history, it.0));
            if let Some(error) =
                error.filter(|_| self.now_ms >= self.started_ms + self.config.timeout_ms)
            {
                self.end(Effect::Stop(error));
            }
            return Err(format!(
                "{cause}, and no leader of its cluster answers. {RUNBOOK}. If it is the only member, stop it and \
                 run `rusdutl check`"
            ));
        };
        if let Some(owner) = view
            .get(member)
            .filter(|it| it.name != self.config.own.name)
        {
            return Err(format!(
                "this is the data of {}: move the data directory away",
                owner.label()
            ));
        }
        if self.now_ms < due_ms {
            return Err(format!(
                "{cause}. This is replacement number {}, so it waits {} s: check the disk",
                self.notes.replacements.saturating_add(1),
                self.backoff_ms().div_ceil(1000)
            ));
        }
        let is_wanted = leader.open.contains(&self.config.own.name)
            && leader.cluster_token == self.config.cluster_token;
        if !view.removed.contains(&member) || !is_wanted {
            return Err(format!("{cause}; {}", self.not_admitted_by(leader, view)));
        }
        let replacements = self
            .notes
            .replacements
            .saturating_add(damage.is_some().into());
        let decision = format!("set the data aside to join as a new member, because {cause}");
        Ok((
            Task::SetAside(Notes {
                replacements,
                ..Notes::default()
            }),
            Some(decision),
        ))
    }
}

pub(super) fn other_history(own: u64, leader: &Report) -> String {
    format!(
        "the data directory belongs to another history ({own:016x}) than the cluster that {} leads ({:016x}). One of \
         them comes from a separate bootstrap, a restore or --force-new-cluster, so this data may have writes that the \
         cluster lacks. It is kept. To join that cluster, move the data directory away and start again",
        leader.own.name, leader.owner.history
    )
}
