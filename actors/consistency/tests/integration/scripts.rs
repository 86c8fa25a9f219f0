//! Golden scripts of the consistency actor's core.
//!
//! The member is 1. Commands: `new [CHECK=MS]...`, `changed members=N [corrupt=ID] [url=CLIENT_URL]`,
//! `leader ID`, `tick MS`, and `collected CHECK [revision=N] [ID=HASH]...`, where the hash `none` is a silent member.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use goldenscript::{Command, Context};
use rusd_consistency::{Check, Checker, ConsistencyConfig, alarm_request};
use rusd_kit::Args;
use rusd_messages::consistency::Collected;
use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::{AlarmMember, Member};
use std::error::Error;
use std::fmt::Write;
use std::sync::Arc;

struct Runner(Option<Checker>);

fn check(name: &str) -> Check {
    match name {
        "keys" => Check::Keys,
        "compactions" => Check::Compactions,
        "restore" => Check::Restore,
        _ => Check::Etcd,
    }
}

fn published(args: &Args) -> Published {
    let member = |id| Member {
        id,
        client_ur_ls: args.text("url").map(str::to_owned).into_iter().collect(),
        ..Member::default()
    };
    let alarm = |id: &str| {
        let request = alarm_request(MemberId(id.parse().unwrap())).alarm.unwrap();
        AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        }
    };
    Published {
        members: (1..=args.option::<u64>("members")).map(member).collect(),
        alarms: args.text("corrupt").map(alarm).into_iter().collect(),
        ..Published::default()
    }
}

fn collected(args: &Args) -> Collected {
    let mut collected = Collected {
        revision: args.option("revision"),
        ..Collected::default()
    };
    for (member, hash) in args.options() {
        if let Ok(id) = member.parse() {
            let hash = (*hash != "none").then(|| (*hash).to_owned());
            let part = collected.parts.entry("part".to_owned()).or_default();
            part.insert(MemberId(id), hash);
        }
    }
    collected
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        if args.name() == "new" {
            let intervals = args.options().iter();
            let config = ConsistencyConfig {
                member: MemberId(1),
                intervals_ms: intervals
                    .map(|(name, ms)| (check(name), ms.parse().unwrap()))
                    .collect(),
            };
            self.0 = Some(Checker::new(config, 0));
        }
        let checker = self.0.as_mut().ok_or("there is no checker")?;
        match args.name() {
            "new" => {}
            "changed" => checker.changed(Arc::new(published(&args))),
            "leader" => checker.leader(Some(MemberId(args.number(0)))),
            "tick" => checker.tick(args.number(0)),
            "collected" => checker.collected(check(args.word(0)), &collected(&args)),
            other => return Err(format!("unknown command {other}").into()),
        }
        let mut output = String::new();
        for effect in checker.effects() {
            writeln!(output, "{} {}: {effect:?}", args.name(), args.word(0))?;
        }
        Ok(output.replace(&i64::MAX.to_string(), "any"))
    }
}

rusd_kit::run_dir!("tests/scripts", Runner(None), [
    o_07_compactions
    o_07_schedule
    o_16_restore
]);
