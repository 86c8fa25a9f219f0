//! A member whose storage is lost and whose log is whole gets the state of any other member, before it starts. It has
//! forgotten no promise, as term, vote and entries are in the log; and it takes part in nothing meanwhile.

use super::fetch::{FetchError, Source};
use crate::disk::Damaged;
use crate::peer::handshake::Identity;
use http::StatusCode;
use std::time::Duration;
use tracing::warn;

/// Pause when nobody could help.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// There is nothing to rescue.
#[derive(Debug, thiserror::Error)]
#[error(
    "the member has been permanently removed from the cluster: delete its directory, and add it as a new member"
)]
pub struct Removed;

/// Asks one member after the other until the damaged storage is replaced, as a founder waits for the others.
pub async fn rescue(identity: &Identity, damaged: &Damaged) -> Result<(), Removed> {
    warn!(damage = %damaged.reason, "fetching the state of another member");
    loop {
        for (member, url) in &damaged.others {
            let source = Source::new(url.clone(), identity, *member);
            match fetch(source, damaged).await {
                Ok(()) => return Ok(()),
                Err(FetchError::Refused {
                    status: StatusCode::GONE,
                    ..
                }) => return Err(Removed),
                Err(error) => {
                    warn!(from = %member, %url, %error, "cannot fetch the state of this member")
                }
            }
        }
        warn!(
            "the storage is damaged, and no other member could help; trying again. If none is left, restore a backup"
        );
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

async fn fetch(mut source: Source, damaged: &Damaged) -> Result<(), FetchError> {
    let first = source.begin(damaged.log_begins_after).await?;
    let replacement = damaged.begin_replacement()?;
    let into = (replacement.engine().clone(), damaged.store.as_path());
    match source.stage(first, into, || true).await {
        Ok(_machine) => Ok(Damaged::replace(replacement)?),
        Err(error) => {
            replacement.abandon()?;
            Err(error)
        }
    }
}
