//! A member whose data cannot be served. The data moves only when its own history has removed the member, and wants
//! the name back.

use super::{Autopilot, Decision, Effect, Notes, Owner, Phase, Report, Step, Task, View};

/// The backoff doubles up to this power of two, in units of `--auto-membership-timeout`.
const DOUBLINGS_MAX: u32 = 10;
/// A missing volume is awaited for this many times `--auto-membership-timeout`, before the member is replaced.
const MOUNT_TIMEOUTS: u64 = 6;
const MOUNT: &str = "If a volume is not mounted yet, the member starts by itself once it is. Otherwise check \
                     --data-dir and --wal-dir";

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
        let timeouts: u64 = match self.notes.replacements {
            0 => 0,
            count => 1 << count.min(DOUBLINGS_MAX),
        };
        self.config.timeout_ms
            * timeouts.max(MOUNT_TIMEOUTS * u64::from(self.config.lacks_a_volume))
    }

    fn without_leader(&self) -> String {
        match self.config.lacks_a_volume {
            true => MOUNT.to_owned(),
            false => format!(
                "{}. If it is the only member, stop it and run `rusdutl check`",
                self.absences()
            ),
        }
    }

    fn not_due(&self) -> String {
        let number = self.notes.replacements.saturating_add(1);
        let seconds = self.backoff_ms().div_ceil(1000);
        match self.config.lacks_a_volume {
            true => format!("{MOUNT}. It is replaced after {seconds} s"),
            false => format!(
                "This is replacement number {number}, so it waits {seconds} s: check the disk"
            ),
        }
    }

    /// Another member's data is never set aside, and neither is a copy.
    fn check_is_own(&self, view: &View, cause: &str) -> Result<(), String> {
        let own = &self.config.own;
        if let Some(owner) = view.get(self.owner.member).filter(|it| it.name != own.name) {
            return Err(format!(
                "this is the data of {}: attach this member's own volume",
                owner.label()
            ));
        }
        match self.peers.at(&own.urls) {
            Some(other) if other.process != self.config.process => Err(format!(
                "{cause}; another process answers at {}, so this one may be a copy",
                own.urls.join(",")
            )),
            _ => Ok(()),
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
            let other = self
                .neighbours()
                .find(|it| it.1.leads() && it.0.owner.history != 0);
            let error = other.map(|it| other_history(history, it.0));
            if let Some(error) =
                error.filter(|_| self.now_ms >= self.started_ms + self.config.timeout_ms)
            {
                self.end(Effect::Stop(error));
            }
            return Err(format!(
                "{cause}, and no leader of its cluster answers. {}",
                self.without_leader()
            ));
        };
        self.check_is_own(view, &cause)?;
        if self.now_ms < due_ms {
            return Err(format!("{cause}. {}", self.not_due()));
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
        let decision = Decision::new("set the data aside to join as a new member", cause);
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
        "the data directory belongs to another history ({own:016x}) than the cluster that {} leads ({:016x}). It is \
         another cluster's volume, or comes from a separate bootstrap, a restore or --force-new-cluster. It is kept, \
         because it may have writes that the cluster lacks. Attach this member's own volume. To join that cluster \
         without it, move the data directory away and start again",
        leader.own.name, leader.owner.history
    )
}
