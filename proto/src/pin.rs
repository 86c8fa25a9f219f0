//! The public key that a member publishes with each start.

use crate::ids::MemberId;
use crate::membershippb::Pin;

impl Pin {
    /// None if the key has another length than one of Ed25519.
    pub fn public_key(&self) -> Option<[u8; 32]> {
        self.key[..].try_into().ok()
    }

    /// The signature by which the pin's member knows `peer`.
    pub fn introduction_of(&self, peer: MemberId) -> Option<&[u8]> {
        let found = self.introductions.iter().find(|it| it.member == peer.0);
        found.map(|it| &it.signature[..])
    }
}
