//! `--adopt-etcd-data`: converts the directory of a stopped etcd member in place.
//!
//! ```text
//!   EtcdDir    locked, so that etcd is not running on it
//!   Checked    its WAL and membership are read and verified; nothing is written yet
//!   staged     rusd's log and storage lie beside etcd's files                          (stage)
//!   DataDir    they have taken the place of etcd's files                               (plan, switch)
//! ```

mod deleters;
pub mod nearby;
mod package;
mod plan;
mod ready;
mod restored;
mod stage;
mod switch;
#[cfg(test)]
mod tests;

pub use deleters::check_new_place;
pub(super) use deleters::refuse_deleters;
pub use package::purge_risk;
pub(super) use switch::{is_committed, resume};

use super::data_dir::{DataDir, DataDirError, io_error, lock, make_private};
use super::held_lock::HeldLock;
use super::layout::{FORMAT_FILE, Layout, has_etcd_log, is_same};
use super::plan::Part;
use super::sharing::{is_shared, share};
use crate::inherited::Inheritance;
use plan::{Operation, Places};
use rusd_doctor::tools;
use rusd_etcd_files::adoption::{Adoptee, Files, closer_member};
use rusd_process::has_record_lock;
use rusd_proto::etcdserverpb::Member;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tracing::{info, warn};

/// How often the copy of the keys is made durable and logged. A killed conversion loses at most this much work.
const PART: Duration = Duration::from_secs(10);

const IN_USE: &str = "etcd, or another rusd, is running on it. Stop that process first";

/// Why an adoption ends before its commit point.
type Failure = Box<dyn std::error::Error>;

/// What is configured about an adoption.
pub struct Settings {
    /// `--name`.
    name: String,
    disk: super::Settings,
    catch_up_entries: u64,
    part: Duration,
}

impl Settings {
    /// The log keeps `catch_up_entries` applied entries for lagging followers.
    pub fn new(name: String, disk: super::Settings, catch_up_entries: u64) -> Self {
        Self {
            name,
            disk,
            catch_up_entries,
            part: PART,
        }
    }

    /// Refuses the WAL of another member of the same cluster. The backends of all members are alike, so only the flags
    /// can tell.
    fn check_member(&self, adoptee: &Adoptee<File>, wal_dir: &Path) -> Result<(), Failure> {
        let urls = self.disk.cluster.advertise_peer_urls.to_strings();
        let (members, logged) = (&adoptee.roster.members, adoptee.raft.member);
        let Some(other) = closer_member(members, logged, Some(&self.name), &urls) else {
            return Ok(());
        };
        Err(format!(
            "the write-ahead log in {} belongs to member {logged}, but --name and --initial-advertise-peer-urls are \
             those of member {:x} ({:?}). Give the --wal-dir and the flags that etcd had with this data directory",
            wal_dir.display(),
            other.id,
            other.name
        )
        .into())
    }
}

/// A data directory that this process holds.
pub enum Locked {
    /// It is in rusd's format, or new.
    Rusd(DataDir),
    /// It is in etcd's format, and waits for its adoption.
    Etcd(EtcdDir),
}

impl Locked {
    /// Opens a data directory. One of etcd is refused unless `adopts` is set, or a restore has just made it.
    pub fn open(path: &Path, log_dir: Option<&Path>, adopts: bool) -> Result<Self, DataDirError> {
        let refusal = match DataDir::open(path, log_dir) {
            Err(refusal @ DataDirError::GoEtcd { .. }) => refusal,
            opened => return opened.map(Self::Rusd),
        };
        let layout = Layout::new(path, log_dir);
        if !adopts && !restored::has_only_its_files(&layout) {
            return Err(refusal);
        }
        let backend = lock_backend(&layout)?;
        let etcd = EtcdDir { layout, backend };
        if !adopts {
            if !etcd.is_just_restored() {
                return Err(refusal);
            }
            info!(path = %path.display(), "found a directory that etcd's snapshot restore has just made");
        }
        Ok(Self::Etcd(etcd))
    }
}

/// The directory of a stopped etcd member.
pub struct EtcdDir {
    layout: Layout,
    /// Holds the lock that bbolt takes.
    backend: HeldLock,
}

impl EtcdDir {
    /// The directory.
    pub fn path(&self) -> &Path {
        &self.layout.root
    }

    /// Reads and verifies all but the keys. It writes nothing.
    pub fn check(self, settings: Settings) -> Result<Checked, DataDirError> {
        refuse_deleters(&self.layout)?;
        let places = places(&self.layout);
        info!(path = %self.path().display(), wal_dir = %places.wal.display(), "adopting etcd's data directory");
        for trace in tool_traces(self.path()) {
            warn!(remedy = tools::remedy(&trace), "{trace}");
        }
        let read = self.read(&places, &settings);
        let (adoptee, wal_checksum) = read.map_err(|reason| not_adopted(&self.layout, reason))?;
        let raft = adoptee.raft;
        info!(
            cluster_id = %raft.cluster,
            local_member_id = %raft.member,
            cluster_version = adoptee.roster.cluster_version,
            term = raft.term,
            applied_index = raft.applied.index,
            commit_index = raft.commit,
            last_index = raft.last_index,
            "verified etcd's write-ahead log"
        );
        Ok(Checked {
            layout: self.layout,
            backend: self.backend,
            places,
            settings,
            adoptee,
            wal_checksum,
        })
    }

    fn read(
        &self,
        places: &Places,
        settings: &Settings,
    ) -> Result<(Adoptee<File>, String), Failure> {
        let (wal_dir, default) = (places.wal.display(), self.layout.place(Part::Log));
        let format = places.member.join(FORMAT_FILE);
        if format.exists() {
            let format = format.display();
            return Err(format!(
                "rusd's file {format} lies beside etcd's data. If that data is this member's newest, delete the file"
            )
            .into());
        }
        let Some(wal_checksum) = switch::wal_checksum(places)? else {
            return Err(format!(
                "{wal_dir} has no write-ahead log. Give the --wal-dir that etcd had"
            )
            .into());
        };
        if !is_same(&places.wal, &default) && has_etcd_log(&default)? {
            let default = default.display();
            return Err(format!(
                "there are two write-ahead logs, in {wal_dir} and in {default}. Move the one that etcd did not use away"
            )
            .into());
        }
        let adoptee = self.read_member(places, settings.catch_up_entries)?;
        settings.check_member(&adoptee, &places.wal)?;
        let learners = adoptee.state()?.members().limited_learners();
        settings.disk.cluster.check_learners(learners)?;
        Ok((adoptee, wal_checksum))
    }

    fn read_member(
        &self,
        places: &Places,
        catch_up_entries: u64,
    ) -> Result<Adoptee<File>, Failure> {
        let mut wal = Vec::new();
        for name in wal_names(places)? {
            let path = places.wal.join(name);
            let file = File::open(&path).map_err(|source| io_error("open", &path, source))?;
            // etcd lets go of its backend for a moment when it replaces the file.
            if has_record_lock(&file) {
                return Err(IN_USE.into());
            }
            wal.push((path.display().to_string(), file));
        }
        let files = Files {
            backend: self.backend.try_clone()?,
            wal,
            open_snap: &|name| File::open(places.snap.join(name)),
        };
        Ok(Adoptee::read(files, catch_up_entries)?)
    }
}

/// A directory that can be adopted, as far as that is known without reading the keys.
pub struct Checked {
    layout: Layout,
    backend: HeldLock,
    places: Places,
    settings: Settings,
    adoptee: Adoptee<File>,
    wal_checksum: String,
}

impl Checked {
    /// The other members.
    pub fn others(&self) -> Vec<Member> {
        let members = self.adoptee.roster.members.iter();
        let others = members.filter(|member| member.id != self.adoptee.raft.member.0);
        others.cloned().collect()
    }

    /// The cluster version in etcd's data, if one was decided.
    pub fn cluster_version(&self) -> Option<String> {
        self.adoptee.roster.cluster_version.clone()
    }

    /// Converts the directory and opens it. A failure before the commit point removes what was staged.
    pub fn convert(self, inheritance: Inheritance) -> Result<DataDir, DataDirError> {
        let Layout { root, wal_dir, .. } = &self.layout;
        let staged = self.stage(inheritance).and_then(|()| Ok(self.take_over()?));
        let lock = staged.map_err(|reason| {
            for dir in [self.places.staged_log(), self.places.staging()] {
                if let Err(error) = switch::perform(&Operation::Remove(dir)) {
                    warn!(%error, "failed to remove the files of the failed adoption");
                }
            }
            not_adopted(&self.layout, reason)
        })?;
        switch::finish(&self.layout)?;
        drop(lock);
        DataDir::open(root, wal_dir.as_deref())
    }

    /// Does before the commit point what a start may lack the permission for. Returns rusd's lock.
    fn take_over(&self) -> Result<HeldLock, DataDirError> {
        make_private(&self.places.wal)?;
        let owner = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.uid());
        let (etcd_uid, rusd_uid) = (owner(&self.places.db()), owner(&self.places.staging()));
        if etcd_uid != rusd_uid && !is_shared(&self.layout.member) {
            warn!(
                etcd_uid,
                rusd_uid,
                "rusd runs as another user than etcd did, and owns the new files; change their owner before starting \
                 as etcd's user"
            );
        }
        let lock = lock(&self.layout.member, &self.layout.root)?;
        // Another user of the group may have to finish the adoption.
        share(&self.layout);
        Ok(lock)
    }
}

/// The traces of programs that expect etcd's files in a data directory.
pub fn tool_traces(data_dir: &Path) -> Vec<String> {
    let absolute = std::path::absolute(data_dir);
    tools::traces(absolute.as_deref().unwrap_or(data_dir), Path::exists)
}

fn places(layout: &Layout) -> Places {
    Places {
        member: layout.member.clone(),
        snap: layout.member.join("snap"),
        wal: layout.dir(Part::Log),
    }
}

/// etcd's WAL files, oldest first. etcd ignores a file whose name is not two hexadecimal numbers.
fn wal_names(places: &Places) -> Result<Vec<String>, DataDirError> {
    let mut names = switch::files(&places.wal)?;
    names.retain(|name| super::naming::is_etcd_wal(name));
    Ok(names)
}

/// Takes the lock that etcd holds on its backend. NFS grants it only on a file that is open for writing.
fn lock_backend(layout: &Layout) -> Result<HeldLock, DataDirError> {
    let path = layout.place(Part::Store);
    let file = OpenOptions::new().read(true).write(true).open(&path);
    let file = file.map_err(|source| not_adopted(layout, io_error("open", &path, source)))?;
    match file.try_lock() {
        Ok(()) => Ok(HeldLock(file)),
        Err(TryLockError::WouldBlock) => Err(not_adopted(layout, IN_USE)),
        Err(TryLockError::Error(source)) => Err(io_error("lock", &path, source)),
    }
}

fn not_adopted(layout: &Layout, reason: impl Display) -> DataDirError {
    DataDirError::NotAdopted {
        path: layout.root.clone(),
        reason: reason.to_string(),
    }
}
