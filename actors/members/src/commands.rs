//! Sends the health core's commands to Raft. A command that a full port refuses is sent again at the next tick.

use rusd_messages::cells::succession::Succession;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::{MemberId, Port, Term};

/// See the module.
pub(crate) struct Commands {
    /// None in a program that links the actors as 1.2.0 did.
    port: Option<Port<LeaderCommand>>,
    sent_successors: Vec<MemberId>,
    unsent_resignation: Option<Term>,
}

impl Commands {
    pub(crate) fn new(port: Option<Port<LeaderCommand>>) -> Self {
        Self {
            port,
            sent_successors: Vec::new(),
            unsent_resignation: None,
        }
    }

    /// Sends what Raft does not have yet. The successors go first, because a leader that resigns calls one of them.
    pub(crate) fn send(
        &mut self,
        successors: Vec<MemberId>,
        resignation: Option<Term>,
        fallback: &Succession,
    ) {
        let is_taken = |command| match &self.port {
            Some(port) => port.tell(command).is_ok(),
            None => {
                fallback.store_command(command);
                true
            }
        };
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
        let ((port, raft), cell) = (Port::probe(1), Succession::default());
        let mut commands = Commands::new(Some(port));
        let ranked = |id| LeaderCommand::Successors(vec![MemberId(id)]);
        let mut tick = |id, resignation| commands.send(vec![MemberId(id)], resignation, &cell);
        tick(2, None);
        tick(3, Some(Term(7)));
        for expected in [ranked(2), ranked(3), LeaderCommand::Resign(Term(7))] {
            assert_eq!(raft.all(), [expected]);
            tick(3, None);
        }
        assert_eq!(raft.all(), []);
        assert!(cell.successors.get().is_empty() && !cell.must_resign(Term(7)));
    }

    #[test]
    fn without_a_port_the_cell_gets_the_commands() {
        let cell = Succession::default();
        Commands::new(None).send(vec![MemberId(2)], Some(Term(7)), &cell);
        assert!(cell.successors.get() == [MemberId(2)] && cell.must_resign(Term(7)));
    }
}
