//! What becomes of etcd's WAL, and which directories are refused.

use super::*;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest};
use rusd_proto::ids::{MemberId, RequestId};

const V: &str = "3.6.0";

pub(super) fn change(index: u64, id: u64, change: Change) -> Entry {
    let id = MemberId(id);
    let data = ConfChange { id, change }.encode(RequestId(index));
    entry(index, 1, EntryType::EntryConfChange, data)
}

/// The hard state, the truncation point, and the term of each entry.
fn summary(dir: &DataDir) -> String {
    let log = log_of(dir);
    let truncated = log.truncated();
    let entries = log.entries_after(Index(truncated.index)).unwrap();
    let terms: String = entries
        .iter()
        .map(|entry| entry.term.0.to_string())
        .collect();
    let vote = log.into_tail().vote();
    format!(
        "term {} vote {:x} commit {} after {}/{}: {terms}",
        vote.term, vote.vote, vote.commit, truncated.index, truncated.term
    )
}

pub(super) fn assert_refused(etcd: &Etcd, reason: &str) {
    let before = tree(etcd.dir.path());
    let error = etcd.adopt(&[]).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
    assert_eq!(tree(etcd.dir.path()), before);
}

#[test]
fn the_vote_and_uncommitted_entries_are_kept_and_not_applied() {
    let mut etcd = Etcd::with(&history(V, 5));
    etcd.append(&puts(6..=9, 2)).hard_state(2, 0, 6).cut();
    let learner = change(8, 0xb2, Change::add(member(0xb2, true)));
    let tail = [puts(7..=7, 3), vec![Entry { term: 3, ..learner }]].concat();
    etcd.append(&tail).hard_state(4, 0xb2, 6);
    let dir = etcd.adopt(&[]).unwrap();
    assert_eq!(summary(&dir), "term 4 vote b2 commit 6 after 1/1: 1111233");
    assert!(has_state(&dir, &history(V, 5)));
    let log = log_of(&dir);
    let identity = log.identity().unwrap();
    assert_eq!((identity.cluster.0, identity.member.0), (CLUSTER, MEMBER));
    assert_eq!(log.entries_after(Index(7)).unwrap()[0].data, tail[1].data);
    let tail = log.into_tail();
    assert_eq!((tail.vote().last_conf_change, tail.conf().index), (8, 5));
}

#[test]
fn the_backend_may_be_ahead_of_the_commit_index_and_followers_find_applied_entries() {
    let mut etcd = Etcd::with(&history(V, 5));
    etcd.append(&puts(6..=10, 1)).backend("db", &history(V, 9));
    let dir = etcd.adopt(&["--snapshot-catchup-entries=3"]).unwrap();
    assert_eq!(summary(&dir), "term 1 vote a1 commit 9 after 6/1: 1111");
}

#[test]
fn a_torn_tail_is_dropped_and_an_entry_raises_the_term() {
    let mut etcd = Etcd::with(&history(V, 5));
    etcd.append(&puts(6..=7, 2)).hard_state(2, 0xb2, 7);
    let mut bytes = etcd.files[0].clone();
    let torn = bytes.len() - 1500;
    bytes[torn..].fill(0);
    fs::write(etcd.wal_file(), bytes).unwrap();
    let dir = etcd.adopt(&[]).unwrap();
    assert_eq!(summary(&dir), "term 2 vote 0 commit 5 after 1/1: 11112");
}

#[test]
fn a_zeroed_length_in_front_of_intact_records_is_not_a_torn_tail() {
    let mut etcd = Etcd::with(&history(V, 5));
    let at = etcd.files[0].len();
    etcd.append(&puts(6..=7, 2)).hard_state(2, 0xb2, 7);
    let mut bytes = etcd.files[0].clone();
    bytes[at..at + 8].fill(0);
    fs::write(etcd.wal_file(), bytes).unwrap();
    assert_refused(&etcd, &format!("at byte {at}"));
}

#[test]
fn a_format_file_beside_the_data_of_etcd_is_refused() {
    let etcd = Etcd::with(&history(V, 5));
    fs::write(etcd.layout.member.join(FORMAT_FILE), crate::layout::FORMAT).unwrap();
    assert_refused(&etcd, "FORMAT lies beside etcd's data");
}

#[test]
fn a_received_snapshot_replaces_the_log_and_the_backend() {
    let leader = [history(V, 5), puts(6..=8, 3)].concat();
    // The old log ends before the snapshot, at it with another term, or beyond it.
    for stale in [6, 8, 12] {
        for (name, later) in [("db", 0), ("0000000000000008.snap.db", 0), ("db", 2)] {
            let mut etcd = Etcd::with(&history(V, 5));
            etcd.append(&puts(6..=stale, 2)).snapshot(&leader);
            etcd.append(&puts(9..=8 + later, 3)).hard_state(3, 0, 8);
            let dir = etcd.backend(name, &leader).adopt(&[]).unwrap();
            let terms = "3".repeat(later as usize);
            let expected = format!("term 3 vote 0 commit 8 after 8/3: {terms}");
            assert_eq!(summary(&dir), expected, "{stale} {name}");
            assert!(has_state(&dir, &leader));
        }
    }
}

#[test]
fn entries_that_an_older_snapshot_replaced_are_not_kept_for_followers() {
    let leader = [history(V, 5), puts(6..=10, 3)].concat();
    let mut etcd = Etcd::with(&history(V, 5));
    etcd.append(&puts(6..=8, 2)).snapshot(&leader[..8]);
    etcd.append(&leader[8..]).hard_state(3, 0, 10);
    let dir = etcd.snapshot(&leader).backend("db", &leader).adopt(&[]);
    assert_eq!(
        summary(&dir.unwrap()),
        "term 3 vote 0 commit 10 after 8/3: 33"
    );
}

#[test]
fn a_snapshot_without_its_hard_state_is_ignored() {
    let leader = [history(V, 5), puts(6..=8, 3)].concat();
    let mut etcd = Etcd::with(&history(V, 5));
    etcd.backend("0000000000000008.snap.db", &leader);
    let dir = etcd.snapshot(&leader).adopt(&[]).unwrap();
    assert_eq!(summary(&dir), "term 1 vote a1 commit 5 after 1/1: 1111");
    assert!(has_state(&dir, &history(V, 5)));
}

#[test]
fn purged_files_are_not_needed_but_a_missing_one_is_refused() {
    for (missing, is_purged) in [(0, true), (1, false)] {
        let mut etcd = Etcd::with(&history(V, 5));
        etcd.cut().append(&puts(6..=7, 1)).snapshot(&history(V, 7));
        etcd.cut().append(&puts(8..=8, 1)).hard_state(1, 0, 8);
        etcd.backend("db", &history(V, 7));
        let places = places(&etcd.layout);
        fs::remove_file(places.wal.join(&wal_names(&places).unwrap()[missing])).unwrap();
        if is_purged {
            let dir = etcd.adopt(&[]).unwrap();
            assert_eq!(summary(&dir), "term 1 vote 0 commit 8 after 6/1: 11");
        } else {
            assert_refused(&etcd, "is damaged in");
        }
    }
}

#[test]
fn a_wal_that_does_not_fit_the_backend_is_refused() {
    let new = || Etcd::with(&history(V, 5));
    assert_refused(new().backend("db", &history(V, 6)), "lacks entry 6");
    assert_refused(new().append(&puts(8..=8, 1)), "lacks entry 5");
    assert_refused(new().append(&puts(5..=5, 2)), "has term 2 at entry 5");
    assert_refused(new().hard_state(1, 0, 6), "entry 6 is committed");
    let mut received = new();
    received.snapshot(&history(V, 8)).hard_state(1, 0, 8);
    assert_refused(&received, "0000000000000008.snap.db cannot be opened");
    assert_refused(new().record(1, numbers(&[7, CLUSTER])), "is damaged in");
    let unknown = entry(6, 1, EntryType::EntryNormal, vec![0xff]);
    assert_refused(new().append(&[unknown]), "cannot apply entry 6");
}

#[test]
fn a_member_that_cannot_continue_is_refused() {
    assert_refused(&Etcd::with(&history("3.4.0", 5)), "rusd adopts 3.5 to 3.7");
    assert_refused(&Etcd::with(&history(V, 5)[..1]), "no cluster version yet");
    let other = change(6, 0xb2, Change::add(member(0xb2, false)));
    let removal = change(7, MEMBER, Change::Remove);
    let removed = [history(V, 5), vec![other, removal]].concat();
    assert_refused(&Etcd::with(&removed), "member a1 has been removed");
}

#[test]
fn a_backend_that_lacks_a_revision_is_refused() {
    let etcd = Etcd::with(&history(V, 6));
    let (db, mut bytes) = (places(&etcd.layout).db(), image(&applied(&history(V, 6))));
    let key = [&3u64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let at = bytes.windows(17).position(|found| found == key).unwrap();
    bytes[at + 16] = 1;
    fs::write(db, bytes).unwrap();
    assert_refused(&etcd, "are missing");
}

#[test]
fn a_stale_members_table_gives_way_to_the_v2_store() {
    let learner = change(6, 0xb2, Change::add(member(0xb2, true)));
    let with = |last| [history("3.5.0", 5), vec![learner.clone(), last]].concat();
    let stale = with(entry(7, 1, EntryType::EntryNormal, Vec::new()));
    for last in [Change::Promote, Change::Remove] {
        let real = with(change(7, 0xb2, last));
        let new = |v2_store: &[Entry]| {
            let mut etcd = Etcd::with(&real);
            let file = places(&etcd.layout)
                .snap
                .join("0000000000000001-0000000000000007.snap");
            etcd.snapshot(&real).backend("db", &stale);
            let content = match v2_store {
                [] => b"damaged".to_vec(),
                _ => rusd_etcd_files::wal::snap_file(&export(&applied(v2_store)).description()).1,
            };
            fs::write(file, content).unwrap();
            etcd
        };
        let differs = "the voters [a1] and the learners [b2], but Raft has";
        assert_refused(&new(&stale), differs);
        // The WAL alone gives the same store as an intact file.
        for v2_store in [&real[..], &[]] {
            assert!(has_state(&new(v2_store).adopt(&[]).unwrap(), &real));
        }
    }
}

#[test]
fn a_learner_that_etcd_lists_as_a_voter_stays_a_learner() {
    let added = |is_learner| change(6, 0xb2, Change::add(member(0xb2, is_learner)));
    let [real, listed] = [true, false].map(|flag| [history(V, 5), vec![added(flag)]].concat());
    let mut etcd = Etcd::with(&real);
    let dir = etcd
        .snapshot(&real)
        .backend("db", &listed)
        .adopt(&[])
        .unwrap();
    assert_eq!(log_of(&dir).into_tail().conf().state.learners, [0xb2]);
    let opened = open_live(
        &dir.store,
        &EngineOptions::new(rusd_storage::engine::EngineKind::FOR_NEW_DATA),
    );
    let machine = opened.unwrap().unwrap().machine;
    assert!(!machine.members().list()[1].is_learner);
    assert!(machine.members().configuration()[1].is_learner);
}

#[test]
fn a_lease_keeps_its_checkpointed_ttl() {
    let grant = InternalRaftRequest {
        lease_grant: Some(LeaseGrantRequest { id: 9, ttl: 7200 }),
        ..InternalRaftRequest::default()
    };
    let checkpoints = vec![LeaseCheckpoint {
        id: 9,
        remaining_ttl: 600,
    }];
    let checkpoint = InternalRaftRequest {
        lease_checkpoint: Some(LeaseCheckpointRequest { checkpoints }),
        ..InternalRaftRequest::default()
    };
    let leased = vec![request(6, 1, grant), request(7, 1, checkpoint)];
    let entries = [history(V, 5), leased].concat();
    assert!(has_state(
        &Etcd::with(&entries).adopt(&[]).unwrap(),
        &entries
    ));
}

#[test]
fn peers_accept_a_member_that_is_adopted_again_and_refuse_a_stale_copy() {
    let start = |last, reverted: Option<rusd_proto::Incarnation>| {
        let etcd = Etcd::with(&history(V, last));
        if let Some(reverted) = reverted {
            let path = etcd.layout.member.join("INCARNATION");
            fs::write(path, format!("{reverted}\n")).unwrap();
        }
        let dir = etcd.adopt(&[]).unwrap();
        log_of(&dir).begin_incarnation(rand::random()).unwrap()
    };
    let known = start(5, None);
    assert!(!start(6, None).has_lost(known));
    assert!(!start(5, Some(known)).has_lost(known));
    assert!(start(5, None).has_lost(known));
    assert!(start(4, None).has_lost(known));
}
