//! Alarms: conditions raised for a member, that stay until they are disarmed (M-01).
//!
//! They take effect in log order: an entry behind the one that raises an alarm feels it, on every member alike.
//! Stored in the alarm tree as etcd stores them: the marshalled `AlarmMember` is the key, the value is empty.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use prost::Message;
use rusd_proto::EtcdError;
use rusd_proto::apply_mode::{ApplyMode, Quirk};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{AlarmMember, AlarmType, InternalRaftRequest};
use rusd_storage::engine::{Direction, Engine, Tally, Tree, WriteBatch};

use crate::error::StateError;
use crate::kv::quota;

/// With so many raised, only members may raise more. Clients may raise alarms of any id, as with etcd, and each is
/// kept, listed in every status and shown in a metric.
pub(crate) const ALARMS_MAX: usize = 1024;

/// Whether a client's request may be proposed. What is in the log is applied whatever it is, as members of etcd do.
pub fn validate(
    request: &pb::AlarmRequest,
    raised: &[AlarmMember],
    of_member: bool,
) -> Result<(), EtcdError> {
    let is_it =
        |old: &AlarmMember| (old.member_id, old.alarm) == (request.member_id, request.alarm);
    if request.action != AlarmAction::Activate as i32 || raised.iter().any(is_it) {
        return Ok(());
    }
    AlarmType::try_from(request.alarm).map_err(|_| EtcdError::UnknownAlarm)?;
    match of_member || raised.len() < ALARMS_MAX {
        true => Ok(()),
        false => Err(EtcdError::TooManyAlarms),
    }
}

/// The raised alarms.
#[derive(Debug, Default)]
pub struct Alarms {
    /// Kind and member, so that lists come out the same everywhere.
    raised: BTreeSet<(i32, u64)>,
}

impl Alarms {
    /// The raised alarms of a kind; all of them for `AlarmType::None`.
    pub fn list(&self, kind: i32) -> Vec<AlarmMember> {
        self.raised
            .iter()
            .filter(|&&(raised, _)| kind == AlarmType::None as i32 || raised == kind)
            .map(|&(alarm, member_id)| AlarmMember { member_id, alarm })
            .collect()
    }

    /// Whether any member has raised an alarm of this kind.
    pub fn has(&self, kind: AlarmType) -> bool {
        !self.raised.is_empty()
            && self
                .raised
                .range((kind as i32, 0)..=(kind as i32, u64::MAX))
                .next()
                .is_some()
    }

    /// What all records add up to.
    pub(crate) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for alarm in self.list(AlarmType::None as i32) {
            tally.add(&Tree::Alarm.key(&alarm.encode_to_vec()), b"");
        }
        tally
    }

    /// What the raised alarms say to a request: CORRUPT stops everything on keys and leases, NOSPACE what takes
    /// space.
    pub(crate) fn admit(
        &self,
        request: &InternalRaftRequest,
        mode: ApplyMode,
    ) -> Result<(), EtcdError> {
        if self.raised.is_empty() {
            return Ok(());
        }
        let touches_data = request.put.is_some()
            || request.delete_range.is_some()
            || request.txn.is_some()
            || request.compaction.is_some()
            || request.lease_grant.is_some()
            || request.lease_revoke.is_some();
        if touches_data && self.has(AlarmType::Corrupt) {
            return Err(EtcdError::Corrupt);
        }
        let has_put = |txn: &pb::TxnRequest| match mode.has(Quirk::NestedPutIgnoresNospace) {
            true => {
                let mut operations = txn.success.iter().chain(&txn.failure);
                operations.any(|it| matches!(it.request, Some(Request::RequestPut(_))))
            }
            false => quota::txn_cost(txn) > 0,
        };
        let takes_space = request.put.is_some()
            || request.lease_grant.is_some()
            || request.txn.as_ref().is_some_and(has_put);
        if takes_space && self.has(AlarmType::Nospace) {
            return Err(EtcdError::NoSpace);
        }
        Ok(())
    }

    /// Carries out an alarm request; the alarms of the reply, and whether anything changed.
    pub(crate) fn apply(
        &mut self,
        request: &pb::AlarmRequest,
        batch: &mut WriteBatch,
    ) -> (Vec<AlarmMember>, bool) {
        let alarm = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let place = (alarm.alarm, alarm.member_id);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => (self.list(request.alarm), false),
            Ok(AlarmAction::Activate) if alarm.alarm != AlarmType::None as i32 => {
                let is_new = self.raised.insert(place);
                if is_new {
                    batch.put(Tree::Alarm.key(&alarm.encode_to_vec()), Vec::new());
                }
                (vec![alarm], is_new)
            }
            Ok(AlarmAction::Deactivate) if self.raised.remove(&place) => {
                batch.delete(Tree::Alarm.key(&alarm.encode_to_vec()));
                (vec![alarm], true)
            }
            _ => (Vec::new(), false),
        }
    }

    /// Panics if an alarm of no kind is raised.
    pub(crate) fn check(&self) {
        assert!(!self.has(AlarmType::None), "an alarm of no kind is raised");
    }

    pub(crate) fn load(engine: &dyn Engine) -> Result<Self, StateError> {
        let mut alarms = Self::default();
        let mut failure = None;
        let (start, end) = Tree::Alarm.range();
        engine.scan(
            &start,
            &end,
            Direction::Forward,
            &mut |key, _| match AlarmMember::decode(key.get(1..).unwrap_or_default()) {
                Ok(alarm) => {
                    alarms.raised.insert((alarm.alarm, alarm.member_id));
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    failure = Some(StateError::Damaged {
                        tree: "alarm",
                        reason: error.to_string(),
                    });
                    ControlFlow::Break(())
                }
            },
        )?;
        match failure {
            Some(failure) => Err(failure),
            None => Ok(alarms),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn request(action: AlarmAction, member_id: u64) -> pb::AlarmRequest {
        pb::AlarmRequest {
            action: action as i32,
            member_id,
            alarm: AlarmType::Nospace as i32,
        }
    }

    #[test]
    fn m_01_alarms_of_invented_ids_are_bounded_and_those_of_members_are_not() {
        let alarm = AlarmType::Nospace as i32;
        let raised: Vec<_> = (0..ALARMS_MAX as u64)
            .map(|member_id| AlarmMember { member_id, alarm })
            .collect();
        let another = request(AlarmAction::Activate, u64::MAX);
        assert_eq!(
            validate(&another, &raised, false),
            Err(EtcdError::TooManyAlarms)
        );
        assert_eq!(validate(&another, &raised, true), Ok(()));
        assert_eq!(validate(&another, &raised[1..], false), Ok(()));
        for action in [AlarmAction::Activate, AlarmAction::Deactivate] {
            assert_eq!(validate(&request(action, 0), &raised, false), Ok(()));
        }
        let unknown = pb::AlarmRequest {
            alarm: 7,
            ..another
        };
        assert_eq!(validate(&unknown, &[], true), Err(EtcdError::UnknownAlarm));
    }
}
