//! Golden scripts of the core that decides on this member's participation.
//!
//! The member is 1, at time 0, with a timeout of 2,000 ms. Member N has the peer URL `N`. Commands:
//! `start [peers=2/3] [former=2/3]`, `changed [voters=1/2] [learners=3] [removed=4] [incarnation=N] [url=N]` (this
//! start is incarnation 5; learners are at `url` if it is given), `heard ID ok|removed|forced|lost`,
//! `logged true|false` (whether the log has its removal) and `tick MS`.

use goldenscript::{Command, Context};
use rusd_kit::Args;
use rusd_members::participation::{Effect, Participation, ParticipationConfig};
use rusd_messages::participation::{FormerPeer, PeerVerdict, Verdict};
use rusd_messages::rival::{Relation, Rival};
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::Member;
use std::error::Error;
use std::fmt::Write;
use std::sync::Arc;

struct Runner(Option<Participation>);

fn ids<'a>(args: &Args<'a>, name: &str) -> impl Iterator<Item = MemberId> + use<'a> {
    let list = args.text(name).into_iter().flat_map(|list| list.split('/'));
    list.map(|id| MemberId(id.parse().unwrap()))
}

fn start(args: &Args) -> Participation {
    let former = |id: MemberId| FormerPeer {
        key: None,
        id,
        urls: vec![id.to_string()],
    };
    let config = ParticipationConfig {
        member: MemberId(1),
        incarnation: Incarnation { number: 5, mark: 0 },
        peers: ids(args, "peers").collect(),
        former_peers: ids(args, "former").map(former).collect(),
        timeout_ms: 2_000,
        bootstrapped_ms_ago: args.text("bootstrapped").map(|it| it.parse().unwrap()),
        has_overruled: args.text("overruled").is_some(),
    };
    Participation::new(config, 0)
}

fn published(args: &Args) -> Published {
    let member = |id: MemberId, is_learner| Member {
        id: id.0,
        is_learner,
        client_ur_ls: (ids(args, "started").filter(|it| *it == id))
            .map(|it| it.to_string())
            .collect(),
        peer_ur_ls: vec![match args.text("url").filter(|_| is_learner) {
            Some(url) => url.to_owned(),
            None => id.to_string(),
        }],
        ..Member::default()
    };
    let voters = ids(args, "voters").map(|id| member(id, false));
    let learners = ids(args, "learners").map(|id| member(id, true));
    let number = args.option("incarnation");
    Published {
        members: voters.chain(learners).collect(),
        removed: ids(args, "removed").collect(),
        incarnations: [(MemberId(1), Incarnation { number, mark: 0 })].into(),
        ..Published::default()
    }
}

fn rival(relation: Relation) -> Verdict {
    Verdict::Rival(Box::new(Rival {
        relation,
        cluster: rusd_messages::ClusterId(9),
        urls: "URL".to_owned(),
    }))
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        if args.name() == "start" {
            self.0 = Some(start(&args));
        }
        let core = self.0.as_mut().ok_or("not started")?;
        match args.name() {
            "start" => {}
            "serves" => core.serves(),
            "changed" => core.changed(Arc::new(published(&args))),
            "logged" => core.logged_removal(args.word(0) == "true"),
            "tick" => core.tick(args.number(0)),
            "heard" => core.heard(PeerVerdict {
                peer: MemberId(args.number(0)),
                verdict: match args.word(1) {
                    "ok" => Verdict::NoObjection,
                    "removed" => Verdict::Removed,
                    "forced" => Verdict::ForcedOut,
                    "lost" => Verdict::LostData,
                    "successor" => rival(Relation::Successor),
                    "claims" => rival(Relation::Claimant),
                    other => return Err(format!("unknown verdict {other}").into()),
                },
            }),
            other => return Err(format!("unknown command {other}").into()),
        }
        let mut output = String::new();
        for effect in core.effects() {
            write!(output, "{} {}: ", args.name(), args.word(0))?;
            match effect {
                Effect::Poll(peer) => writeln!(output, "poll {}", peer.id)?,
                other => writeln!(output, "{other:?}")?,
            }
        }
        Ok(output.replace(" :", ":"))
    }
}

rusd_kit::run_dir!("tests/participation/scripts", Runner(None), [
    a_member_yields_to_another_cluster
    o_16_a_forced_member_polls_its_former_peers
    pr_07_a_removed_voter_waits_for_the_remaining_quorum
    pr_07_a_starting_member_asks_every_peer
    pr_07_lost_data
    pr_07_removal
]);
