//! The core of `--initial-root-password-file`: what a member must do before it serves clients.
//!
//! ```text
//!   never written --AddRoot--> auth revision 2 --GrantRole--> auth revision 3 --Enable--> enabled
//! ```
//!
//! Each step follows from the replicated state alone, and changes nothing if it is applied twice. So any number of
//! members can take the steps at once, and any member continues after a crash.
//! `docs/dev/first-login.md` has the reasons.

mod password;
#[cfg(test)]
mod tests;

pub use password::{RootPassword, is_initial_hash};

use bytes::Bytes;

/// What a member has applied.
#[derive(Clone, Default)]
pub struct Facts {
    /// Whether this includes all that was committed when the member last read or proposed.
    pub is_current: bool,
    /// Whether no key was ever written. A backup or a copy can be made before the first step.
    pub never_had_keys: bool,
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// 1, plus the changes of users and roles. `auth disable` counts, and `auth enable` does not.
    pub auth_revision: u64,
    /// The hash of root's password, if that user exists.
    pub root_hash: Option<Bytes>,
    /// Whether the user root has the role root.
    pub root_has_role: bool,
}

/// What a member does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Serve clients. They must log in.
    Serve,
    /// Serve clients without a login. The store is in use, and stays as it is.
    ServeOpen,
    /// Make a linearizable read.
    Read,
    /// Propose the user root, with the password.
    AddRoot,
    /// Propose its role.
    GrantRole,
    /// Propose that authentication is enabled.
    Enable,
    /// Exit, because the password is needed and unknown.
    Refuse,
}

/// Chooses the next step. `password` is None if the file is unusable. This may take the time of one bcrypt hash.
///
/// A store that is in use never becomes new again. So only a proposal or a refusal needs current facts.
pub fn next_step(facts: &Facts, password: Option<&RootPassword>) -> Step {
    let step = match (facts.auth_revision, &facts.root_hash, facts.root_has_role) {
        _ if facts.is_enabled => return Step::Serve,
        (1, None, _) => Step::AddRoot,
        (2, Some(_), false) => Step::GrantRole,
        (3, Some(_), true) => Step::Enable,
        _ => return Step::ServeOpen,
    };
    let is_begun = facts.root_hash.as_deref().is_some_and(is_initial_hash);
    match (&facts.root_hash, password) {
        _ if !is_begun && !facts.never_had_keys => Step::ServeOpen,
        _ if !facts.is_current => Step::Read,
        // Whichever file that password came from, giving up would leave the cluster open.
        _ if is_begun => step,
        (_, None) => Step::Refuse,
        // An operator has added root, with another password.
        (Some(hash), Some(password)) if !password.matches(hash) => Step::ServeOpen,
        _ => step,
    }
}
