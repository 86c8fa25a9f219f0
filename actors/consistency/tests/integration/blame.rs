//! Golden scripts of who is blamed when members differ.
//!
//! Each command says what members have: `compaction 1=a 2=a 3=b` at a compaction, `newest 1=a 2=a 3=b` at the newest
//! revision, where the first one leads. `none` is a member that does not say it.

use goldenscript::{Command, Context};
use rusd_consistency::blame::{Said, Tie, Verdict, judge};
use rusd_kit::Args;
use rusd_messages::MemberId;
use std::error::Error;

struct Judge;

impl goldenscript::Runner for Judge {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        let mut said = Said::new();
        for (member, has) in args.options() {
            let has = Some(*has).filter(|has| *has != "none");
            said.insert(MemberId(member.parse()?), has);
        }
        let leader = args.options().first().ok_or("nobody says anything")?;
        let tie = match args.name() {
            "compaction" => Tie::All,
            "newest" => Tie::AgainstLeader(MemberId(leader.0.parse()?)),
            other => return Err(format!("unknown command {other}").into()),
        };
        Ok(match judge(&said, tie) {
            Verdict::Same => "the same".to_owned(),
            Verdict::SameSoFar => "the same so far".to_owned(),
            Verdict::Blamed(blamed) => {
                let blamed: Vec<String> =
                    blamed.iter().map(|member| member.0.to_string()).collect();
                format!("blamed: {}", blamed.join(" "))
            }
        })
    }
}

rusd_kit::run_dir!("tests/blame/scripts", Judge, [
    o_07_the_majority_is_right
    o_07_without_a_majority
]);
