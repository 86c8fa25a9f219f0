//! Golden scripts of the snapshot actor's cores: `scripts/` holds them. Replies are printed when they arrive.
//!
//! | core | commands |
//! |---|---|
//! | all | `tick MS` |
//! | sender | `send MEMBER`, `attempt ID arrived\|in_progress\|unanswered\|KIND` |
//! | pins | `find MEMBER INDEX first\|next [fresh=PIN]`, `read MEMBER PIN [last]`, `held` |
//! | receiver | `raft [leader=N] [committed=N]`, `catch_up FROM LEAST`, `hang_up`, `image FROM`, `rescue N [etcd]` |
//! | its task | `page [last]`, `fetch_failed KIND`, `spooled INDEX`, `declined`, `done`, `failed KIND` |
//! | recovery | `start LOG [POSITION] [installed] [can_fetch] [checkpoint=N]`, `checkpoint LOG POSITION` |
//!
//! A pin is its index, and lists members 2 and 3. A log is `AFTER LAST`. A position is
//! `index=N term=N [term_in_log=N]`.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use goldenscript::{Command, Context};
use rusd_kit::Args;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::snapshot::{
    AcceptImage, Attempt, Attempted, CatchUp, Failure, FailureKind, FindPin, Outcome, PageRead,
    Progress, Rescue,
};
use rusd_messages::{Index, MemberId, RaftStatus, Reply, Term};
use rusd_snapshot::recovery::{Applied, LogRange, Store, checkpoint_fit, decide};
use rusd_snapshot::{Pinned, Pins, Receiver, Sender, Timeouts};
use std::error::Error;
use std::fmt::Debug;
use std::sync::Arc;

#[derive(Clone, Debug)]
struct Pin(u64);

impl Pinned for Pin {
    fn index(&self) -> Index {
        Index(self.0)
    }

    fn has_member(&self, member: MemberId) -> bool {
        [2, 3].contains(&member.0)
    }
}

/// Yields the text of a reply once it has arrived.
type Awaited = Box<dyn FnMut() -> Option<String>>;

struct Runner {
    raft: Arc<RaftStatus>,
    sender: Sender,
    pins: Pins<Pin>,
    receiver: Receiver,
    awaited: Vec<(&'static str, Awaited)>,
}

fn kind(name: &str) -> FailureKind {
    use FailureKind::*;
    let mut kinds = [NoSpace, NoPages, Removed, Rejected, Other].into_iter();
    kinds.find(|kind| format!("{kind:?}") == name).unwrap()
}

fn recovery(args: &Args) -> String {
    let log = LogRange {
        begins_after: args.number(0),
        ends_at: args.number(1),
    };
    let applied = args.text("index").map(|_| Applied {
        index: args.option("index"),
        term: args.option("term"),
        term_in_log: args.text("term_in_log").map(|term| term.parse().unwrap()),
    });
    if args.name() == "checkpoint" {
        return format!("{:?}", checkpoint_fit(log, applied.unwrap()));
    }
    let store = applied.map(|applied| Store {
        applied,
        is_installed: args.words().contains(&"installed"),
        checkpoint: args.option("checkpoint"),
    });
    let can_fetch = args.words().contains(&"can_fetch");
    format!("{:?}", decide(log, store, can_fetch))
}

impl Runner {
    fn new() -> Self {
        let (raft, timeouts) = (Arc::<RaftStatus>::default(), Timeouts::default());
        Self {
            sender: Sender::new(timeouts),
            pins: Pins::new(timeouts),
            receiver: Receiver::new(timeouts, raft.clone()),
            raft,
            awaited: Vec::new(),
        }
    }

    fn reply<T: Debug + 'static>(&mut self, to: &'static str) -> Reply<T> {
        let (reply, mut pending) = Reply::channel();
        let text = move || match pending.now()? {
            Ok(value) => Some(format!("{value:?}")),
            Err(_) => Some("dropped".to_owned()),
        };
        self.awaited.push((to, Box::new(text)));
        reply
    }

    fn sending(&mut self, args: &Args) -> Option<String> {
        let member = MemberId(args.number_or(0, 0));
        match args.name() {
            "send" => {
                let start = self.sender.send(SendSnapshot {
                    member,
                    term: Term(1),
                    log_begins_after: Index(10),
                });
                return Some(format!("start transfer {}", start.id));
            }
            "attempt" => {
                let attempt = match args.word(1) {
                    "arrived" => Attempt::Arrived,
                    "in_progress" => Attempt::InProgress,
                    "unanswered" => Attempt::Unanswered,
                    failure => Attempt::Failed(kind(failure)),
                };
                let (id, reply) = (args.number(0), self.reply("again"));
                self.sender.attempted(Attempted { id, attempt, reply });
            }
            "find" => {
                let reply = self.reply("pin");
                self.pins.find(FindPin {
                    member,
                    index: Index(args.number(1)),
                    is_first: args.word(2) == "first",
                    fresh: args.text("fresh").map(|index| Pin(index.parse().unwrap())),
                    reply,
                });
            }
            "read" => self.pins.page_read(PageRead {
                member,
                pin: Pin(args.number(1)),
                is_last: args.word(2) == "last",
            }),
            _ => {
                let held = self.pins.held().map(|(member, pin)| (member.0, pin.0));
                return Some(format!("held: {:?}", held.collect::<Vec<_>>()));
            }
        }
        None
    }

    fn receiving(&mut self, args: &Args) -> Option<String> {
        match args.name() {
            "raft" => {
                let leader = args.text("leader").map(|id| MemberId(id.parse().unwrap()));
                rusd_messages::Writer::of(&self.raft).set_leadership(Term(1), leader);
                rusd_messages::Writer::of(&self.raft)
                    .set_committed(Index(args.option("committed")));
            }
            "catch_up" => {
                let (from, least) = (MemberId(args.number(0)), Index(args.number(1)));
                let reply = self.reply("leader");
                let start = self.receiver.catch_up(CatchUp { from, least, reply })?;
                return Some(format!("fetch {} from {}", start.least, start.from.0));
            }
            "hang_up" => self.awaited.retain(|(to, _)| *to != "leader"),
            "image" => {
                let (from, reply) = (MemberId(args.number(0)), self.reply("image"));
                self.receiver.accept_image(AcceptImage { from, reply });
            }
            _ => {
                let reply = self.reply("rescue");
                self.receiver.rescue(Rescue {
                    sources: args.number(0),
                    takes_etcd: args.word(1) == "etcd",
                    reply,
                });
            }
        }
        None
    }

    fn progress(&mut self, args: &Args) -> Result<(), String> {
        let failure = || Failure {
            kind: kind(args.word(0)),
            reason: args.word(1).to_owned(),
        };
        let outcome = match args.name() {
            "page" => Outcome::Fetched {
                is_last: args.word(0) == "last",
            },
            "fetch_failed" => Outcome::FetchFailed(failure()),
            "spooled" => Outcome::Spooled(Index(args.number(0))),
            "declined" => Outcome::Declined,
            "done" => Outcome::Done,
            "failed" => Outcome::Failed(failure()),
            other => return Err(format!("unknown command {other}")),
        };
        let reply = self.reply("task");
        self.receiver.progress(Progress { outcome, reply });
        Ok(())
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        let mut lines = Vec::new();
        match args.name() {
            "tick" => {
                self.pins.tick(args.number(0));
                self.receiver.tick(args.number(0));
                self.sender.tick(args.number(0));
            }
            "send" | "attempt" | "find" | "read" | "held" => lines.extend(self.sending(&args)),
            "raft" | "catch_up" | "hang_up" | "image" | "rescue" => {
                lines.extend(self.receiving(&args));
            }
            "start" | "checkpoint" => lines.push(recovery(&args)),
            _ => self.progress(&args)?,
        }
        self.awaited.retain_mut(|(to, text)| {
            let line = text().map(|text| lines.push(format!("{to}: {text}")));
            line.is_none()
        });
        let reports = self.sender.reports().into_iter();
        lines.extend(reports.map(|report| format!("raft: {report:?}")));
        Ok(lines.into_iter().map(|line| line + "\n").collect())
    }
}

rusd_kit::run_dir!("tests/scripts", Runner::new(), [
    pins
    receiver_discards
    receiver_image
    receiver_install
    receiver_retries
    recovery_decision
    rescue
    sender
]);

/// One of several pins of the same index.
#[derive(Clone)]
struct Twin(MemberId);

impl Pinned for Twin {
    fn index(&self) -> Index {
        Index(5)
    }

    fn has_member(&self, _: MemberId) -> bool {
        true
    }
}

#[test]
fn a_member_continues_on_its_own_pin() {
    let (mut pins, members) = (Pins::new(Timeouts::default()), [MemberId(2), MemberId(3)]);
    for member in members {
        let (pin, is_last) = (Twin(member), false);
        pins.page_read(PageRead {
            member,
            pin,
            is_last,
        });
    }
    for member in members {
        let (reply, found) = Reply::channel();
        pins.find(FindPin {
            member,
            index: Index(5),
            is_first: false,
            fresh: None,
            reply,
        });
        let found = found.wait().unwrap();
        assert!(matches!(found, rusd_messages::snapshot::FoundPin::Use(Twin(of)) if of == member));
    }
}
