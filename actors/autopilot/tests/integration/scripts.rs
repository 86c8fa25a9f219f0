//! Golden scripts of the core of `--auto-membership`. This process is m1, and member N is named mN and listens at uN.
//!
//! - `new [list=N] [data] [removed] [replacements=N] [archive=restore] [doubts=yes]` starts it. Data is of
//!   history 7.
//! - `peer N silent|etcd|empty|unusable|running` sets what uN answers. Its options are `name=`, `list=`, `history=`,
//!   `open=NAME`, `off=REASON`, and `agrees` to record whatever m1 has recorded. An empty peer's ticket is 10 + N, in
//!   hex. With `sees=VOTERS` it leads a cluster of its own, which `elsewhere=yes` puts at other URLs. `token=` is its
//!   cluster token.
//! - `cluster VOTERS leader=N [learners=] [removed=] [old=] [unmanaged]` sets the replicated state. Lists are `1/2`.
//! - `condition N fit|short|paused` sets what member N's health reports say. Its own view stays sound, as in release
//!   2.0.0. `commit` advances the log, which a peer with `synced=INDEX` has synced only that far.
//! - `archive empty|unreadable|INDEX`, `damaged`, `resize N [NAMES]`, `successors LIST`.
//! - `wait SECONDS` lets time pass. Tasks succeed at once, but the first one after `fail ERROR` fails.

use goldenscript::{Command, Context};
use rusd_autopilot::*;
use rusd_kit::Args;
use rusd_proto::quorum::Condition;
use rusd_proto::rusdpb::{MembershipIntent, MembershipSeat};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

#[derive(Default)]
struct Runner {
    core: Option<Autopilot>,
    now_ms: u64,
    runs: bool,
    cluster: View,
    successors: Vec<rusd_messages::MemberId>,
    peers: BTreeMap<u64, Command>,
    archive: Option<Listing>,
    error: Option<String>,
    output: Vec<String>,
}

fn listed(n: u64) -> Listed {
    Listed {
        name: format!("m{n}"),
        urls: vec![format!("u{n}")],
    }
}

fn list(args: &Args) -> Vec<Listed> {
    (1..=args.text("list").map_or(3, |it| it.parse().unwrap()))
        .map(listed)
        .filter(|_| args.text("elsewhere").is_none())
        .collect()
}

fn ids(text: Option<&str>) -> Vec<u64> {
    text.into_iter()
        .flat_map(|it| it.split('/'))
        .map(|it| it.parse().unwrap())
        .collect()
}

fn cluster(args: &Args) -> View {
    let learners = ids(args.text("learners"));
    let member = |&id: &u64| {
        let Listed { name, urls } = listed(id);
        Member {
            id,
            name,
            urls,
            is_learner: learners.contains(&id),
            has_started: true,
        }
    };
    let members: Vec<Member> = ids(Some(args.word(0)))
        .iter()
        .chain(&learners)
        .map(member)
        .collect();
    let removed = ids(args.text("removed"));
    let seats = members.iter().map(|it| it.id).chain(removed.clone());
    let seats = seats
        .map(|member| MembershipSeat {
            name: listed(member).name,
            member,
            is_new: false,
        })
        .collect();
    let intent = MembershipIntent {
        history: 7,
        version: 1,
        seats,
        leaving: Vec::new(),
    };
    View {
        cluster: 9,
        member: 1,
        leader: args.option("leader"),
        is_sound: true,
        members,
        removed: removed.into_iter().collect(),
        unsupported: ids(args.text("old")).into_iter().collect(),
        intent: (args.word(1) != "unmanaged").then_some(intent),
        ..View::default()
    }
}

fn view_of(member: u64, args: &Args, shared: &View) -> View {
    let mut view = View {
        member,
        synced: args.text("synced").map(|it| it.parse().unwrap()),
        ..shared.clone()
    };
    if let Some(voters) = args.text("sees") {
        let offset = args.text("elsewhere").map_or(0, |_| 20);
        let voter = |id| Member {
            id,
            name: listed(id).name,
            urls: listed(id + offset).urls,
            ..Member::default()
        };
        (view.leader, view.members) = (member, ids(Some(voters)).into_iter().map(voter).collect());
    }
    view
}

impl Runner {
    fn core(&mut self) -> &mut Autopilot {
        self.core.as_mut().unwrap()
    }

    fn start(&mut self, args: &Args) {
        let config = Config {
            process: 1,
            own: listed(1),
            list: list(args),
            restores_after_ms: args.text("archive").map(|_| 20_000),
            doubts_callers: args.text("doubts").is_some(),
            lacks_a_volume: args.text("volume").is_some(),
            election_ms: 1_000,
            timeout_ms: 5_000,
            ..Config::default()
        };
        let owner = Owner {
            history: 7,
            cluster: 9,
            member: 1,
        };
        let found = match args.word(0) {
            "data" => Found::Data(owner),
            "removed" => Found::Removed(owner),
            _ => Found::Nothing,
        };
        let notes = Notes {
            replacements: args.option("replacements"),
            ..Notes::default()
        };
        *self = Self {
            core: Some(Autopilot::new(config, notes, found, 0)),
            runs: args.word(0) == "data",
            ..Self::default()
        };
    }

    fn answer(&mut self, n: u64) -> Answer {
        let own = self.core().report();
        let Some(args) = self
            .peers
            .get(&n)
            .map(Args::new)
            .filter(|it| it.word(1) != "silent")
        else {
            return if n == 1 {
                Answer::Report(own.into())
            } else {
                Answer::Failed("timeout".to_owned())
            };
        };
        let name = args.text("name").map_or(listed(n).name, str::to_owned);
        let member = self
            .cluster
            .members
            .iter()
            .find(|it| it.name == name)
            .map_or(n, |it| it.id);
        let state = match args.word(1) {
            "etcd" => {
                return Answer::Manual {
                    cluster: 9,
                    members: self.cluster.members.clone(),
                };
            }
            "empty" => State::Empty {
                ticket: 0x10 + n,
                source: Some(Source::Nothing),
            },
            "unusable" | "expelled" => State::Unusable {
                is_due: true,
                is_removed: args.word(1) == "expelled",
            },
            _ => State::Running(view_of(member, &args, &self.cluster).into()),
        };
        Answer::Report(Box::new(Report {
            process: n,
            own: Listed { name, ..listed(n) },
            list: list(&args),
            cluster_token: args.text("token").unwrap_or_default().to_owned(),
            state,
            owner: Owner {
                history: args.text("history").map_or(7, |it| it.parse().unwrap()),
                cluster: 9,
                member,
            },
            proposal: own.proposal.filter(|_| args.word(2) == "agrees"),
            open: args.text("open").into_iter().map(str::to_owned).collect(),
            off: args.text("off").map(str::to_owned),
            waiting: None,
        }))
    }

    fn view(&self) -> Box<View> {
        let runs = |n: u64| {
            self.peers
                .get(&n)
                .is_some_and(|it| ["running", "etcd"].contains(&Args::new(it).word(1)))
        };
        let connected = self
            .cluster
            .members
            .iter()
            .filter(|it| runs(it.urls[0][1..].parse().unwrap()));
        Box::new(View {
            connected: connected.map(|it| it.id).collect(),
            ..self.cluster.clone()
        })
    }

    fn say(&mut self, text: &str) {
        self.output
            .push(format!("{} s: {text}\n", self.now_ms / 1_000));
    }

    fn perform(&mut self, task: Task) {
        let View {
            members,
            removed,
            intent,
            leader,
            ..
        } = &mut self.cluster;
        match task {
            Task::Record(Notes { ticket: 0, .. }) => self.say("erase the ticket"),
            Task::Record(notes) => self.say(if notes.is_decided {
                "record the decision"
            } else {
                "record a proposal"
            }),
            Task::Intend(next) => *intent = Some(next),
            Task::Add(member) => members.push(Member {
                has_started: true,
                ..member
            }),
            Task::Promote(id) => {
                members
                    .iter_mut()
                    .find(|it| it.id == id)
                    .unwrap()
                    .is_learner = false
            }
            Task::Update(id, urls) => {
                members.iter_mut().find(|it| it.id == id).unwrap().urls = urls
            }
            Task::Remove(id) => {
                removed.extend(members.extract_if(.., |it| it.id == id).map(|it| it.id))
            }
            Task::Transfer(id) => *leader = id,
            Task::Bootstrap(..) | Task::Join(..) | Task::Mark(_) | Task::SetAside(_) => {}
        }
    }

    fn feed(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            assert!(self.output.len() < 50, "the core loops: {:?}", self.output);
            let view = self
                .runs
                .then(|| Input::View(self.view(), self.successors.clone()));
            let effects: Vec<_> = view
                .into_iter()
                .chain([input])
                .flat_map(|it| self.core().handle(it))
                .collect();
            for effect in effects {
                match effect {
                    Effect::Ask(Target::Url(url)) => {
                        let answer = self.answer(url[1..].parse().unwrap());
                        inputs.push_back(Input::Answered(Target::Url(url), vec![answer]));
                    }
                    Effect::ListArchive => inputs.extend(self.archive.clone().map(Input::Listed)),
                    Effect::Do(task) => {
                        let outcome = self.error.take().map_or(Ok(()), Err);
                        inputs.push_back(Input::Done(outcome.map(|()| self.perform(task))));
                    }
                    Effect::Decided(text) | Effect::Stop(text) => self.say(&text),
                    other => self.say(&format!("{other:?}")),
                }
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.now_ms += 500;
            self.feed(Input::Tick(self.now_ms));
            for n in Vec::from_iter(self.peers.keys().copied()) {
                if let Answer::Report(report) = self.answer(n) {
                    self.feed(Input::Called(report));
                }
            }
        }
        let (report, pending) = (self.core().report(), self.core().status().pending);
        let reasons = report.waiting.into_iter().chain(report.off).chain(pending);
        self.output
            .extend(reasons.map(|it| format!("waits: {it}\n")));
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        match (args.name(), args.word(0)) {
            ("new", _) => self.start(&args),
            ("peer", _) => drop(self.peers.insert(args.number(0), command.clone())),
            ("cluster", _) => self.cluster = cluster(&args),
            ("condition", _) => {
                let condition = match args.word(1) {
                    "short" => Condition::ShortOfSpace,
                    "paused" => Condition::MissingFiles,
                    _ => Condition::Fit,
                };
                self.cluster.conditions.insert(args.number(0), condition);
            }
            ("commit", _) => {
                self.cluster.committed += 1;
                self.cluster.applied += 1;
            }
            ("archive", "empty") => self.archive = Some(Listing::Empty),
            ("archive", "unreadable") => {
                self.archive = Some(Listing::Unreadable("denied".to_owned()))
            }
            ("archive", _) => {
                self.archive = Some(Listing::Backup(
                    RestorePoint {
                        index: args.number(0),
                        ..Default::default()
                    },
                    0,
                ))
            }
            ("successors", list) => {
                let ranked = ids(Some(list)).into_iter().map(rusd_messages::MemberId);
                self.successors = ranked.collect();
            }
            ("damaged", _) => {
                self.runs = false;
                self.feed(Input::Damaged("bad log".to_owned()));
            }
            ("resize", _) => {
                let (view, names) = (
                    self.view(),
                    Vec::from_iter(args.words()[1..].iter().map(|it| it.to_string())),
                );
                match self.core().resize(&view, args.number(0), &names) {
                    Ok((_, Some(intent))) => self.cluster.intent = Some(intent),
                    other => self.say(&format!("{other:?}")),
                }
            }
            ("fail", error) => self.error = Some(error.to_owned()),
            ("wait", _) => self.wait(args.number(0)),
            (other, _) => return Err(format!("unknown command {other}").into()),
        }
        Ok(std::mem::take(&mut self.output).concat())
    }
}

rusd_kit::run_dir!("tests/scripts", Runner::default(), [
    archive bootstrap conditions copies doubted_callers replacement resize unusable_data
]);
