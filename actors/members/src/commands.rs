//! Sends the health core's commands to Raft. A command that a full port refuses is sent again at the next tick.

use rusd_messages::leadership::LeaderCommand;
use rusd_messages::{MemberId, Port, Term};

/// See the module.
pub(crate) struct Commands {
    port: Port<LeaderCommand>,
    sent_successors: Vec<MemberId>,
    unsent_resignation: Option<Term>,
}

impl Commands {
    pub(crate) fn new(port: Port<LeaderCommand>) -> Self {
        Self {
            port,
            sent_successors: Vec::new(),
            unsent_resignation: None,
        }
    }

    /// Sends what Raft does not have yet. The successors go first, because a leader that resigns calls one of them.
    pub(crate) fn send(&mut self, successors: Vec<MemberId>, resignation: Option<Term>) {
        let is_taken = |command| self.port.tell(command).is_ok();
        if successors != self.sent_successors
            && is_taken(LeaderCommand::Successors(successors.clone()))
        {
            self.sent_successors = successors;
        }
        let resignation = resignation.or(self.unsent_resignation);
        self.unsent_resignation = resignation.filter(|it| !is_taken(LeaderCommand::Resign(*it)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_are_sent_when_they_change_and_a_refused_command_is_sent_again() {
        let (port, raft) = Port::probe(1);
        let mut commands = Commands::new(port);
        let ranked = |id| LeaderCommand::Successors(vec![MemberId(id)]);
        let mut tick = |id, resignation| commands.send(vec![MemberId(id)], resignation);
        tick(2, None);
        tick(3, Some(Term(7)));
        for expected in [ranked(2), ranked(3), LeaderCommand::Resign(Term(7))] {
            assert_eq!(raft.all(), [expected]);
            tick(3, None);
        }
        assert_eq!(raft.all(), []);
    }
}
