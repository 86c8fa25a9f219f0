//! The report that each member sends to each peer about its own health.
//!
//! It travels on the stream of Raft's messages, so its arrival proves that this stream works. Its envelope is a
//! `MsgBeat`, a local message type that etcd ignores.

use crate::MemberId;
use prost::Message as _;
use rusd_proto::quorum::{Condition, STALLED_AFTER_MS};
use rusd_proto::raftpb::Message;
use std::collections::BTreeMap;

const MSG_BEAT: i32 = 1;
/// The envelope's context is this prefix and the encoded report.
const PREFIX: &[u8] = b"health:";
/// A larger report is ignored. This holds the links of two hundred members.
const BYTES_MAX: usize = 16 << 10;

/// See the module.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    /// What rarely changes. A change is sent at once, and wakes the receiver.
    #[prost(message, required, tag = "1")]
    pub summary: Summary,
    /// The sender's applied index.
    #[prost(uint64, tag = "2")]
    pub applied: u64,
    /// The mean duration of its recent syncs. None if there were none.
    #[prost(uint64, optional, tag = "3")]
    pub sync_ms: Option<u64>,
    /// The milliseconds per second for which it has recently waited to run.
    #[prost(uint64, optional, tag = "4")]
    pub delay_ms: Option<u64>,
    /// The sender's clock.
    #[prost(uint64, optional, tag = "5")]
    pub sent_ms: Option<u64>,
    /// For each peer: `sent_ms` of its newest report, plus the time since that report arrived.
    #[prost(btree_map = "fixed64, uint64", tag = "6")]
    pub echoes_ms: BTreeMap<u64, u64>,
    /// The sender's recent round trip to each peer.
    #[prost(btree_map = "fixed64, uint64", tag = "7")]
    pub round_trips_ms: BTreeMap<u64, u64>,
    /// How much of a round trip the sender's own load may explain.
    #[prost(uint64, tag = "8")]
    pub queueing_ms: u64,
    /// The largest snapshot for which it has disk space and memory to spare.
    #[prost(uint64, tag = "9")]
    pub snapshot_room_bytes: u64,
}

/// The part of a [`Report`] that rarely changes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Summary {
    /// The peers whose reports arrive.
    #[prost(fixed64, repeated, tag = "1")]
    pub hears: Vec<u64>,
    /// Those of them that also hear the sender, and the connected peers that do not support reports.
    #[prost(fixed64, repeated, tag = "2")]
    pub linked: Vec<u64>,
    /// The peers with which it has exchanged reports for several seconds, without frequent losses.
    #[prost(fixed64, repeated, tag = "3")]
    pub steady: Vec<u64>,
    /// Whether its disk is short of space.
    #[prost(bool, tag = "4")]
    pub is_short: bool,
    /// Whether it has a slow disk or network, or is starved.
    #[prost(bool, tag = "5")]
    pub is_slow: bool,
    /// Whether it could take over leadership.
    #[prost(bool, tag = "6")]
    pub can_lead: bool,
    /// Whether it has recently given up leadership because it was sick.
    #[prost(bool, tag = "7")]
    pub is_backing_off: bool,
    /// Whether it is a voter that is ready for clients.
    #[prost(bool, tag = "8")]
    pub is_ready: bool,
    /// Its `--leader-priority`.
    #[prost(uint32, tag = "9")]
    pub priority: u32,
    /// Whether its log takes no entries, for lack of space or files. Release 2.0.0 reads this instead of the condition.
    #[prost(bool, tag = "10")]
    pub is_paused: bool,
    /// The number of its [`Condition`]. Read it with [`Report::condition`], because release 2.0.0 sends none.
    #[prost(int32, optional, tag = "11")]
    pub condition_number: Option<i32>,
    /// Whether its process has yet to serve clients. Release 2.0.0 never says so.
    #[prost(bool, tag = "20")]
    pub is_starting: bool,
}

/// How long a report counts. A member sends one each second.
pub fn report_lifetime_ms(election_ms: u64) -> u64 {
    election_ms.max(1_000) * 5 / 2
}

impl Report {
    /// The sender's condition. If the report names none that this release knows, the other fields give it.
    pub fn condition(&self) -> Condition {
        let summary = &self.summary;
        let named = summary.condition_number.map(Condition::try_from);
        match (named, summary.is_paused, summary.is_short) {
            (Some(Ok(condition)), ..) => condition,
            (_, true, true) => Condition::FullDisk,
            (_, true, false) => Condition::MissingFiles,
            // A learner and a member that has yet to join cannot lead either, but they are fit.
            _ if !summary.can_lead && self.sync_ms >= Some(STALLED_AFTER_MS) => Condition::Stalled,
            (_, _, true) => Condition::ShortOfSpace,
            _ => Condition::Fit,
        }
    }

    /// The message that carries this report.
    pub fn envelope(&self, from: MemberId, to: MemberId) -> Message {
        Message {
            r#type: MSG_BEAT,
            from: from.0,
            to: to.0,
            context: [PREFIX, &self.encode_to_vec()].concat().into(),
            ..Message::default()
        }
    }

    /// The report in a message, if it has a valid one.
    pub fn of(message: &Message) -> Option<Self> {
        if message.r#type != MSG_BEAT || message.context.len() > BYTES_MAX {
            return None;
        }
        Self::decode(message.context.strip_prefix(PREFIX)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_without_a_known_condition_gives_it_by_its_other_fields() {
        for (is_paused, is_short, sync_ms, expected) in [
            (false, false, None, Condition::Fit),
            (false, false, Some(1_999), Condition::Fit),
            (false, false, Some(2_000), Condition::Stalled),
            (false, true, None, Condition::ShortOfSpace),
            (true, true, None, Condition::FullDisk),
            (true, false, None, Condition::MissingFiles),
        ] {
            let condition = |condition_number| {
                let summary = Summary {
                    is_paused,
                    is_short,
                    condition_number,
                    ..Summary::default()
                };
                let report = Report {
                    summary,
                    sync_ms,
                    ..Report::default()
                };
                Report::of(&report.envelope(MemberId(1), MemberId(2))).map(|it| it.condition())
            };
            assert_eq!([None, Some(99)].map(condition), [Some(expected); 2]);
            assert_eq!(condition(Some(3)), Some(Condition::Stopping));
        }
    }
}
