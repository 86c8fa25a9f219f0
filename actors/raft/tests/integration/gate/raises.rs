//! A raise of the revision reaches only the members that apply it.

use super::*;
use rusd_messages::vetting::{Contact, Judgement, Process, Sighting};
use rusd_proto::Incarnation;
use rusd_proto::raise::Raise;

/// It applies a raise. Every other peer of these tests is of an earlier release.
const NEW: u64 = 0xa2;
const OLD: u64 = 0xa3;
const NEW_PROCESS: Incarnation = Incarnation {
    number: 2,
    mark: Incarnation::RAISE_MARK,
};

impl Node {
    fn step_new(&mut self, message: Message) -> Vec<Message> {
        self.core.step(message, (MemberId(NEW), NEW_PROCESS), None);
        self.settle()
    }

    fn propose_raise(&mut self, id: u64, raise: Raise) -> Vec<Message> {
        let (carrier, extension) = raise.entry();
        let carrier = rusd_proto::request::encode(RequestId(id), carrier);
        let data = [&carrier[..], &extension].concat();
        self.core.propose(Propose {
            id: RequestId(id),
            data: data.into(),
            only_in_term: None,
            reply: Reply::ignored(),
        });
        self.settle()
    }
}

const RAISE: Raise = Raise {
    from: 1,
    to: 100,
    compacts: true,
};

fn with_entries(sent: &[Message]) -> Vec<u64> {
    Vec::from_iter(
        sent.iter()
            .filter(|it| !it.entries.is_empty())
            .map(|it| it.to),
    )
}

#[test]
fn an_earlier_release_gets_a_snapshot_in_place_of_a_raise() {
    let mut node = Node::new(&[ME, NEW, OLD], 1);
    let term = node.lead(&[NEW, OLD]);
    let process = Process {
        incarnation: Some(NEW_PROCESS),
        ..Process::default()
    };
    let (member, contact) = (MemberId(NEW), Contact::Answered(None));
    let seen = Sighting::new(member, process, contact, Index(4), Arc::default(), true);
    assert_eq!(node.core.judge(&seen), Judgement::Accepted);
    node.step_new(message(MessageType::MsgHeartbeatResponse, NEW, term));
    let sent = node.propose_raise(1, RAISE);
    assert_eq!(with_entries(&sent), [NEW]);
    assert!(of_type(&sent, MessageType::MsgSnapshot).is_empty());

    let raise = node.disk.lock().last();
    node.step_new(acknowledgement(NEW, term, raise));
    let mut rejection = acknowledgement(OLD, term, raise);
    (rejection.reject, rejection.reject_hint) = (true, raise - 1);
    let sent = node.step(rejection);
    assert!(with_entries(&sent).is_empty());
    let snapshots = of_type(&sent, MessageType::MsgSnapshot);
    let snapshots = snapshots
        .iter()
        .map(|it| (it.to, it.get_snapshot().get_metadata().index));
    assert_eq!(Vec::from_iter(snapshots), [(OLD, raise)]);
}

#[test]
fn a_leader_of_an_earlier_release_is_sent_only_the_entry_that_skips_the_raise() {
    let mut node = Node::new(&[ME, NEW, OLD], 1);
    node.step(message(MessageType::MsgHeartbeat, OLD, 2));
    assert!(with_entries(&node.propose_raise(1, RAISE)).is_empty());
    assert_eq!(with_entries(&node.propose_raise(2, Raise::SKIP)), [OLD]);
}
