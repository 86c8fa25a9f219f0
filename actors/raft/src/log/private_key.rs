//! The key with which the member signs its requests to peers.

use super::state::PRIVATE_KEY_KEY;
use super::{Append, Log, LogError, REGION};

impl Log {
    /// None until a start has stored one.
    pub fn private_key(&self) -> Option<[u8; 32]> {
        self.engine.get(REGION, PRIVATE_KEY_KEY)?.try_into().ok()
    }

    /// The stored key. Without one, it stores and syncs `fresh`. Call it after [`Log::begin_incarnation`].
    pub fn private_key_or(&self, fresh: [u8; 32]) -> Result<[u8; 32], LogError> {
        if let Some(stored) = self.private_key() {
            return Ok(stored);
        }
        let append = Append {
            vote: Some(self.vote),
            must_sync: true,
            ..Append::default()
        };
        let note = (PRIVATE_KEY_KEY, fresh.to_vec());
        self.writer().write_notes(&append, &[note]).map(|()| fresh)
    }
}
