//! Simple tokens follow the log.

use super::Core;
use rusd_messages::Index;
use rusd_state::auth::TokenChange;

impl Core {
    pub(super) fn change_tokens(&self, index: Index, change: &TokenChange) {
        match change {
            TokenChange::Issued { user, secret } => {
                self.tokens.issue(index, user, secret, self.now_ms)
            }
            TokenChange::EndedFor(user) => self.tokens.end_for(user),
            TokenChange::SignedOut(number) => self.tokens.sign_out(*number),
            TokenChange::Ended => self.tokens.clear(),
        }
    }
}
