//! The parts of `server/peer/src/vetting.rs` that are the same in each simulated transport.

use crate::random::Random;
use rusd_messages::vetting::Process;
use rusd_messages::{MemberId, MemberStatus};
use rusd_proto::Incarnation;
use rusd_raft::vetting::VettingConfig;

/// Counts a new start in the stored incarnation.
pub fn next_start(stored: &mut Incarnation, random: &mut Random) -> VettingConfig {
    let mut config = VettingConfig {
        incarnation: Incarnation {
            number: stored.number + 1,
            mark: Incarnation::ADMISSION_MARK | random.within(0..1 << 32),
        },
        ..VettingConfig::default()
    };
    config.previous = Some(std::mem::replace(stored, config.incarnation));
    config
}

/// What a process states about itself in each request and response.
pub fn describe(incarnation: Incarnation, status: &MemberStatus) -> Process {
    Process {
        incarnation: Some(incarnation),
        claims: status.raft.vetted.read(|it| it.claims),
        applied: Some(status.raft.applied()),
        joined: status.joined.get(),
        log_end: status.raft.log_end.get(),
        ..Process::default()
    }
}

/// Whether an open stream from a process must end.
pub fn excludes(status: &MemberStatus, member: MemberId, process: Incarnation) -> bool {
    let excluded = status.raft.vetted.read(|it| it.excludes(member, process));
    excluded.is_some()
}
