//! Decides from the listings of its archive whether a starting member waits for a [`Successor`].

use rusd_backup_archive::Successor;

/// A store's clock has whole seconds.
const CLOCK_RESOLUTION_MS: u64 = 1_000;

/// What the member does after a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterListing {
    /// It serves and uploads.
    Start,
    /// It names this successor, and lists again after so many milliseconds.
    ListAgain(Successor, u64),
    /// It waits until it is restarted, or its cluster serves.
    Wait,
}

impl AfterListing {
    /// `has_waited` says whether an earlier listing has found a successor.
    ///
    /// A successor that has not uploaded since the first listing was already stopped. One that has holds the member
    /// back for good, because a later silence may be an outage.
    pub fn of<E>(listing: &Result<Option<Successor>, E>, has_waited: bool) -> Self {
        match (listing, has_waited) {
            (Ok(None), _) | (Err(_), false) => Self::Start,
            (Ok(Some(it)), false) => {
                Self::ListAgain(*it, it.live_for_ms.saturating_add(CLOCK_RESOLUTION_MS))
            }
            (_, true) => Self::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AfterListing::{self, ListAgain, Start, Wait};
    use super::Successor;

    #[test]
    fn only_a_successor_that_may_still_run_holds_the_member_back() {
        let live = Successor {
            timeline: 2,
            cluster: 0xa,
            member: 1,
            follows: 1,
            live_for_ms: 125_000,
        };
        for (listing, first, second) in [
            (Ok(None), Start, Start),
            (Err("down"), Start, Wait),
            (Ok(Some(live)), ListAgain(live, 126_000), Wait),
        ] {
            let steps = [false, true].map(|it| AfterListing::of(&listing, it));
            assert_eq!(steps, [first, second], "{listing:?}");
        }
    }
}
