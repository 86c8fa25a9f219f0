//! Each member's `--backup-retention`, recorded in the archive so that it counts while the member is down.
//!
//! ```text
//!   .rusd/retention/MEMBER-MILLISECONDS     empty; the ID has 16 hex digits; 0 milliseconds: for ever
//! ```

use super::{PRIVATE, Store};
use crate::{Objects, Result};
use bytes::Bytes;

fn name(member: u64, retention_ms: Option<u64>) -> String {
    format!(
        "{PRIVATE}/retention/{member:016x}-{}",
        retention_ms.map_or(0, |it| it.max(1))
    )
}

fn parse(file: &str) -> Option<(u64, Option<u64>)> {
    let (member, ms) = file.split_once('-')?;
    Some((
        u64::from_str_radix(member, 16).ok()?,
        Some(ms.parse().ok()?).filter(|it| *it > 0),
    ))
}

impl Store {
    /// The recorded retentions by member ID. None: for ever. A member may have several.
    pub fn retentions(&self) -> Result<Vec<(u64, Option<u64>)>> {
        let names = self.names_in(&format!("{PRIVATE}/retention"))?;
        Ok(names.iter().filter_map(|it| parse(it)).collect())
    }

    /// Records a member's retention, and then deletes its earlier records. It tests the store in any case.
    pub fn record_retention(&self, member: u64, retention_ms: Option<u64>) -> Result<()> {
        self.condition()?;
        let own = self.retentions()?.into_iter().filter(|it| it.0 == member);
        let mut names: Vec<_> = own.map(|it| name(member, it.1)).collect();
        let wanted = name(member, retention_ms);
        if !names.contains(&wanted) {
            self.create_once(&wanted, Bytes::new())?;
        }
        names.retain(|it| *it != wanted);
        self.delete(&names)
    }
}
