//! Where the other members were last known to be. The members table says so too, but it is lost with the storage, just
//! when somebody has to be asked for help.
//!
//! ```text
//!   OTHERS     "8e9e05c52164694d http://10.0.0.2:2380\n", a line for each URL; no file while there are none
//! ```
//!
//! It is a hint: what cannot be read is passed over, and whoever is asked checks the cluster and the id.

use rusd_messages::{Index, MemberId};
use rusd_proto::etcdserverpb::Member;
use rusd_settings::EtcdUrl;
use rusd_storage::engine::{EngineError, EngineOptions, Replacement, SmallFile};
use std::path::{Path, PathBuf};

pub(super) fn file(store: &Path) -> SmallFile<'_> {
    super::small_files::OTHERS.at(store)
}

fn text(store: &Path) -> String {
    let copies = file(store).read().unwrap_or_default();
    copies.texts().next().unwrap_or_default().to_owned()
}

/// Notes the members beside `own`, if they have changed. A state from before it was added says nothing of them.
pub fn note_others(store: &Path, own: MemberId, members: &[Member]) {
    let others = members.iter().filter(|member| member.id != own.0);
    let lines = others.flat_map(|member| {
        let urls = member.peer_ur_ls.iter();
        urls.map(|url| format!("{:x} {url}\n", member.id))
    });
    let lines: String = lines.collect();
    let is_needed = !lines.is_empty() || file(store).exists();
    if is_needed && members.iter().any(|member| member.id == own.0) {
        file(store).repair(&lines);
    }
}

pub(super) fn read(store: &Path) -> Vec<(MemberId, EtcdUrl)> {
    let member = |line: &str| {
        let (id, url) = line.split_once(' ')?;
        Some((
            MemberId(u64::from_str_radix(id, 16).ok()?),
            url.parse().ok()?,
        ))
    };
    text(store).lines().filter_map(member).collect()
}

/// Storage that this member cannot rebuild by itself, and who may help.
#[derive(Debug)]
pub struct Damaged {
    /// Its directory.
    pub store: PathBuf,
    /// What is wrong with it.
    pub reason: String,
    /// An older state is of no use.
    pub log_begins_after: Index,
    /// At least one.
    pub others: Vec<(MemberId, EtcdUrl)>,
    pub(super) options: EngineOptions,
}

impl Damaged {
    /// An empty engine beside the damaged one.
    pub fn begin_replacement(&self) -> Result<Replacement, EngineError> {
        Replacement::begin(&self.store, &self.options, None)
    }

    /// Puts it in that one's place, and closes it: the disk can be opened now.
    pub fn replace(replacement: Replacement) -> Result<(), EngineError> {
        super::recovery::switch(replacement)?.engine().close()
    }
}
