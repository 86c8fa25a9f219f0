//! The commands that read a snapshot, or a data directory as if it were one.

use crate::bump;
use crate::cli::Args;
use crate::output::{Field, print, size, with_progress};
use crate::quota::Need;
use crate::source::{HashCheck, Source, at};
use crate::{Result, events, mark};
use rusd_backup_archive::Archive;
use rusd_disk::Restoring;
use rusd_etcd_files::{Bump, Checksum, Export, Image, Status, refound, snapshot_of};
use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_settings::InitialCluster;
use rusd_state::StateMachine;
use rusd_state::raise::count_keys;
use rusd_storage::engine::EngineOptions;
use rusd_storage::{At, ReadAt};
use std::env::temp_dir;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

const HASH: [&str; 3] = ["hash", "hash", "Hash"];
const REVISION: [&str; 3] = ["revision", "revision", "Revision"];
const BUMP: [&str; 3] = ["revisionBump", "revision bump", "Revision bump"];
const KEYS: [&str; 3] = ["totalKey", "total keys", "Keys"];
const SIZE: [&str; 3] = ["totalSize", "total size", "Size"];

pub fn status(args: Args<'_>) -> Result {
    let status = match Source::open(args, HashCheck::IfThere)? {
        Source::Etcd(backend) => backend.status()?,
        source => source.with_state(&temp_dir(), |machine| {
            let mut file = tempfile::tempfile().map_err(at(&temp_dir()))?;
            write_snapshot(machine, None, &mut file)?;
            Ok(Status::of(&Image::open(&file)?, &|_| {})?)
        })?,
    };
    let fields = [
        Field::new(HASH, status.hash).shown_as(format!("{:x}", status.hash)),
        Field::new(REVISION, status.revision.0),
        Field::new(KEYS, status.keys),
        Field::bytes(SIZE, status.bytes),
        Field::new(["version", "version", "Version"], status.version),
    ];
    print(args, &fields, None)
}

/// The members of the new cluster, its id, and the id of this member.
fn founders(args: Args<'_>) -> Result<(Vec<Member>, ClusterId, MemberId)> {
    let name: &String = args.get("name")?;
    let initial: &InitialCluster = args.get("initial-cluster")?;
    let advertised = args.get("initial-advertise-peer-urls")?;
    let check =
        rusd_net::check_with_names(|resolve| initial.check_member(name, advertised, resolve));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().build()?.block_on(check)?;
    let members = initial.founders(args.get::<String>("initial-cluster-token")?);
    let ids: Vec<_> = members.iter().map(|member| MemberId(member.id)).collect();
    let own = members.iter().position(|member| member.name == *name);
    let own = ids[own.ok_or("--name is of no member")?];
    Ok((members, derived_ids::cluster_id(&ids), own))
}

/// The directory that a restore creates.
pub fn data_dir(args: Args<'_>) -> Result<PathBuf> {
    let default = PathBuf::from(format!("{}.etcd", args.get::<String>("name")?));
    Ok(args.path("data-dir").map_or(default, Path::to_owned))
}

pub fn restore(args: Args<'_>) -> Result {
    mark::around(args, || restore_source(args))
}

fn restore_source(args: Args<'_>) -> Result {
    let cluster = NewCluster::of(args)?;
    let source = Source::open(args, HashCheck::Required)?;
    if source.is_of_one_member() && !cluster.is_single() {
        return Err("all members must start with the same data, and the directories of two members may differ: make a \
            snapshot of one with `rusdutl snapshot export`, and restore that everywhere".into());
    }
    let path: &PathBuf = args.get("SOURCE")?;
    cluster.restore(args, Some(path), |dir, scratch| {
        Ok((source.load(dir.engine(), scratch)?, cluster.bump))
    })
}

/// The cluster that a restore creates.
pub struct NewCluster {
    members: Vec<Member>,
    cluster: ClusterId,
    own: MemberId,
    bump: Bump,
}

impl NewCluster {
    pub fn of(args: Args<'_>) -> Result<Self> {
        let bump = bump::of(args)?;
        let (members, cluster, own) = founders(args)?;
        Ok(Self {
            members,
            cluster,
            own,
            bump,
        })
    }

    pub fn is_single(&self) -> bool {
        self.members.len() == 1
    }

    /// The bump for a restore from an archive. By default the cluster passes the archive's highest revision.
    pub fn bump_for(&self, archive: &Archive<'_>) -> Result<Bump> {
        let Bump::Default { .. } = self.bump else {
            return Ok(self.bump);
        };
        let reached = archive.revision_reached().map_err(|error| {
            format!("cannot find the archive's highest revision: {error}. Give --bump-revision and --mark-compacted")
        })?;
        Ok(Bump::Default { reached })
    }

    /// Creates this member's data directory. `load` fills its engine, and may use the directory that it is given. It
    /// also returns the bump for that source. The restore of a `snapshot` logs what `etcdutl` logs.
    pub fn restore(
        &self,
        args: Args<'_>,
        snapshot: Option<&Path>,
        load: impl FnOnce(&Restoring, &Path) -> Result<(StateMachine, Bump)>,
    ) -> Result {
        let (members, cluster, own) = (self.members.clone(), self.cluster, self.own);
        let (path, wal_dir) = (&data_dir(args)?, args.path("wal-dir"));
        let options = EngineOptions::new(*args.get("storage-engine")?);
        let dir = Restoring::begin(path, wal_dir, &options)?;
        let map_bytes = args.optional("initial-memory-map-size").copied();
        let logged = snapshot.map(|it| events::restore_fields(it, path, wal_dir, map_bytes));
        if let Some(logged) = &logged {
            events::info("restoring snapshot", logged);
        }
        let filled = load(&dir, &path.join("member")).and_then(|(machine, bump)| {
            if logged.is_some() {
                events::info("Trimming membership information from the backend...", &[]);
            }
            let (keys, amount) = (
                count_keys(machine.keys()),
                bump.amount(machine.keys().revision()),
            );
            let old = machine.members().list().to_vec();
            Ok((keys, amount, old, refound(machine, members.clone(), bump)?))
        });
        let (keys, amount, old, standing) = match filled {
            Ok(filled) => filled,
            Err(error) => {
                // What stays is marked as unfinished.
                let _left = dir.abandon();
                return Err(error);
            }
        };
        with_progress("syncing", None, |_| {
            dir.finish(cluster, own, members.clone(), standing.applied, &old)
        })?;
        if let Some(logged) = &logged {
            if amount > 0 {
                events::bumped(standing.revision.0, amount);
            }
            events::added_members(cluster, members);
            events::info("restored snapshot", logged);
        }

        let (revision, path) = (standing.revision, path.display());
        let fields = [
            Field::new(REVISION, revision.0),
            Field::new(KEYS, keys),
            Field::new(["memberId", "member", "Member"], own.to_string()),
            Field::new(["clusterId", "cluster", "Cluster"], cluster.to_string()),
            Field::new(BUMP, amount),
        ];
        let said = format!(
            "restored {keys} keys at revision {revision} to {path}: member {own} of cluster {cluster}\n{}",
            bump::describe(self.bump, amount)
        );
        print(args, &fields, Some(said))
    }
}

/// Writes a state as a snapshot, for the etcd of the version `minor` if that is given. Returns the size that
/// etcd would rewrite it to.
fn write_snapshot(
    machine: &StateMachine,
    minor: Option<&String>,
    file: &mut impl Write,
) -> Result<u64> {
    let mut export = Export::new(snapshot_of(machine)?)?;
    if let Some(minor) = minor {
        export = export.for_version(format!("{minor}.0"));
    }
    let mut checksum = Checksum::default();
    with_progress("writing", Some(machine.sizes().used_bytes()), |progress| {
        for piece in &mut export {
            let piece = piece?;
            checksum.add(&piece);
            file.write_all(&piece)?;
            progress(piece.len() as u64);
        }
        file.write_all(&checksum.finish())?;
        Ok(export.rewritten_bytes())
    })
}

pub fn export(args: Args<'_>) -> Result {
    let file = SnapshotFile::new(args.get::<PathBuf>("FILE")?)?;
    let source = Source::open(args, HashCheck::Required)?;
    source.with_state(file.dir(), |machine| file.save(args, machine))
}

/// The absolute path of a snapshot file that does not exist yet.
pub struct SnapshotFile(PathBuf);

impl SnapshotFile {
    pub fn new(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path)?;
        if path.exists() {
            return Err(at(&path)("it exists already: choose another name").into());
        }
        Ok(Self(path))
    }

    pub fn dir(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    /// Creates the file, whole or not at all, and prints the result.
    pub fn save(&self, args: Args<'_>, machine: &StateMachine) -> Result {
        let (path, dir, keys) = (&self.0, self.dir(), count_keys(machine.keys()));
        let create = || tempfile::NamedTempFile::with_prefix_in("rusdutl-", dir);
        let mut file = rusd_command_line::delete_at_signal(None, create).map_err(at(dir))?;
        let etcd_version = args.optional("target-version");
        let rewritten_bytes = write_snapshot(machine, etcd_version, &mut file)?;
        file.as_file().sync_all().map_err(at(path))?;
        let file = file.persist_noclobber(path).map_err(at(path))?;
        let bytes = file.metadata()?.len();
        File::open(dir)?.sync_all().map_err(at(dir))?;
        // The quota matters if the file is meant for etcd, or if etcd's default is too small.
        let need = Need::of(bytes, rewritten_bytes);
        if etcd_version.is_some() || need.exceeds(0).is_some() {
            events::info(&need.advice(), &[]);
        }
        let said = format!("saved {keys} keys to {} ({})", path.display(), size(bytes));
        let fields = [Field::new(KEYS, keys), Field::bytes(SIZE, bytes)];
        print(args, &fields, Some(said))
    }
}

pub fn hash_kv(args: Args<'_>) -> Result {
    let revision = At::from_wire(*args.get("rev")?);
    let source = Source::open(args, HashCheck::IfThere)?;
    let hash = source.with_state(&temp_dir(), |machine| {
        Ok(machine.views().hash_kv(revision)?)
    })?;
    let fields = [
        Field::new(HASH, hash.hash),
        Field::new(
            ["hashRevision", "hash revision", "Hash revision"],
            hash.revision.0,
        ),
        Field::new(
            ["compactRevision", "compact revision", "Compact revision"],
            hash.compact_revision.0,
        ),
    ];
    print(args, &fields, None)
}
