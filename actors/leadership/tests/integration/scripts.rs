//! Golden scripts of the core of `--leader-priority`. Three members run it, with an interval of one second.
//!
//! Commands: `start ID PRIORITY` (also a restart), `elect ID`, `move ID` (an operator's request to the leader), `run
//! SECONDS`, and `set ID [sick=true] [stopping=true] [behind=true] [cut=true] [refuses=true]`, which replaces the
//! member's condition. A transfer succeeds at once, unless its target `refuses`.

use goldenscript::{Command, Context};
use rusd_kit::Args;
use rusd_leadership::priority::{Facts, Priorities, PriorityConfig};
use rusd_messages::leadership::{LeaderMove, Notice};
use rusd_messages::{Index, MemberId, Term};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;

const TICK_MS: u64 = 100;

#[derive(Default)]
struct Condition {
    is_sick: bool,
    is_stopping: bool,
    is_behind: bool,
    is_cut: bool,
    refuses: bool,
}

struct Member {
    core: Priorities,
    condition: Condition,
    moved: Option<LeaderMove>,
}

#[derive(Default)]
struct Runner {
    members: BTreeMap<MemberId, Member>,
    now_ms: u64,
    term: Term,
    leader: MemberId,
}

impl Runner {
    fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.get_mut(&id).unwrap()
    }

    /// One entry is committed per millisecond.
    fn facts(&self, id: MemberId) -> Facts {
        let Member {
            condition, moved, ..
        } = &self.members[&id];
        let lag = if condition.is_behind { 1_500 } else { 100 };
        Facts {
            term: self.term,
            leader: Some(self.leader),
            committed: Index(self.now_ms),
            applied: Index(self.now_ms.saturating_sub(lag)),
            is_healthy: !condition.is_sick,
            is_stopping: condition.is_stopping,
            moved: *moved,
        }
    }

    fn elect(&mut self, id: MemberId) {
        (self.term, self.leader) = (Term(self.term.0 + 1), id);
    }

    fn tick(&mut self, id: MemberId, output: &mut String) -> std::fmt::Result {
        let (now_ms, facts) = (self.now_ms, self.facts(id));
        let sender = self.member(id);
        let notice = sender.core.tick(now_ms, &facts);
        let Some(notice) = notice.filter(|_| !sender.condition.is_cut) else {
            return Ok(());
        };
        let (leader, facts) = (notice.peer, self.facts(notice.peer));
        let Some(target) = self
            .member(leader)
            .core
            .heard(Notice { peer: id, ..notice }, &facts)
        else {
            return Ok(());
        };
        let seconds = now_ms as f64 / 1e3;
        if self.member(target).condition.refuses {
            return writeln!(
                output,
                "{seconds:.1} s: {leader} fails to transfer to {target}"
            );
        }
        self.elect(target);
        writeln!(output, "{seconds:.1} s: {leader} transfers to {target}")
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        let (number, mut output) = (args.number::<u64>(0), String::new());
        let id = MemberId(number);
        match args.name() {
            "start" => {
                let (priority, interval_ms) = (args.number(1), 1_000);
                let core = Priorities::new(PriorityConfig {
                    member: id,
                    priority,
                    interval_ms,
                });
                self.members.insert(
                    id,
                    Member {
                        core,
                        condition: Condition::default(),
                        moved: None,
                    },
                );
            }
            "elect" => self.elect(id),
            "move" => {
                let (target, term, at_ms) = (id, self.term, self.now_ms);
                self.member(self.leader).moved = Some(LeaderMove {
                    target,
                    term,
                    at_ms,
                });
                if target != self.leader {
                    self.elect(target);
                }
            }
            "set" => {
                self.member(id).condition = Condition {
                    is_sick: args.option("sick"),
                    is_stopping: args.option("stopping"),
                    is_behind: args.option("behind"),
                    is_cut: args.option("cut"),
                    refuses: args.option("refuses"),
                };
            }
            "run" => {
                for _ in 0..number * 1_000 / TICK_MS {
                    self.now_ms += TICK_MS;
                    for id in self.members.keys().copied().collect::<Vec<_>>() {
                        self.tick(id, &mut output)?;
                    }
                }
                writeln!(output, "{} s: {} leads", self.now_ms / 1_000, self.leader)?;
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(output)
    }
}

rusd_kit::run_dir!(
    "tests/scripts",
    Runner::default(),
    [the_highest_priority_leads unfit_members_are_skipped an_operator_overrides_priorities transfers_back_off]
);
