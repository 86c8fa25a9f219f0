//! Whose votes and acknowledgements count. `tests/model-check` checks this rule.

use rusd_messages::Index;
use rusd_messages::lineage::Admission;
use rusd_messages::vetting::Claims;
use rusd_proto::Incarnation;

/// Whether an admission is for this process. Without a copy, each one is for its data.
pub(super) fn names(admission: &Admission, process: Incarnation, claims: &Claims) -> bool {
    claims.has_no_copy || admission.process == process
}

/// Whether an accepted process counts under these admissions of its member, which are ordered newest first.
///
/// An admission excludes every other process as soon as it is appended. It gives its own process a new right only once
/// it is committed. So a quorum without the member commits each change from one process to another.
pub fn counts<'a>(
    admissions: impl IntoIterator<Item = &'a Admission>,
    committed: Index,
    process: Incarnation,
    claims: &Claims,
) -> bool {
    for admission in admissions {
        if claims
            .held
            .is_some_and(|it| (it.term, it.index) >= (admission.term, admission.index))
        {
            return true;
        }
        if !names(admission, process, claims) {
            return false;
        }
        if admission.index <= committed.0 {
            return true;
        }
    }
    true
}
