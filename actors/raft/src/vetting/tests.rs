use super::*;
use Judgement::*;
use rusd_messages::lineage::{Admission, Span};
use rusd_messages::vetting::{Contact, Found, Sighting};
use rusd_messages::{Published, Term};
use rusd_proto::etcdserverpb::Member;
use std::sync::Arc;

const PEER: MemberId = MemberId(3);
const NOW_MS: u64 = 10_000;

fn start(number: u64, random: u64) -> Incarnation {
    Incarnation {
        number,
        mark: Incarnation::ADMISSION_MARK | random,
    }
}

fn called(found: Option<Found>) -> Contact {
    Contact::Called {
        at_own_url: true,
        found,
    }
}

/// Member 1 leads, and hears member 2. Start 6 of member 3 calls, and nobody answers at its URL.
struct Case {
    core: Vetting,
    seen: Sighting,
    facts: Facts,
}

impl Case {
    fn new() -> Self {
        let mut core = Vetting::new(
            MemberId(1),
            1_000,
            VettingConfig::default(),
            Lineage::default(),
            0,
        );
        core.peers
            .extend([2, 3].map(|it| (MemberId(it), Peer::default())));
        core.hears(MemberId(2), start(5, 7), NOW_MS);
        let state = Published {
            members: [1, 2, 3]
                .map(|id| Member {
                    id,
                    ..Member::default()
                })
                .into(),
            incarnations: [1, 2, 3].map(|it| (MemberId(it), start(5, 7))).into(),
            ..Published::default()
        };
        let mut process = Process {
            incarnation: Some(start(6, 8)),
            applied: Some(Index(90)),
            ..Process::default()
        };
        process.claims.get_or_insert_default().is_undisputed = true;
        let contact = called(Some(Found::Nobody));
        let seen = Sighting::new(PEER, process, contact, Index(100), state.into(), true);
        let facts = Facts {
            now_ms: NOW_MS,
            committed: Index(100),
            leader: Some(MemberId(1)),
            admits_since_ms: Some(0),
            acknowledged_by_others: Index(100),
            ..Facts::default()
        };
        Self { core, seen, facts }
    }

    fn judge(&mut self) -> Ruled {
        self.core.judge(&self.seen, &self.facts)
    }

    fn claims(&mut self) -> &mut Claims {
        self.seen.process.claims.get_or_insert_default()
    }

    fn publish(&mut self, member: u64, process: Incarnation) {
        Arc::make_mut(&mut self.seen.state)
            .incarnations
            .insert(MemberId(member), process);
    }

    fn append(&mut self, index: u64, process: Incarnation) {
        self.core
            .appended(Admission::new(2, index, PEER.0, process));
    }
}

#[test]
fn each_guard_prevents_an_admission() {
    type Change = fn(&mut Case);
    assert_eq!(Case::new().judge(), (Unconfirmed, Some(Action::Admit)));
    let guards: [(Change, Judgement); 13] = [
        (|it| it.seen.contact = called(None), CallBack),
        (|it| it.seen.contact = called(Some(Found::Twin)), Copy),
        (
            |it| it.seen.contact = called(Some(Found::Stranger)),
            Misplaced,
        ),
        (|it| it.seen.process.has_other_token = true, OtherToken),
        (|it| it.publish(3, start(6, 9)), LostData),
        (|it| it.publish(2, Incarnation::default()), Unconfirmed),
        (|it| it.claims().is_undisputed = false, Unconfirmed),
        (|it| it.claims().has_no_copy = true, Accepted),
        (
            |it| it.facts.admits_since_ms = Some(NOW_MS - 1_999),
            Unconfirmed,
        ),
        (
            |it| it.facts.acknowledged_by_others = Index(99),
            Unconfirmed,
        ),
        (|it| it.facts.now_ms += 500, Unconfirmed),
        (
            |it| assert!(it.core.hears(PEER, start(5, 7), NOW_MS - 1_999)),
            Unconfirmed,
        ),
        (|it| it.append(101, start(6, 8)), Unconfirmed),
    ];
    for (row, (change, expected)) in guards.into_iter().enumerate() {
        let mut case = Case::new();
        change(&mut case);
        assert_eq!(case.judge(), (expected, None), "row {row}");
    }
}

#[test]
fn the_original_stops_counting_at_the_append_and_is_admitted_again_without_a_loss() {
    let mut case = Case::new();
    let (copy, mut original) = (case.seen.process, case.seen.process);
    (original.incarnation, original.joined) = (Some(start(5, 7)), Some(Index(10)));
    (case.seen.process, case.seen.contact) = (original, Contact::Answered(None));
    assert_eq!(case.judge(), (Accepted, None));
    case.append(101, id(&copy));
    assert!(!case.core.counts(PEER, Index(100)));

    (case.facts.committed, case.seen.applied) = (Index(101), Index(101));
    case.facts.acknowledged_by_others = Index(101);
    case.publish(3, id(&copy));
    (case.seen.process, case.seen.contact) = (copy, called(None));
    assert_eq!(case.judge(), (Accepted, None));
    assert!(case.core.counts(PEER, Index(101)) && !case.core.hears(PEER, id(&original), NOW_MS));

    (case.seen.process, case.seen.contact) = (original, Contact::Answered(None));
    assert_eq!(case.judge(), (Superseded, Some(Action::Admit)));
}

#[test]
fn an_empty_directory_is_a_loss_also_after_an_admission() {
    for (tip_term, expected) in [(None, LostData), (Some(1), LostData), (Some(2), Superseded)] {
        let mut case = Case::new();
        case.append(50, start(5, 7));
        (case.seen.process.incarnation, case.seen.contact) =
            (Some(start(1, 9)), Contact::Answered(None));
        case.claims().tip = tip_term.map(|it| Span::new(it, 3, 3, 0));
        assert_eq!(case.judge().0, expected, "{tip_term:?}");
    }
}

#[test]
fn only_a_committed_start_that_the_state_must_have_proves_a_fork() {
    for (name, member, process, joined, expected) in [
        ("known", 1, start(5, 7), Some(90), false),
        ("still starting", 1, start(6, 8), None, false),
        ("stale, not joined", 1, start(4, 8), None, false),
        ("this member lags", 1, start(6, 8), Some(101), false),
        ("unknown start", 1, start(6, 8), Some(100), true),
        ("stale and joined", 1, start(5, 8), Some(900), true),
        ("adopted state", 2, start(1, 8), Some(90), false),
        ("removed", 5, start(1, 8), Some(90), false),
        ("added later", 4, start(1, 8), Some(101), false),
        ("added elsewhere", 4, start(1, 8), Some(90), true),
    ] {
        let Case {
            core,
            mut seen,
            facts,
        } = Case::new();
        (seen.member, seen.process.incarnation) = (MemberId(member), Some(process));
        seen.process.joined = joined.map(Index);
        let state = Arc::make_mut(&mut seen.state);
        state.incarnations.remove(&MemberId(2));
        state.removed.insert(MemberId(5));
        assert_eq!(core.shows_fork(&seen, &facts), expected, "{name}");
        Arc::make_mut(&mut seen.state).members[1]
            .client_ur_ls
            .push("http://etcd:2379".into());
        assert!(!core.shows_fork(&seen, &facts), "{name}, beside etcd");
    }
}

#[test]
fn a_request_from_before_a_restart_proves_a_fork_only_if_its_process_still_runs() {
    for (contact, expected) in [
        (called(None), CallBack),
        (called(Some(Found::Twin)), Copy),
        (called(Some(Found::Nobody)), LostData),
        (called(Some(Found::Caller)), Forked),
        (Contact::Probed, Forked),
    ] {
        let (mut case, earlier) = (Case::new(), start(5, 7));
        case.seen.process.incarnation = Some(earlier);
        case.seen.process.joined = Some(Index(10));
        assert_eq!(case.judge(), (Accepted, None));
        case.publish(3, start(6, 8));
        case.seen.contact = contact;
        assert_eq!(case.judge(), (expected, None), "{contact:?}");
        assert_eq!(case.core.is_forked(PEER, earlier), expected == Forked);
    }
}

#[test]
fn terms_are_recorded_from_their_first_entry_and_only_the_current_one_gets_a_leader() {
    let mut core = Case::new().core;
    let term_at = |index| Some(2 + index / 10);
    core.record_terms((0, Index(3)), Term(2), term_at);
    assert!(core.hears_leader(4, start(1, 7)));
    core.record_terms((0, Index(25)), Term(4), term_at);
    let spans = [(2, 3, 9, 0), (3, 10, 19, 0), (4, 20, 25, start(1, 7).mark)];
    assert_eq!(
        core.lineage.spans,
        spans.map(|(term, first, last, leader)| Span::new(term, first, last, leader))
    );
    assert!(core.take_unstored().is_some() && !core.hears_leader(4, start(1, 8)));
    core.record_terms((0, Index(29)), Term(4), term_at);
    assert_eq!(core.take_unstored(), None);
}

#[test]
fn a_process_that_was_restored_from_other_data_is_refused_in_any_term() {
    for (own, theirs, expected) in [
        (7, 7, Accepted),
        (7, 0, Accepted),
        (0, 8, Accepted),
        (7, 8, Forked),
    ] {
        let mut case = Case::new();
        case.seen.contact = called(Some(Found::Caller));
        case.core.lineage.extend(Span::new(1, 4, 4, own));
        (case.claims().fingerprint, case.claims().tip) = (theirs, Some(Span::new(2, 5, 90, 3)));
        assert_eq!(case.judge().0, expected, "{own} {theirs}");
    }
}

#[test]
fn an_accepted_process_is_not_heard_after_a_snapshot_of_other_restored_data() {
    let mut case = Case::new();
    (case.seen.contact, case.claims().fingerprint) = (called(Some(Found::Caller)), 8);
    assert_eq!(case.judge().0, Accepted);
    assert!(case.core.hears(PEER, start(6, 8), NOW_MS));
    let mut source = Lineage::default();
    source.extend(Span::new(1, 4, 4, 7));
    assert!(case.core.adopt(&source, Index(4), Term(1)));
    assert!(!case.core.hears(PEER, start(6, 8), NOW_MS));
}
