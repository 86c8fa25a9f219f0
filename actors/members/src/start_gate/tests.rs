use super::*;

const OWN: ClusterId = ClusterId(1);
const OTHER: ClusterId = ClusterId(2);
const FILE: u64 = 7;
const LISTEN_MS: u64 = 400;

fn gate(fingerprint: Option<u64>, listed: &[&str]) -> StartGate {
    StartGate::new(Candidate {
        ids: Some((OWN, MemberId(9))),
        restored: fingerprint.map(|fingerprint| Restored {
            fingerprint,
            foreign_members: None,
        }),
        is_sole: listed.is_empty(),
        listed: listed.iter().map(ToString::to_string).collect(),
        listen_ms: LISTEN_MS,
    })
}

/// `facts` has the words `established`, `knows`, `leader` and `unrelated`.
fn running(cluster: ClusterId, fingerprint: u64, facts: &str) -> Answer {
    Answer::Running(Running {
        cluster,
        fingerprint,
        is_established: facts.contains("established"),
        knows_candidate: facts.contains("knows"),
        lists_candidate: !facts.contains("unrelated"),
        has_leader: facts.contains("leader"),
    })
}

/// The verdict and its evidence, without their values.
fn outline(gate: &StartGate, surroundings: &Surroundings, open_ms: u64) -> String {
    let verdict = format!("{:?}", gate.verdict(surroundings, open_ms));
    let words = verdict
        .split(['(', ')'])
        .filter(|it| it.starts_with(char::is_uppercase));
    words.take(2).collect::<Vec<_>>().join(" ")
}

fn verdict(gate: &StartGate) -> String {
    outline(gate, &Surroundings::default(), LISTEN_MS)
}

#[test]
fn each_answer_of_a_listed_member_has_its_verdict() {
    #[rustfmt::skip]
    let rows = [
        // The answer, and the verdicts for an empty and for a restored member.
        (Answer::Silent,                                 "Pass",           "Pass"),
        (Answer::Empty,                                  "Pass",           "Pass"),
        (Answer::Opening,                                "Wait Opening",   "Pass"),
        (Answer::Restored(OWN, FILE),                    "Wait Opening",   "Pass"),
        (Answer::Restored(OWN, 8),                       "Wait Opening",   "Wait OtherRestoredData"),
        (Answer::Restored(OTHER, FILE),                  "Wait Opening",   "Wait OtherRestoredCluster"),
        (running(OWN, 0, ""),                            "Pass",           "Pass"),
        (running(OTHER, 0, ""),                          "Pass",           "Pass"),
        (running(OWN, FILE, ""),                         "Join",           "Pass"),
        (running(OWN, 8, ""),                            "Join",           "Wait OtherRestoredData"),
        (running(OTHER, FILE, ""),                       "Wait OtherData", "Wait OtherRestoredCluster"),
        (running(OWN, 0, "established leader"),          "Pass",           "Pass"),
        (running(OWN, FILE, "established leader"),       "Join",           "Pass"),
        (running(OWN, 8, "established leader"),          "Join",           "Wait OtherLeader"),
        (running(OWN, 0, "established knows leader"),    "Exit Voted",     "Wait OtherLeader"),
        (running(OWN, FILE, "established knows leader"), "Exit Voted",     "Wait OtherLeader"),
        (running(OWN, 0, "established knows"),           "Exit Voted",     "Wait OldMember"),
        (running(OWN, 8, "established"),                 "Join",           "Wait OldMember"),
        (running(OTHER, 0, "established leader unrelated"), "Wait OtherData", "Pass"),
        (running(OTHER, 8, "established leader unrelated"), "Wait OtherData", "Wait OtherLeader"),
        (running(OTHER, 0, "established leader"),        "Wait OtherData", "Wait OtherLeader"),
        (running(OTHER, 0, "established"),               "Wait OtherData", "Pass"),
    ];
    for (answer, if_empty, if_restored) in rows {
        for (fingerprint, expected) in [(None, if_empty), (Some(FILE), if_restored)] {
            let mut gate = gate(fingerprint, &["a"]);
            assert_eq!(verdict(&gate), "Pending");
            gate.answered("a", answer);
            assert_eq!(verdict(&gate), expected, "{answer:?} {fingerprint:?}");
        }
    }
}

#[test]
fn a_sole_member_listens_and_remembers_a_caller_with_data() {
    let mut gate = gate(None, &[]);
    assert_eq!(
        outline(&gate, &Surroundings::default(), LISTEN_MS - 1),
        "Pending"
    );
    assert_eq!(verdict(&gate), "Pass");
    gate.called("a", OWN);
    assert_eq!(verdict(&gate), "Pending");
    for (answer, expected) in [
        (Answer::Silent, "Wait SilentCaller"),
        (running(OWN, 0, ""), "Pass"),
        (running(OWN, 0, "established knows"), "Wait Claimed"),
        (Answer::Silent, "Wait ClaimedBySilent"),
        // The operator has removed this member from the cluster, and then stops the cluster.
        (running(OWN, 0, "established"), "Wait OtherData"),
        (Answer::Silent, "Wait OtherData"),
        (Answer::Empty, "Pass"),
        (Answer::Silent, "Pass"),
    ] {
        gate.answered("a", answer);
        assert_eq!(verdict(&gate), expected, "{answer:?}");
    }
}

#[test]
fn a_member_of_the_new_cluster_may_call_before_it_can_be_dialled() {
    for (cluster, expected) in [(OWN, "Pass"), (OTHER, "Wait SilentCaller")] {
        let mut gate = gate(None, &["a"]);
        gate.called("a", cluster);
        gate.answered("a", Answer::Silent);
        assert_eq!(verdict(&gate), expected);
    }
}

#[test]
fn the_surroundings_count_unless_the_cluster_has_had_a_leader() {
    type Change = fn(&mut Surroundings);
    let rows: [(Change, &str); 5] = [
        (
            |it| it.stopped_rusd = Some(String::new()),
            "Exit DataNearby",
        ),
        (|it| it.adopts = true, "Exit NothingToAdopt"),
        (|it| it.archive = Archive::Backup, "Wait Backup"),
        (
            |it| it.archive = Archive::Unreadable(String::new()),
            "Wait ArchiveUnreadable",
        ),
        (|it| it.archive = Archive::Unlisted, "List"),
    ];
    for (change, expected) in rows {
        let (mut gate, mut surroundings) = (gate(None, &["a"]), Surroundings::default());
        change(&mut surroundings);
        gate.answered("a", running(OWN, 0, ""));
        assert_eq!(outline(&gate, &surroundings, 0), expected);
        gate.answered("a", running(OWN, 0, "established"));
        assert_eq!(outline(&gate, &surroundings, 0), "Pass");
    }
}

#[test]
fn the_callers_are_bounded() {
    let mut gate = gate(None, &["a"]);
    (0..1_000).for_each(|it| gate.called(&it.to_string(), OTHER));
    assert_eq!(gate.contacts().count(), CALLERS_MAX + 1);
}
