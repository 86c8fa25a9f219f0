//! The core of the engine writer. The output is what it has its thread do.
//!
//! * `start [bytes=N] [interval=MS] [checkpoint=MS] [kept=BYTES] [lost-log]`: persist after so many bytes or
//!   milliseconds; checkpoints every so many milliseconds, with so much log kept already, of which the beginning may be
//!   gone; without `checkpoint` none are made.
//! * `write [bytes=N] [log=BYTES] [size=BYTES] [company]`, `defragment`, `installed index=N`, `close`: work that is
//!   taken in. `size` is that of all records from then on.
//! * `world [pages=N] [page=MS] [busy] [no-copy] [no-page] [no-end] [reads]`: a copy has so many pages of so many
//!   milliseconds; the last persist still runs; a copy cannot be begun, a page copied, a checkpoint completed; it takes
//!   until `was-read` to read one back.
//! * `on-request` turns automatic defragmentation off. `short` reports a disk that is short of space.
//! * `at MS [work]`: asks until there is nothing more to do, `work` if some waits to be taken in.

use super::named;
use goldenscript::{Command, Context};
use rusd_messages::{Index, Pending, Reply};
use rusd_mvcc::engine::{Action, CheckpointPolicy, Core, DiskSpace, Schedule};
use rusd_mvcc::{PersistPolicy, Progress, Write as EngineWrite};
use rusd_proto::EtcdError;
use rusd_storage::engine::WriteBatch;
use rusd_storage::{LogPosition, SealedBatch, Sizes};
use std::collections::HashMap;
use std::error::Error;
use std::fmt::Write;
use std::time::Duration;

/// No script has the thread do so many things at once.
const ACTIONS_MAX: usize = 100;

#[derive(Default)]
struct World {
    pages: u64,
    page_ms: u64,
    busy: bool,
    no_copy: bool,
    no_page: bool,
    no_end: bool,
    reads: bool,
}

pub struct Runner {
    core: Core,
    world: World,
    now_ms: u64,
    /// Entries written so far, one a batch.
    index: u64,
    logical_bytes: u64,
    pages_left: u64,
    callers: Vec<Pending<Result<(), EtcdError>>>,
}

fn core(bytes: usize, interval_ms: u64, checkpoints: Schedule) -> Core {
    let persist = PersistPolicy {
        bytes,
        interval: Duration::from_millis(interval_ms),
    };
    Core::new(persist, checkpoints, Progress::default())
}

const NO_CHECKPOINTS: CheckpointPolicy = CheckpointPolicy {
    interval: None,
    log_is_whole: true,
    kept_bytes: 0,
};

impl Runner {
    pub fn new() -> Self {
        Self {
            core: core(1000, 5000, Schedule::new(NO_CHECKPOINTS, None, 0)),
            world: World {
                pages: 1,
                ..World::default()
            },
            now_ms: 0,
            index: 0,
            logical_bytes: 0,
            pages_left: 0,
            callers: Vec::new(),
        }
    }

    fn progress(&self, has_company: bool) -> Progress {
        Progress {
            applied: LogPosition {
                index: self.index,
                term: 1,
            },
            sizes: Sizes {
                logical_bytes: self.logical_bytes,
                ..Sizes::default()
            },
            has_company,
        }
    }

    fn write(&mut self, bytes: usize, log_bytes: u64, has_company: bool) {
        self.index += 1;
        self.core.write(EngineWrite {
            batch: SealedBatch {
                seq: self.index,
                batch: WriteBatch::new(),
                bytes,
            },
            progress: self.progress(has_company),
            log_bytes,
        });
    }

    fn ask(&mut self, work_waits: bool, output: &mut String) {
        for _ in 0..ACTIONS_MAX {
            let action = self.core.next(self.now_ms, work_waits);
            let ends = matches!(action, Action::Wait { .. } | Action::Close(_));
            let mut shown = shown(&action);
            if let Some(bytes) = self.core.room_bytes() {
                write!(shown, " if {bytes} bytes are free").unwrap();
            }
            writeln!(output, "{}ms: {shown}", self.now_ms).unwrap();
            self.perform(action);
            if ends {
                return;
            }
        }
        output.push_str("...\n");
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Persist(_) if self.world.busy => self.core.persist_refused(),
            Action::BeginCopy(_) if self.world.no_copy => {
                self.core.copy_refused("no room".to_owned());
            }
            Action::BeginCopy(_) => self.pages_left = self.world.pages,
            Action::CopyPage if self.world.no_page => {
                self.core.copy_failed("disk full".to_owned());
            }
            Action::CopyPage => {
                self.now_ms += self.world.page_ms;
                self.pages_left -= 1;
                self.core.page_copied(self.pages_left == 0);
            }
            Action::CompleteCheckpoint { .. } if self.world.reads => {}
            Action::CompleteCheckpoint { .. } => {
                self.core.checkpoint_completed(!self.world.no_end);
            }
            _ => {}
        }
    }
}

fn shown(action: &Action) -> String {
    let durable = |applied: Index, checkpoint: Option<Index>| {
        let kept = checkpoint.map_or("none".to_owned(), |index| index.0.to_string());
        format!("entry {}, checkpoint {kept}", applied.0)
    };
    match action {
        Action::Wait { until_ms: None } => "wait".to_owned(),
        Action::Wait { until_ms: Some(ms) } => format!("wait until {ms}ms"),
        Action::Write(write) => format!("write {}", write.batch.seq),
        Action::Persist(covers) => {
            format!("persist: {}", durable(covers.applied, covers.checkpoint))
        }
        Action::BeginCopy(purpose) => format!("begin {purpose:?}"),
        Action::CopyPage => "copy a page".to_owned(),
        Action::AbandonCopy { purpose, why } => format!("abandon {purpose:?}: {why}"),
        Action::Switch {
            took_ms,
            covers,
            replies,
        } => format!(
            "switch after {took_ms}ms: {}, {} wait",
            durable(covers.applied, covers.checkpoint),
            replies.len()
        ),
        Action::CompleteCheckpoint { applied, took_ms } => {
            format!("complete checkpoint {} after {took_ms}ms", applied.index)
        }
        Action::RemoveCheckpoint {
            applied,
            is_needless,
        } => {
            let why = if *is_needless {
                ", as it is needless"
            } else {
                ""
            };
            format!("remove checkpoint, at {}{why}", applied.0)
        }
        Action::Answer(replies, answer) => format!("answer {}: {answer:?}", replies.len()),
        Action::Close(_) => "close".to_owned(),
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let words: Vec<_> = command.args.iter().map(named).collect();
        let options: HashMap<_, _> = words.iter().copied().collect();
        let is = |name| options.contains_key(name);
        let number = |name, default| options.get(name).map_or(Ok(default), |n| n.parse::<u64>());
        let mut output = String::new();
        self.logical_bytes = number("size", self.logical_bytes)?;
        match command.name.as_str() {
            "start" => {
                let interval_ms = options.get("checkpoint").map(|ms| ms.parse());
                let policy = CheckpointPolicy {
                    interval: interval_ms.transpose()?.map(Duration::from_millis),
                    log_is_whole: !is("lost-log"),
                    kept_bytes: number("kept", 0)?,
                };
                let schedule = Schedule::new(policy, None, self.now_ms);
                let bytes = number("bytes", 1000)? as usize;
                self.core = core(bytes, number("interval", 5000)?, schedule);
            }
            "write" => self.write(
                number("bytes", 10)? as usize,
                number("log", 10)?,
                is("company"),
            ),
            "defragment" => {
                let (reply, caller) = Reply::channel();
                self.callers.push(caller);
                self.core.defragment(reply);
            }
            "installed" => {
                self.index = number("index", 0)?;
                self.core.installed(self.progress(is("company")));
            }
            "on-request" => self.core.defragment_only_on_request(),
            "was-read" => self.core.checkpoint_completed(true),
            "short" => self.core.set_space(DiskSpace {
                is_short: true,
                wants_persist: false,
                kept_bytes_max: 0,
            }),
            "close" => self.core.close(Reply::ignored()),
            "world" => {
                self.world = World {
                    pages: number("pages", 1)?,
                    page_ms: number("page", 0)?,
                    busy: is("busy"),
                    no_copy: is("no-copy"),
                    no_page: is("no-page"),
                    no_end: is("no-end"),
                    reads: is("reads"),
                };
            }
            "at" => {
                self.now_ms = words[0].0.parse()?;
                self.ask(is("work"), &mut output);
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(output)
    }
}
