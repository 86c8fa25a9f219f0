//! Which point of the archive `--restore-if-empty` restores, and when. The start gate decides whether a cluster may
//! begin empty.

use super::{Autopilot, Effect, RestorePoint, Source};

/// What an archive holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    /// No backup.
    Empty,
    /// A backup, and the store's time of the newest object.
    Backup(RestorePoint, u64),
    /// It is unknown, for this reason.
    Unreadable(String),
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    is_listing: bool,
    asked_ms: u64,
    arrived_ms: u64,
    /// The last listing, when it first arrived, and when it was last requested.
    last: Option<(Listing, u64, u64)>,
    /// Whether it is recent, and no member has had data since.
    is_current: bool,
}

impl Watch {
    pub(super) fn listed(&mut self, listing: Listing, now_ms: u64) {
        let since_ms = self
            .last
            .take()
            .filter(|it| it.0 == listing)
            .map_or(now_ms, |it| it.1);
        self.last = Some((listing, since_ms, self.asked_ms));
        (self.is_listing, self.is_current, self.arrived_ms) = (false, true, now_ms);
    }

    /// A bootstrap needs a new listing.
    pub(super) fn forget(&mut self) {
        self.is_current = false;
    }
}

impl Autopilot {
    pub(super) fn watch_archive(&mut self) {
        let watch = &mut self.archive;
        watch.is_current &=
            watch.is_listing || self.now_ms < watch.arrived_ms + 2 * self.config.timeout_ms;
        let is_due = !watch.is_current || self.now_ms >= watch.asked_ms + self.config.timeout_ms;
        if self.config.restores_after_ms.is_some() && is_due && !watch.is_listing {
            (watch.is_listing, watch.asked_ms) = (true, self.now_ms);
            self.effects.push(Effect::ListArchive);
        }
    }

    /// Only the monotonic clock measures how long the archive has been unchanged.
    pub(super) fn source(&self) -> Result<Source, String> {
        let Some(quiet_ms) = self.config.restores_after_ms else {
            return Ok(Source::Nothing);
        };
        let last = self
            .archive
            .last
            .as_ref()
            .filter(|_| self.archive.is_current);
        match last.ok_or("listing the archive of --backup-url")? {
            (Listing::Empty, ..) => Ok(Source::Nothing),
            (Listing::Unreadable(error), ..) => Err(format!(
                "no member has data, and the archive of --backup-url is unusable: {error}"
            )),
            (Listing::Backup(point, _), since_ms, asked_ms) if *asked_ms >= since_ms + quiet_ms => {
                Ok(Source::Archive(*point))
            }
            _ => Err(format!(
                "the archive may still be written by a running cluster. It is restored once it has been unchanged \
                 for {} s",
                quiet_ms.div_ceil(1000)
            )),
        }
    }
}
