//! Which key counts for a member, and when a member needs none. The [judge](crate::judge) asks this for each caller.

use crate::judge::Hello;
use crate::{MemberId, Published};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::membershippb::Pin;
use std::fmt::Debug;

/// An Ed25519 public key.
pub type PublicKey = [u8; 32];

/// Makes the pin that a member publishes.
pub trait Pinner: Debug + Send + Sync {
    /// The result depends only on the member's key and on `members`.
    fn pin(&self, members: &[Member]) -> Pin;
}

/// A key without its private half introduces no peer.
impl Pinner for PublicKey {
    fn pin(&self, _: &[Member]) -> Pin {
        Pin {
            key: self.to_vec().into(),
            introductions: Vec::new(),
        }
    }
}

/// What the applied state says about a member's key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Recorded {
    /// The member has not published itself.
    #[default]
    Nothing,
    /// It has published itself without a key.
    Keyless,
    /// It has published this key.
    Pinned(PublicKey),
}

impl Recorded {
    /// Of a member, which the state need not list.
    pub fn of(state: &Published, member: MemberId) -> Self {
        let has_published = |it: &Member| it.id == member.0 && !it.client_ur_ls.is_empty();
        match state.pins.get(&member).and_then(Pin::public_key) {
            Some(key) => Self::Pinned(key),
            None if state.members.iter().any(has_published) => Self::Keyless,
            None => Self::Nothing,
        }
    }
}

/// What this member has learned about a peer's key from its own requests. Nothing that a caller sends changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Observed {
    /// The key that the peer has last shown at its recorded URL.
    shown: Option<PublicKey>,
    /// The pin that another member reports for it.
    reported: Option<PublicKey>,
    /// For each of the two streams, whether a process without a key is answering it.
    keyless: [bool; 2],
}

impl Observed {
    /// A response from the peer's recorded URL has shown a key.
    pub fn shows(&mut self, key: PublicKey) {
        (self.shown, self.keyless) = (Some(key), [false; 2]);
    }

    /// Another member, at its recorded URL, has reported the peer's pin. It is outdated while the peer shows no key.
    pub fn is_reported(&mut self, key: PublicKey) {
        self.reported = (!self.keyless.contains(&true)).then_some(key);
    }

    /// A process without a key has answered the dial of a stream, 0 or 1.
    pub fn shows_none(&mut self, stream: usize) {
        (self.shown, self.reported) = (None, None);
        self.keyless[stream % 2] = true;
    }

    /// Takes the response to the dial of a stream to `peer`, from a process of this cluster. An error shows no missing
    /// key, because a proxy may have sent it. So `is_answer` is true only for an open stream, and for the 404 with
    /// which etcd answers a member that it has yet to learn of.
    pub fn dialed(&mut self, stream: usize, peer: MemberId, response: &Hello, is_answer: bool) {
        match response.key.filter(|_| response.member == Some(peer)) {
            Some(key) => self.shows(key),
            None if is_answer && !response.program.is_rusd() => self.shows_none(stream),
            None => self.ended(stream),
        }
    }

    /// That stream has ended, or its dial has failed.
    pub fn ended(&mut self, stream: usize) {
        self.keyless[stream % 2] = false;
    }

    /// Whether the peer runs a program without keys, so that any caller can use its name.
    pub fn is_open(&self, recorded: Recorded) -> bool {
        let has_key = self.shown.or(self.reported).is_some();
        self.keyless.contains(&true) || recorded == Recorded::Keyless && !has_key
    }

    /// Whether a caller may use the peer's name. `signer` is the key whose signature the request has.
    pub fn admits(&self, recorded: Recorded, signer: Option<PublicKey>) -> bool {
        let counts = |key| {
            recorded == Recorded::Pinned(key) || [self.shown, self.reported].contains(&Some(key))
        };
        self.is_open(recorded) || signer.is_some_and(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::Recorded::{Keyless, Nothing, Pinned};
    use super::*;

    const OLD: PublicKey = [1; 32];
    const NEW: PublicKey = [2; 32];
    const OTHER: PublicKey = [3; 32];

    #[test]
    fn a_name_belongs_to_the_pinned_key_and_to_the_one_at_its_url() {
        type History = fn(&mut Observed);
        let rolled_back: History = |it| (it.shows(OLD), it.shows_none(0)).1;
        // The history, the state, and whether the name admits no key, OLD, NEW and OTHER.
        let rows: [(&str, History, Recorded, [u8; 4]); 12] = [
            ("not started", |_| (), Nothing, [0, 0, 0, 0]),
            ("started", |it| it.shows(NEW), Nothing, [0, 0, 1, 0]),
            ("undialable", |_| (), Pinned(OLD), [0, 1, 0, 0]),
            ("lost volume", |it| it.shows(NEW), Pinned(OLD), [0, 1, 1, 0]),
            ("far ahead", |it| it.is_reported(NEW), Nothing, [0, 0, 1, 0]),
            (
                "pin dropped",
                |it| it.is_reported(NEW),
                Keyless,
                [0, 0, 1, 0],
            ),
            ("stopped etcd", |_| (), Keyless, [1, 1, 1, 1]),
            ("joining etcd", |it| it.shows_none(1), Nothing, [1, 1, 1, 1]),
            (
                "etcd that has died before it published",
                |it| (it.shows_none(1), it.ended(1)).1,
                Nothing,
                [0, 0, 0, 0],
            ),
            (
                "upgraded, while a stream of etcd has yet to time out",
                |it| (it.shows_none(0), it.shows(NEW)).1,
                Keyless,
                [0, 0, 1, 0],
            ),
            ("rolled back", rolled_back, Pinned(OLD), [1, 1, 1, 1]),
            (
                "one of two streams has ended",
                |it| (it.shows_none(0), it.shows_none(1), it.ended(0)).2,
                Pinned(OLD),
                [1, 1, 1, 1],
            ),
        ];
        for (case, history, recorded, expected) in rows {
            let mut observed = Observed::default();
            history(&mut observed);
            let signers = [None, Some(OLD), Some(NEW), Some(OTHER)];
            let admitted = signers.map(|it| u8::from(observed.admits(recorded, it)));
            assert_eq!(admitted, expected, "{case}");
        }
    }
}
