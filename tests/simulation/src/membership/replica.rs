//! raft-rs with a model of the state machine. Every write of the log is durable at once.

use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode};
use rusd_autopilot::{Member, Owner, Task, View};
use std::collections::BTreeSet;

/// What an entry does. The entry holds only its position in the world's table of commands.
#[derive(Clone, Debug)]
pub enum Command {
    Write,
    Publish(u64),
    Task(Task),
}

/// The data of a member.
#[derive(Clone)]
pub struct Data {
    pub owner: Owner,
    pub log: MemStorage,
    pub is_removed: bool,
    pub is_damaged: bool,
}

impl Data {
    /// `initial` are the commands that add the initial members. A member that joins has none.
    pub fn new(owner: Owner, initial: &[usize]) -> Self {
        let log = MemStorage::new();
        for (command, index) in initial.iter().zip(1..) {
            let context = command.to_be_bytes().to_vec().into();
            let entry = Entry {
                entry_type: EntryType::EntryConfChange,
                term: 1,
                index,
                context,
                ..Entry::default()
            };
            log.wl().append(&[entry]).unwrap();
            log.wl().set_hardstate(HardState {
                term: 1,
                commit: index,
                ..HardState::default()
            });
        }
        Self {
            owner,
            log,
            is_removed: false,
            is_damaged: false,
        }
    }
}

pub struct Replica {
    pub node: RawNode<MemStorage>,
    pub view: View,
    pub writes: BTreeSet<usize>,
}

fn conf_change(task: &Task) -> Option<ConfChange> {
    let (change_type, node_id) = match *task {
        Task::Add(Member {
            id,
            is_learner: true,
            ..
        }) => (ConfChangeType::AddLearnerNode, id),
        Task::Add(Member { id, .. }) | Task::Promote(id) => (ConfChangeType::AddNode, id),
        Task::Remove(id) => (ConfChangeType::RemoveNode, id),
        _ => return None,
    };
    Some(ConfChange {
        change_type,
        node_id,
        ..ConfChange::default()
    })
}

impl Replica {
    /// It applies its log from the start. raft-rs would draw `election_ticks` from a generator without a seed.
    pub fn start(data: &Data, election_ticks: usize) -> Self {
        let Owner {
            cluster, member, ..
        } = data.owner;
        let config = Config {
            id: member,
            heartbeat_tick: 1,
            election_tick: 10,
            min_election_tick: election_ticks,
            max_election_tick: election_ticks + 1,
            max_size_per_msg: 1 << 20,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let node = RawNode::new(
            &config,
            data.log.clone(),
            &slog::Logger::root(slog::Discard, slog::o!()),
        )
        .unwrap();
        Self {
            node,
            view: View {
                cluster,
                member,
                is_sound: true,
                ..View::default()
            },
            writes: BTreeSet::new(),
        }
    }

    /// A proposal that is dropped times out.
    pub fn propose(&mut self, commands: &mut Vec<Command>, command: Command) -> usize {
        let context = commands.len().to_be_bytes().to_vec();
        let _dropped = match if let Command::Task(task) = &command {
            conf_change(task)
        } else {
            None
        } {
            Some(change) => self.node.propose_conf_change(context, change),
            None => self.node.propose(context, Vec::new()),
        };
        commands.push(command);
        commands.len() - 1
    }

    /// Returns the messages to send, and the commands that were applied with success.
    pub fn drive(&mut self, commands: &[Command]) -> (Vec<Message>, Vec<usize>) {
        let (mut messages, mut applied) = (Vec::new(), Vec::new());
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            self.node.store().wl().append(ready.entries()).unwrap();
            messages.extend(
                ready
                    .take_messages()
                    .into_iter()
                    .chain(ready.take_persisted_messages()),
            );
            let committed = ready.take_committed_entries();
            let mut light = self.node.advance_append(ready);
            self.node
                .store()
                .wl()
                .set_hardstate(self.node.raft.hard_state());
            messages.extend(light.take_messages());
            for entry in committed.into_iter().chain(light.take_committed_entries()) {
                self.view.applied = entry.index;
                let command = entry.context[..].try_into().ok().map(usize::from_be_bytes);
                applied.extend(command.filter(|it| self.apply(*it, &commands[*it]).is_some()));
            }
            self.node.advance_apply();
        }
        (self.view.leader, self.view.committed) =
            (self.node.raft.leader_id, self.node.raft.raft_log.committed);
        (messages, applied)
    }

    fn apply(&mut self, number: usize, command: &Command) -> Option<()> {
        let View {
            members,
            removed,
            intent,
            ..
        } = &mut self.view;
        let at = |id: &u64| members.iter().position(|it| it.id == *id);
        let is_free = |urls: &[String]| members.iter().all(|it| it.urls != urls);
        let task = match command {
            Command::Write => return self.writes.insert(number).then_some(()),
            Command::Publish(id) => return at(id).map(|at| members[at].has_started = true),
            Command::Task(task) => task,
        };
        match task {
            Task::Intend(next) if intent.as_ref().is_none_or(|it| it.version < next.version) => {
                *intent = Some(next.clone())
            }
            Task::Add(new)
                if at(&new.id).is_none() && !removed.contains(&new.id) && is_free(&new.urls) =>
            {
                members
                    .iter()
                    .all(|it| !it.is_learner)
                    .then(|| members.push(new.clone()))?;
            }
            Task::Promote(id) => at(id).map(|at| members[at].is_learner = false)?,
            Task::Update(id, urls) if is_free(urls) => {
                at(id).map(|at| members[at].urls.clone_from(urls))?
            }
            Task::Remove(id) if members.iter().any(|it| it.id != *id && !it.is_learner) => {
                at(id).map(|at| removed.insert(members.remove(at).id))?;
            }
            _ => return None,
        }
        if let Some(change) = conf_change(task) {
            self.node.apply_conf_change(&change).unwrap();
        }
        Some(())
    }
}
