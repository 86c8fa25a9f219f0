//! The flags that say what a restore does to the revision.

use crate::Result;
use crate::cli::Args;
use rusd_etcd_files::Bump;
use std::num::NonZeroU64;

/// What `--bump-revision`, `--mark-compacted` and `--exact-revision` ask for.
pub fn of(args: Args<'_>) -> Result<Bump> {
    let amount = args.optional::<u64>("bump-revision").copied();
    let compacts = args.optional::<bool>("mark-compacted").copied();
    let is_exact = args.optional("exact-revision") == Some(&true);
    if is_exact && amount.is_none() {
        return Err(
            "--exact-revision needs --bump-revision: give the amount that etcdutl has added, or 0"
                .into(),
        );
    }
    if amount.is_none() && compacts.is_none() {
        return Ok(Bump::Default { reached: 0 });
    }
    match (amount.and_then(NonZeroU64::new), compacts.unwrap_or(false)) {
        (None, false) => Ok(Bump::None),
        (Some(amount), true) if is_exact => Ok(Bump::Exactly(amount)),
        (Some(amount), true) => Ok(Bump::AtLeast(amount)),
        // It begins with etcdutl's words.
        _ => Err("--mark-compacted required if --revision-bump > 0: --mark-compacted and a --bump-revision above 0 go \
                  together. Give both, or neither".into()),
    }
}

/// The line that tells what a restore did to the revision.
pub fn describe(bump: Bump, amount: u64) -> String {
    let bumped = format!(
        "raised the revision by {amount} and compacted the history, so that watchers read again"
    );
    match bump {
        Bump::None => {
            "kept the revision and the history: a client that saw a later revision can miss changes"
                .to_owned()
        }
        Bump::Exactly(_) => bumped,
        Bump::Default { .. } | Bump::AtLeast(_) => format!(
            "{bumped}; the cluster raises it further before it serves; --bump-revision=0 keeps the revision and the \
             history"
        ),
    }
}
