//! A member whose log is marked as a copy. Its own log ends at entry 3 of term 1.

use super::*;
use MessageType::*;
use rusd_messages::vetting::{Contact, Judgement, LogEnd, Process, Sighting};

const BEHIND: u64 = 0xa2;
const OLD_LEADER: u64 = 0xa3;

fn marked() -> Node {
    let disk = SharedDisk::founded(vec![ME, BEHIND, OLD_LEADER]);
    disk.lock().lineage.copy = Some(7);
    Node::on(disk, Index(0), 1)
}

impl Node {
    fn hear_report(&mut self, member: u64, term: u64, last: (u64, u64)) {
        let process = Process {
            incarnation: Some(PEER_PROCESS),
            log_end: Some(LogEnd { term, last }),
            ..Process::default()
        };
        let (member, contact) = (MemberId(member), Contact::Answered(None));
        let seen = Sighting::new(member, process, contact, Index(3), Arc::default(), false);
        assert_eq!(self.core.judge(&seen), Judgement::Accepted);
    }

    fn grants(&mut self, kind: MessageType, from: u64, term: u64, last: (u64, u64)) -> bool {
        let mut request = message(kind, from, term);
        (request.log_term, request.index) = last;
        self.step(request).iter().any(|it| !it.reject)
    }

    fn stays_silent(&mut self) -> bool {
        (0..50).all(|_| self.tick().is_empty())
    }

    /// The unreported voters, and those with a newer log.
    fn waits_for(&self) -> Option<[Vec<u64>; 2]> {
        let wait = self.status.raft.vetted.read(|it| it.copy.clone())?;
        Some([wait.unreported, wait.newest].map(|it| it.iter().map(|it| it.0).collect()))
    }

    /// Sends one entry of term 2, and returns the acknowledged index.
    fn acknowledges(&mut self, index: u64, commit: u64) -> u64 {
        let mut append = message(MsgAppend, OLD_LEADER, 2);
        (append.index, append.commit) = (index - 1, commit);
        append.log_term = if index == 4 { 1 } else { 2 };
        let entry = append.mut_entries().push_default();
        (entry.term, entry.index) = (2, index);
        self.step(append).pop().unwrap().index
    }

    fn confirms_a_read(&mut self) -> bool {
        let mut heartbeat = message(MsgHeartbeat, OLD_LEADER, 2);
        heartbeat.context = vec![1; 24].into();
        !self.step(heartbeat).pop().unwrap().context.is_empty()
    }
}

#[test]
fn it_supports_only_the_newest_log_when_the_old_leader_reports_last() {
    let mut node = marked();
    node.hear_report(BEHIND, 2, (2, 5));
    assert_eq!(node.waits_for(), Some([vec![OLD_LEADER], vec![]]));
    assert!(!node.grants(MsgRequestPreVote, BEHIND, 3, (2, 5)));
    assert!(!node.grants(MsgRequestVote, BEHIND, 3, (2, 5)));
    assert!(node.stays_silent());

    node.hear_report(OLD_LEADER, 4, (2, 9));
    assert_eq!(node.waits_for(), Some([vec![], vec![OLD_LEADER]]));
    assert!(node.stays_silent());
    assert_eq!(node.status.raft.term().0, 4);
    assert!(!node.grants(MsgRequestVote, OLD_LEADER, 4, (2, 9)));
    assert!(!node.grants(MsgRequestPreVote, BEHIND, 5, (2, 8)));
    assert!(!node.grants(MsgRequestVote, BEHIND, 5, (2, 8)));
    assert!(node.grants(MsgRequestVote, OLD_LEADER, 5, (2, 9)));
}

#[test]
fn it_campaigns_once_no_reported_log_is_newer() {
    let mut node = marked();
    node.hear_report(BEHIND, 1, (1, 3));
    node.hear_report(OLD_LEADER, 1, (1, 4));
    assert!(node.stays_silent());
    // That member has crashed before it had synced its last entry.
    node.hear_report(OLD_LEADER, 1, (1, 3));
    assert!(!node.stays_silent());
}

#[test]
fn a_peer_without_the_header_reports_by_its_vote_requests() {
    let mut node = marked();
    assert!(!node.grants(MsgRequestPreVote, BEHIND, 3, (2, 5)));
    assert!(node.grants(MsgRequestPreVote, OLD_LEADER, 3, (2, 9)));
    assert!(!node.grants(MsgRequestPreVote, BEHIND, 3, (2, 5)));
    assert!(node.grants(MsgRequestVote, OLD_LEADER, 3, (2, 9)));
}

#[test]
fn it_adds_to_no_quorum_before_the_last_report() {
    let mut node = marked();
    assert_eq!([node.acknowledges(4, 3), node.acknowledges(5, 4)], [3, 4]);
    assert!(!node.confirms_a_read());
    node.hear_report(BEHIND, 2, (2, 4));
    assert_eq!(node.acknowledges(6, 4), 6);
    assert!(node.confirms_a_read());
}

#[test]
fn the_mark_survives_a_restart_and_ends_with_the_committed_start() {
    let mut node = marked();
    node.acknowledges(4, 4);
    let mut node = Node::on(node.disk, Index(0), 2);
    assert!(node.stays_silent());
    Writer::of(&node.status.joined).set_once(Index(4));
    node.tick();
    assert_eq!(node.waits_for(), None);
    assert!(!Node::on(node.disk, Index(0), 3).stays_silent());
}
