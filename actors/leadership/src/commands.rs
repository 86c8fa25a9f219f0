//! The commands that Raft does not have yet. One that a full port refuses is offered again at the next tick.

use rusd_messages::leadership::LeaderCommand;
use rusd_messages::{MemberId, Term};

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    sent_successors: Vec<MemberId>,
    unsent_resignation: Option<Term>,
}

impl Commands {
    pub(crate) fn resign(&mut self, term: Term) {
        self.unsent_resignation = Some(term);
    }

    /// The successors go first, because a leader that resigns calls one of them.
    pub(crate) fn offer(
        &mut self,
        successors: Vec<MemberId>,
        accepts: impl Fn(LeaderCommand) -> bool,
    ) {
        if successors != self.sent_successors
            && accepts(LeaderCommand::Successors(successors.clone()))
        {
            self.sent_successors = successors;
        }
        self.unsent_resignation
            .take_if(|it| accepts(LeaderCommand::Resign(*it)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::Port;

    #[test]
    fn successors_are_sent_when_they_change_and_a_refused_command_is_sent_again() {
        let ((port, raft), mut commands) = (Port::probe(1), Commands::default());
        let ranked = |id| LeaderCommand::Successors(vec![MemberId(id)]);
        let accepts = |command| port.tell(command).is_ok();
        commands.offer(vec![MemberId(2)], accepts);
        commands.resign(Term(7));
        for expected in [ranked(2), ranked(3), LeaderCommand::Resign(Term(7))] {
            commands.offer(vec![MemberId(3)], accepts);
            assert_eq!(raft.all(), [expected]);
        }
        commands.offer(vec![MemberId(3)], accepts);
        assert_eq!(raft.all(), []);
    }
}
