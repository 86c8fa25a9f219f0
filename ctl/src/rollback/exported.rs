//! An export as the target of a rollback.

use crate::keys::bytes;
use crate::recovery::kubernetes;
use crate::restore::Visitor;
use crate::transfer::file::{Export, repeated_key};
use crate::{Result, cli};
use bytes::Bytes;
use clap::ArgMatches;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::shell;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

pub struct Exported {
    export: Export,
    /// The export's keys under `from` become the keys under `to`.
    from: Bytes,
    to: Bytes,
}

impl Exported {
    pub fn open(path: &Path, prefix: &Bytes, args: &ArgMatches) -> Result<Self> {
        if cli::is_standard_input(path) && !args.get_flag("yes") && !args.get_flag("dry-run") {
            return Err("standard input has the export, so it cannot answer the question: give a file, or --yes".into());
        }
        let export = Export::open(path)?;
        let from = bytes(args, "from-prefix").unwrap_or_else(|| prefix.clone());
        let (name, exported) = (shell::word(&from), shell::word(&export.prefix));
        // A key that the export does not cover would look deleted.
        if !from.starts_with(&export.prefix) {
            return Err(format!(
                "the export has only the keys under {exported}, and not all under {name}: check the prefix and the \
                 file. To put the keys under another prefix, give --from-prefix={exported}"
            ));
        }
        if !from.is_empty()
            && from.ends_with(b"/") != prefix.ends_with(b"/")
            && !args.get_flag("allow-no-slash")
        {
            return Err(format!(
                "--from-prefix={name} has no trailing slash: add one, or give --allow-no-slash"
            ));
        }
        Ok(Self {
            export,
            from,
            to: prefix.clone(),
        })
    }

    /// None if the key is outside the chosen prefix.
    fn translate(&self, mut kv: KeyValue) -> Result<Option<KeyValue>> {
        self.export.inner_key(&kv.key)?;
        let Some(rest) = kv.key.strip_prefix(&self.from[..]) else {
            return Ok(None);
        };
        kubernetes::check_rename(&kv.value, &self.from, &self.to)?;
        kv.key = [&self.to, rest].concat().into();
        match kv.key.is_empty() {
            true => Err("the key would be empty".into()),
            false => Ok(Some(kv)),
        }
    }

    /// Checks the whole file, and then visits its keys in order.
    pub fn read(&self, visit: Visitor) -> Result<()> {
        let (mut last, mut is_sorted) = (Bytes::new(), true);
        self.export.read(|kv, _| self.translate(kv), &mut |kv| {
            is_sorted &= last < kv.key;
            last = kv.key;
            Ok(())
        })?;
        if is_sorted {
            return self.export.read(|kv, _| self.translate(kv), visit);
        }
        // Only an edited file needs memory for its keys and values.
        let mut sorted = BTreeMap::new();
        let keep = |kv, _| match self
            .translate(kv)?
            .and_then(|it| sorted.insert(it.key.clone(), it))
        {
            Some(earlier) => Err(repeated_key(&earlier.key)),
            None => Ok(None),
        };
        self.export.read(keep, &mut |_| Ok(()))?;
        sorted.into_values().try_for_each(visit)
    }

    pub fn revisions(&self, cluster_revision: i64) -> Revisions {
        let revision = self.export.revision;
        Revisions {
            revision,
            cluster_revision,
            watchers_must_restart: revision.is_none_or(|it| cluster_revision <= it),
        }
    }
}

/// What a client of the export's cluster meets when it resumes its watch here.
#[derive(Serialize)]
pub struct Revisions {
    revision: Option<i64>,
    /// From before the writes. A watch that resumes above this revision would miss some of them.
    cluster_revision: i64,
    watchers_must_restart: bool,
}

impl Revisions {
    pub fn advice(&self) -> String {
        let own = self.cluster_revision;
        let exported = self.revision.map_or("unknown".into(), |it| it.to_string());
        match self.watchers_must_restart {
            true => format!(
                "This cluster's revision ({own}) is not above the export's ({exported}). If clients move here, restart \
                 every client that watches, also kubelets and operators. Otherwise they miss changes.\n"
            ),
            false => {
                format!("This cluster's revision ({own}) is above the export's ({exported}).\n")
            }
        }
    }
}
