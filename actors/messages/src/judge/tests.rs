use super::*;
use crate::participation::FormerPeer;
use crate::peer_keys::{Pinner, PublicKey};
use crate::{ClusterId, Index, Published};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::Member;
use std::sync::Arc;

const OWN: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);
const KEY: PublicKey = [2; 32];
const START: Incarnation = Incarnation { number: 3, mark: 4 };

/// Member 2 dials a stream with its pinned key. It answers at its URL, and Raft knows its process.
#[derive(Clone)]
struct Request {
    own: Own,
    purpose: Purpose,
    caller: Hello,
    known: Option<Known>,
    can_read: bool,
    /// The key and the process at the recorded URL, and the process at the URLs that the caller names.
    shown: Option<PublicKey>,
    found: [Found; 2],
    needs_call_back: bool,
}

impl Request {
    fn new() -> Self {
        let member = |id| Member {
            id,
            ..Member::default()
        };
        let state = Published {
            members: vec![member(OWN.0), member(PEER.0)],
            pins: [(PEER, KEY.pin(&[]))].into(),
            ..Published::default()
        };
        let mut caller = Hello {
            cluster: Some(ClusterId(9)),
            member: Some(PEER),
            key: Some(KEY),
            addressee: Some(OWN),
            has_same_token: true,
            ..Hello::default()
        };
        caller.process.applied = Some(Index(5));
        Self {
            own: Own {
                cluster: ClusterId(9),
                member: OWN,
                previous: Some(START),
                applied: Index(5),
                state: state.into(),
                ..Own::default()
            },
            purpose: Purpose::Stream,
            caller,
            known: Some(Known::default()),
            can_read: true,
            shown: Some(KEY),
            found: [Found::Caller; 2],
            needs_call_back: false,
        }
    }

    fn state(&mut self) -> &mut Published {
        Arc::make_mut(&mut self.own.state)
    }

    fn forget(&mut self) {
        self.state().members.pop();
        self.known = None;
    }

    fn force_out(&mut self, id: MemberId) {
        let (urls, key) = (Vec::new(), Some(KEY));
        self.own.former = [FormerPeer { id, urls, key }].into();
        self.state().removed.insert(id);
    }

    /// This member serves alone, and the caller knows another start of it.
    fn claim(&mut self) {
        self.forget();
        (self.own.serves, self.caller.process.knows) = (true, Some(START));
    }

    /// This member was restored into another cluster, from a snapshot with this member.
    fn replace(&mut self, id: MemberId) {
        (self.own.replaced, self.own.cluster) = ([id].into(), ClusterId(7));
    }

    /// The questions and the outcome.
    fn run(&self) -> String {
        let mut evidence = Evidence {
            known: self.known,
            ..Evidence::default()
        };
        let mut steps = Vec::new();
        loop {
            let question = match judge(&self.own, self.purpose, &self.caller, &evidence) {
                Outcome::Needs(question) => question,
                Outcome::Refused(reason) => break steps.push(format!("{reason:?}")),
                Outcome::Member(_) => break steps.push("Member".to_owned()),
                Outcome::Anonymous => break steps.push("Anonymous".to_owned()),
            };
            steps.push(format!("{question:?}"));
            assert!(steps.len() <= 6, "{steps:?}");
            match question {
                Question::Search => evidence.has_searched = true,
                Question::Read => evidence.has_read = Some(self.can_read),
                Question::CallBack => {
                    evidence.at_url = Some(self.found[0]);
                    if let Some((known, key)) = evidence.known.as_mut().zip(self.shown) {
                        known.keys.shows(key);
                    }
                }
                Question::CallNamedUrls => evidence.at_named_url = Some(self.found[1]),
                Question::Vet(found) => {
                    evidence.vetted = Some(match found {
                        None if self.needs_call_back => Judgement::CallBack,
                        None | Some(Found::Caller) => Judgement::Accepted,
                        Some(Found::Twin) => Judgement::Copy,
                        Some(_) => Judgement::Unconfirmed,
                    });
                }
            }
        }
        steps.join(" ")
    }
}

type Change = fn(&mut Request);

/// Each change of the plain request, and the result.
#[rustfmt::skip]
const ROWS: &[(Change, &str)] = &[
    (|_| (), "Vet(None) Member"),
    (|it| it.caller.is_incompatible = true, "Incompatible"),
    (|it| it.caller.cluster = Some(ClusterId(8)), "OtherCluster"),
    (|it| it.caller.member = None, "Nameless"),
    (|it| (it.caller.history, it.own.history) = (Some(1), Some(2)), "OtherHistory"),
    (|it| it.caller.history = Some(1), "Vet(None) Member"),
    (|it| it.caller.program = Program::OldRusd, "OldRusd"),
    (|it| it.caller.program = Program::UnknownEtcd, "UnknownEtcd"),
    (|it| (it.caller.program, it.own.refuses_etcd) = (Program::Etcd, Some(Reason::HasPolicies)), "HasPolicies"),
    (|it| (it.caller.program, it.purpose) = (Program::Etcd, Purpose::Read), "NotRusd"),
    (|it| it.caller.has_forced_out = true, "ClaimsForce"),
    // Keys.
    (|it| it.caller.key = None, "Search Unsigned"),
    (|it| it.caller.key = Some([7; 32]), "Search CallBack Unsigned"),
    (|it| it.state().pins.clear(), "Search CallBack Vet(None) Member"),
    (|it| { it.state().pins.clear(); it.shown = None }, "Search CallBack Unsigned"),
    (|it| { it.state().pins.clear(); it.needs_call_back = true }, "Search CallBack Vet(None) Vet(Some(Caller)) Member"),
    (|it| it.forget(), "Search Stranger"),
    (|it| (it.caller.member, it.known) = (Some(OWN), None), "Search Stranger"),
    // Processes.
    (|it| it.needs_call_back = true, "Vet(None) CallBack Vet(Some(Caller)) Member"),
    (|it| (it.needs_call_back, it.found[0]) = (true, Found::Twin), "Vet(None) CallBack Vet(Some(Twin)) Process(Copy)"),
    (
        |it| (it.needs_call_back, it.found[0]) = (true, Found::Nobody),
        "Vet(None) CallBack Vet(Some(Nobody)) Process(Unconfirmed)",
    ),
    (
        |it| (it.needs_call_back, it.found[0], it.own.applied) = (true, Found::Nobody, Index(4)),
        "Vet(None) CallBack CallNamedUrls Vet(Some(Caller)) Member",
    ),
    (|it| it.caller.addressee = Some(MemberId(7)), "Vet(None) NotMe"),
    (|it| it.purpose = Purpose::Read, "Member"),
    (|it| it.purpose = Purpose::Change, "Vet(None) Member"),
    (|it| (it.purpose, it.known) = (Purpose::Messages, Some(Known { is_heard: true, ..Known::default() })), "Heard"),
    // Routes for others too.
    (|it| it.purpose = Purpose::Public, "Member"),
    (|it| (it.purpose, it.caller.key) = (Purpose::Public, Some([7; 32])), "Anonymous"),
    (|it| (it.purpose, it.caller.member) = (Purpose::Unnamed { is_open: true }, None), "Anonymous"),
    (|it| (it.purpose, it.caller.member) = (Purpose::Unnamed { is_open: false }, None), "Unsigned"),
    // Removals.
    (|it| it.state().removed.extend([PEER]), "Removed"),
    (|it| it.force_out(PEER), "ForcedOut"),
    (|it| { it.force_out(PEER); it.purpose = Purpose::Messages }, "Dropped"),
    (|it| { it.force_out(PEER); it.caller.has_forced_out = true }, "BothForced"),
    (|it| { it.force_out(PEER); (it.caller.has_forced_out, it.caller.key) = (true, Some([7; 32])) }, "ForcedOut"),
    (|it| { it.force_out(PEER); (it.caller.dialed, it.caller.has_same_token) = (Dialed::OtherName, false) }, "NotMe"),
    (|it| { it.force_out(PEER); it.caller.dialed = Dialed::OtherName }, "ForcedOut"),
    (|it| { it.force_out(MemberId(3)); it.forget() }, "Read ForcedOut"),
    (|it| { it.force_out(MemberId(3)); it.forget(); it.can_read = false }, "Read Search Stranger"),
    (|it| { it.force_out(MemberId(3)); it.forget(); it.caller.process.knows = Some(START) }, "Search Stranger"),
    // Second clusters.
    (|it| it.replace(PEER), "Replaced"),
    (|it| it.replace(OWN), "Replaced"),
    (|it| it.replace(MemberId(3)), "OtherCluster"),
    (|it| { it.replace(PEER); it.caller.dialed = Dialed::OtherName }, "OtherCluster"),
    (|it| it.own.replaced = [OWN, PEER].into(), "Vet(None) Member"),
    (|it| { it.own.replaced = [OWN, PEER].into(); it.forget() }, "Replaced"),
    (|it| it.claim(), "Search Claimed { is_believed: false }"),
    (|it| { it.claim(); it.own.anyone_writes = true }, "Search Claimed { is_believed: true }"),
    (|it| { it.claim(); (it.caller.is_certified, it.own.cluster) = (true, ClusterId(7)) }, "Claimed { is_believed: true }"),
    (|it| { it.claim(); it.own.serves = false }, "Search Stranger"),
    (|it| { it.claim(); it.caller.dialed = Dialed::OtherAddress }, "Search Stranger"),
    (|it| { it.claim(); it.state().removed.insert(MemberId(3)); }, "Search Stranger"),
];

#[test]
fn each_caller_gets_its_questions_and_its_verdict() {
    for (row, (change, expected)) in ROWS.iter().enumerate() {
        let mut request = Request::new();
        change(&mut request);
        assert_eq!(request.run(), *expected, "row {row}");
    }
}

/// `judge` asserts its invariants, and `run` that it ends.
#[test]
fn the_invariants_hold_where_any_three_rules_meet() {
    let mut served = 0;
    for (a, b, c) in ROWS.iter().flat_map(|a| {
        let pairs = ROWS.iter().flat_map(|b| ROWS.iter().map(move |c| (b, c)));
        pairs.map(move |(b, c)| (a.0, b.0, c.0))
    }) {
        let mut request = Request::new();
        [a, b, c].iter().for_each(|change| change(&mut request));
        served += usize::from(request.run().ends_with("Member"));
    }
    assert!(served > 1_000, "{served}");
}

#[test]
fn a_call_back_finds_the_caller_before_a_twin_and_a_twin_before_a_stranger() {
    let Request {
        own, mut caller, ..
    } = Request::new();
    caller.process.incarnation = Some(START);
    let (mut twin, mut etcd) = (caller, caller);
    twin.process.incarnation = Some(Incarnation::default());
    etcd.program = Program::Etcd;
    let stranger = Hello {
        member: Some(MemberId(3)),
        ..twin
    };
    for (responses, expected) in [
        (&[][..], Found::Nobody),
        (&[etcd], Found::Nobody),
        (&[etcd, stranger], Found::Stranger),
        (&[twin, stranger], Found::Twin),
        (&[twin, caller], Found::Caller),
    ] {
        assert_eq!(own.found(PEER, &caller, responses), expected);
    }
}
