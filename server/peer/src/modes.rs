//! Refuses the peers that cannot apply the log as this member does. Builds of rusd without apply modes are kept apart
//! from logs and etcd members that need them. While there are quotas or limits, every peer must support them.

use super::handshake::{self, Refusal, refusal};
use super::policy_gate::PolicyGate;
use http::{HeaderMap, StatusCode};
use rusd_messages::MemberId;
use rusd_proto::apply_mode::{ApplyMode, Modes};
use rusd_state::ModeView;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

const NO_MODES: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this cluster's log needs the apply rules of an older etcd patch, which an early rusd 0.1.0 lacks: upgrade \
     that member",
);
pub(super) const UNAWARE_MEMBER: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "a member runs an early rusd 0.1.0, which lacks the apply rules of this etcd patch: upgrade that member, or run \
     the newest etcd patch",
);

/// See the module.
#[derive(Debug, Default)]
pub struct ModeGate {
    view: ModeView,
    pub(super) policies: PolicyGate,
    /// The members whose newest response came from a build without apply modes.
    unaware: Mutex<BTreeSet<MemberId>>,
}

impl ModeGate {
    /// Follows the apply mode in `view`.
    pub fn new(view: ModeView, policies: PolicyGate) -> Self {
        let unaware = Mutex::default();
        Self {
            view,
            policies,
            unaware,
        }
    }

    fn unaware(&self) -> MutexGuard<'_, BTreeSet<MemberId>> {
        self.unaware.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The modes of the applied state.
    pub fn modes(&self) -> Modes {
        **self.view.load()
    }

    /// Whether a peer's build has no apply modes.
    pub fn has_unaware_peer(&self) -> bool {
        !self.unaware().is_empty()
    }

    /// Records the build of a member that this one has dialled, and checks it.
    pub(super) fn dialled(&self, member: MemberId, headers: &HeaderMap) -> Result<(), Refusal> {
        match handshake::lacks_modes(headers) {
            true => self.unaware().insert(member),
            false => self.unaware().remove(&member),
        };
        self.admits(headers)
    }

    /// A member has left.
    pub(super) fn forget(&self, member: MemberId) {
        self.unaware().remove(&member);
    }

    /// Whether the other side can apply the log as this member does.
    pub(super) fn admits(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        self.policies.admits(PolicyGate::support(headers))?;
        let has_quirks = || {
            let mode = handshake::version_text(headers)
                .parse()
                .ok()
                .and_then(ApplyMode::of);
            !handshake::is_rusd(headers) && mode != Some(ApplyMode::NEWEST)
        };
        match self.modes().is_stored() {
            true if handshake::lacks_modes(headers) => Err(NO_MODES),
            false if self.has_unaware_peer() && has_quirks() => Err(UNAWARE_MEMBER),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::release::Release;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        pairs.iter().map(header).collect()
    }

    #[test]
    fn pp_59_an_earlier_build_and_an_older_patch_exclude_each_other() {
        let earlier = headers(&[("x-rusd-peer", "1; max-learners=1")]);
        let [old, new] = ["3.6.5", "3.6.14"].map(|it| headers(&[("x-server-version", it)]));
        let gate = ModeGate::default();
        assert_eq!(gate.dialled(MemberId(2), &earlier), Ok(()));
        assert_eq!(
            (gate.admits(&old), gate.admits(&new)),
            (Err(UNAWARE_MEMBER), Ok(()))
        );
        gate.forget(MemberId(2));
        assert_eq!(gate.admits(&old), Ok(()));

        let mode = ApplyMode::of(Release::v3(6, 5)).unwrap();
        gate.view.store(Modes::constant(mode).into());
        assert_eq!(gate.dialled(MemberId(2), &earlier), Err(NO_MODES));
        assert_eq!(gate.admits(&old), Ok(()));
    }
}
