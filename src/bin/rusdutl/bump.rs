//! How far a restore raises the revision, so that clients of the old cluster read again and miss no change.

use crate::Result;
use crate::cli::Args;
use rusd_backup_archive::Archive;
use rusd_proto::ids::ClusterId;
use std::num::NonZeroU64;

/// The default for a snapshot. That for an archive is a multiple of it.
const STEP: u64 = 1_000_000_000;

/// What `--bump-revision` and `--mark-compacted` ask for.
#[derive(Clone, Copy)]
pub enum Bump {
    /// Neither flag is given.
    Default,
    Given(Option<NonZeroU64>),
}

impl Bump {
    pub fn of(args: Args<'_>) -> Result<Self> {
        let amount = args.optional::<u64>("bump-revision").copied();
        let compacts = args.optional::<bool>("mark-compacted").copied();
        if amount.is_none() && compacts.is_none() {
            return Ok(Self::Default);
        }
        let amount = amount.and_then(NonZeroU64::new);
        if amount.is_some() != compacts.unwrap_or(false) {
            // It begins with etcdutl's words.
            return Err("--mark-compacted required if --revision-bump > 0: --mark-compacted and a --bump-revision above \
                        0 go together. Give both, or neither".into());
        }
        Ok(Self::Given(amount))
    }

    /// `discarded` is the number of revisions that are known to have followed the restored one.
    ///
    /// The default passes them by at least half a step. It is rounded, so that all hosts of a cluster compute one
    /// amount even while the old cluster still extends its archive.
    pub fn amount(self, discarded: u64) -> Option<NonZeroU64> {
        match self {
            Self::Default => NonZeroU64::new(
                (discarded.saturating_add(STEP / 2) / STEP + 1).saturating_mul(STEP),
            ),
            Self::Given(amount) => amount,
        }
    }
}

/// How many revisions the archive has after `revision`, also in the timelines of earlier restores.
///
/// The timelines of the cluster `forming` do not count: its first members may upload before the last is restored.
pub fn discarded(archive: &Archive<'_>, revision: i64, forming: Option<ClusterId>) -> Result<u64> {
    let cluster = |timeline| {
        archive
            .lines()
            .claim(timeline)
            .map(|it| ClusterId(it.cluster))
    };
    let timelines = archive.outline().timelines.keys().copied();
    let ignored =
        Vec::from_iter(timelines.filter(|it| forming.is_some() && cluster(*it) == forming));
    let reached = archive.revision_reached_without(&ignored).map_err(|error| {
        format!("cannot find the archive's highest revision: {error}. Give --bump-revision and --mark-compacted")
    })?;
    Ok(u64::try_from(reached.saturating_sub(revision)).unwrap_or(0))
}

/// The line that tells what a restore did to the revision.
pub fn describe(amount: Option<NonZeroU64>) -> String {
    match amount {
        Some(amount) => format!(
            "raised the revision by {amount} and compacted the history, so that watchers read again; \
             --bump-revision=0 keeps both"
        ),
        None => {
            "kept the revision and the history: a client that saw a later revision can miss changes"
                .to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_stable_and_passes_every_known_revision() {
        let amount = |discarded| Bump::Default.amount(discarded).map_or(0, NonZeroU64::get);
        for (discarded, steps) in [
            (0, 1),
            (7_000_000, 1),
            (STEP - 9, 2),
            (STEP + 9, 2),
            (2 * STEP, 3),
        ] {
            assert_eq!(amount(discarded), steps * STEP, "{discarded}");
        }
        for discarded in [STEP / 2 - 1, STEP / 2, 3 * STEP / 2 - 1] {
            assert!(amount(discarded) >= discarded + STEP / 2);
        }
        assert_eq!(amount(u64::MAX), u64::MAX);
    }
}
