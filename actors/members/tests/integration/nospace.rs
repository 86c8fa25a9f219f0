//! Golden scripts of the core that clears NOSPACE. The member is 1.
//!
//! Commands: `alarm [ID...]` (the members that have the alarm now), `tick MS used=BYTES [quota=BYTES] [percent=N]`,
//! and `finished` for the end of the request in flight.

use goldenscript::{Command, Context};
use rusd_kit::Args;
use rusd_members::{Clearing, Space};
use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::{AlarmMember, AlarmType};
use std::error::Error;

#[derive(Default)]
struct Runner {
    clearing: Clearing,
    published: Published,
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        match args.name() {
            "alarm" => {
                let alarm = |id: &&str| AlarmMember {
                    member_id: id.parse().unwrap(),
                    alarm: AlarmType::Nospace as i32,
                };
                self.published.alarms = args.words().iter().map(alarm).collect();
            }
            "finished" => self.clearing.finished(),
            "tick" => {
                let space = Space {
                    used_bytes: args.option("used"),
                    quota_bytes: args.text("quota").map(str::parse).transpose()?,
                    clear_percent: args.text("percent").map(str::parse).transpose()?,
                };
                let request =
                    self.clearing
                        .tick(MemberId(1), args.number(0), &self.published, || space);
                if let Some(it) = request.and_then(|request| request.alarm) {
                    return Ok(format!(
                        "{:?} {:?} of {}",
                        it.action(),
                        it.alarm(),
                        it.member_id
                    ));
                }
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(String::new())
    }
}

rusd_kit::run_dir!(
    "tests/nospace/scripts",
    Runner::default(),
    [m_01_a_member_clears_its_own_nospace_alarm]
);
