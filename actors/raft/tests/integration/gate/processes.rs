//! Which processes of a member a leader listens to.

use super::*;
use rusd_messages::lineage::Admission;
use rusd_messages::vetting::{Contact, Judgement, Process, Sighting};

#[test]
fn a_relayed_proposal_of_an_admitted_member_is_dropped() {
    let (disk, admitted) = (SharedDisk::founded(vec![ME, 0xa2, 0xa3]), PEER_PROCESS);
    disk.lock().lineage.admissions = vec![Admission::new(1, 3, 0xa3, admitted)];
    let mut leader = Node::on(disk, Index(0), 1);
    leader.lead(&[0xa2]);
    let process = Process {
        incarnation: Some(admitted),
        ..Process::default()
    };
    let (member, contact) = (MemberId(0xa3), Contact::Answered(None));
    let seen = Sighting::new(member, process, contact, Index(4), Arc::default(), true);
    assert_eq!(leader.core.judge(&seen), Judgement::Accepted);

    for (from, sender, appended) in [(0xa3, 0xa2, 0), (0xa3, 0xa3, 1), (0xa2, 0xa3, 1)] {
        let before = leader.disk.lock().last();
        let mut proposal = message(MessageType::MsgPropose, from, 0);
        proposal.mut_entries().push_default().data = put(before, 1);
        leader
            .core
            .step(proposal, (MemberId(sender), admitted), None);
        leader.settle();
        let last = leader.disk.lock().last();
        assert_eq!(last - before, appended, "of {from:x} through {sender:x}");
    }
}
