//! Deletes objects. A member leaves those that the bucket has locked, and a later run of retention tries them again.

use super::{Store, mentions};
use crate::Result;
use futures_util::StreamExt;
use object_store::path::Path;
use rand::seq::SliceRandom;

/// How S3, MinIO, Azure and Google name a lock or a legal hold. A bare `AccessDenied` is a missing permission.
const LOCKED: [&str; 13] = [
    "object lock",
    "objectlocked",
    "worm protected",
    "legal hold",
    "is immutable",
    "blobimmutable",
    "retention policy",
    "retention period",
    "retentionpolicynotmet",
    "object retention",
    "underactivehold",
    "temporary hold",
    "event-based hold",
];
/// A call ends once so many objects were locked. Under a long lock, nearly all of a long list is.
const LOCKED_MAX: usize = 64;
/// The names that are deleted together. S3 takes so many in one request.
const BATCH_NAMES: usize = 1_000;

impl Store {
    pub(super) fn delete_unlocked(&self, names: &[String]) -> Result<()> {
        // The oldest come first, and their locks end first.
        let tried = self.delete_until_locked(names)?;
        // Old objects under a legal hold must not keep all later ones.
        let mut rest: Vec<_> = names.iter().skip(tried).collect();
        rest.shuffle(&mut rand::rng());
        self.delete_until_locked(&rest).map(drop)
    }

    /// Returns how many it has tried.
    fn delete_until_locked(&self, names: &[impl AsRef<str>]) -> Result<usize> {
        let (mut tried, mut locked) = (0, 0);
        for batch in names.chunks(BATCH_NAMES) {
            let paths: Vec<_> = batch.iter().map(|it| Ok(Path::from(it.as_ref()))).collect();
            self.run("delete the objects from", batch[0].as_ref(), async {
                let mut results = self
                    .inner
                    .delete_stream(futures_util::stream::iter(paths).boxed());
                while locked < LOCKED_MAX
                    && let Some(result) = results.next().await
                {
                    tried += 1;
                    match result {
                        Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                        Err(error) if self.space_check.is_some() && mentions(&error, &LOCKED) => {
                            locked += 1
                        }
                        Err(error) => return Err(error),
                    }
                }
                Ok(())
            })?;
        }
        if locked > 0 {
            self.lock_notice.call_once(|| {
                self.tell("the bucket locks its objects, so the archive keeps obsolete ones until their locks end");
            });
        }
        Ok(tried)
    }
}
