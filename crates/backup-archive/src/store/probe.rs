//! Tests a store before the first write. Two writers of one name must not both succeed, and a write must be visible
//! to the next read and the next listing, also to one that starts after a name.

use super::ballots::Registers;
use super::{PRIVATE, Store, mentions};
use crate::objects::OBJECTS_MAX;
use crate::{ArchiveError, Kind, Objects, Result};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use std::future::ready;
use std::sync::PoisonError;

/// What the store does with a conditional write to a name that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Enforced,
    Ignored,
}

/// How S3 servers and file systems reject a conditional write as such.
const UNSUPPORTED: [&str; 6] = [
    "not implemented",
    "not yet implemented",
    "notimplemented",
    "not supported",
    "unsupported",
    "if-none-match",
];

impl Store {
    /// Runs the probe, until it has passed once.
    pub(super) fn condition(&self) -> Result<Condition> {
        let mut known = self
            .condition
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(condition) = *known {
            return Ok(condition);
        }
        let name = format!("{PRIVATE}/probe/{:016x}.json", self.probe_id);
        if !self.put_probe(&name, "1")? {
            // An earlier attempt has written it, or S3 has answered a transient conflict with 409.
            self.put_probe(&name, "1")?;
        }
        let found = self.probe(&name);
        // A locked bucket keeps this one byte.
        let _kept = self.delete(&[name]);
        if found == Ok(Condition::Ignored) {
            self.tell(
                "the store ignores conditional writes (If-None-Match), so writers exclude each other through \
                 listings: prefer a store that has them, and use a gs:// URL for Google Cloud Storage",
            );
        }
        Ok(*known.insert(found?))
    }

    /// Whether the store has accepted the write.
    fn put_probe(&self, name: &str, text: &'static str) -> Result<bool> {
        let error = match self.runtime.block_on(self.put(name, text.into())) {
            Ok(()) => return Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
            Err(error) => error,
        };
        let failure = self.error("write", name, &error);
        let is_unsupported = failure.kind == Kind::Unavailable && mentions(&error, &UNSUPPORTED);
        Err(match self.root {
            // `link` fails with EPERM on a file system without hard links.
            Some(_) if is_unsupported || mentions(&error, &["not permitted"]) => {
                lacks("hard links", &failure.text)
            }
            None if is_unsupported => lacks("conditional writes (If-None-Match)", &failure.text),
            _ => failure,
        })
    }

    fn probe(&self, name: &str) -> Result<Condition> {
        let check = |text: &str| match self.get(name)?.is_some_and(|it| it == text) {
            true => Ok(()),
            false => Err(lacks(
                "consistent reads",
                &format!("{name} does not have what was written"),
            )),
        };
        check("1")?;
        let condition = match self.put_probe(name, "2")? {
            false => check("1").map(|()| Condition::Enforced)?,
            true => check("2").map(|()| Condition::Ignored)?,
        };
        let listed = self.names_in(&format!("{PRIVATE}/probe"))?;
        if !listed.iter().any(|it| name.ends_with(it)) {
            return Err(lacks(
                "consistent listings",
                &format!("{name} was written, and is not listed"),
            ));
        }
        if !self.is_directory() {
            self.probe_listing_start(name)?;
        }
        Ok(condition)
    }

    /// As in the archive's listings, the start is in a deeper folder and names no object. A store may ignore it.
    fn probe_listing_start(&self, name: &str) -> Result<()> {
        let start = name.trim_end_matches(".json");
        let is_listed = self.run("list", PRIVATE, async {
            let objects = self
                .inner
                .list_with_offset(Some(&Path::from(PRIVATE)), &Path::from(start));
            objects
                .take(OBJECTS_MAX)
                .try_any(|it| ready(it.location.as_ref() == name))
                .await
        })?;
        match is_listed {
            true => Ok(()),
            false => Err(lacks(
                "listings that start after a name",
                &format!("{name} is not listed after {start}"),
            )),
        }
    }
}

fn lacks(feature: &str, evidence: &str) -> ArchiveError {
    ArchiveError::settings(format!(
        "the backup needs {feature}, and the store fails the test for them ({evidence}): give --backup-url a store \
         that has them"
    ))
}
