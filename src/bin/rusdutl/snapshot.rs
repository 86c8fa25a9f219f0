//! The commands that read data in etcd's form.

use crate::cli::Args;
use crate::output::{Field, print, size, with_progress};
use crate::source::{HashCheck, Source, at};
use crate::{Result, directory};
use rusd::config::{InitialCluster, system_resolver};
use rusd::disk::{DataDir, Restoring};
use rusd_backup::{Checksum, Export, refound, snapshot_of};
use rusd_proto::derived_ids;
use rusd_proto::ids::MemberId;
use rusd_state::StateMachine;
use rusd_storage::At;
use rusd_storage::engine::{self, EngineOptions};
use std::fs::File;
use std::io::Write;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

const HASH: [&str; 3] = ["hash", "hash", "Hash"];
const REVISION: [&str; 3] = ["revision", "revision", "Revision"];
const KEYS: [&str; 3] = ["totalKey", "total keys", "Keys"];
const SIZE: [&str; 3] = ["totalSize", "total size", "Size"];

pub fn status(args: Args<'_>) -> Result {
    let source = Source::open(args, HashCheck::IfThere)?;
    if source.is_directory() {
        return Err(
            "a data directory is no snapshot: `rusdutl snapshot export` makes one of it".into(),
        );
    }
    let status = source.status()?;
    let fields = [
        Field::new(HASH, status.hash).shown_as(format!("{:x}", status.hash)),
        Field::new(REVISION, status.revision.0),
        Field::new(KEYS, status.keys),
        Field::bytes(SIZE, status.bytes),
        Field::new(["version", "version", "Version"], status.version),
    ];
    print(args, &fields, None)
}

pub fn restore(args: Args<'_>) -> Result {
    let bump = NonZeroU64::new(*args.get("bump-revision")?);
    if bump.is_some() != args.is_set("mark-compacted") {
        return Err(
            "--mark-compacted and a --bump-revision above 0 go together: give both, or neither"
                .into(),
        );
    }
    let name: &String = args.get("name")?;
    let initial: &InitialCluster = args.get("initial-cluster")?;
    initial.check_member(
        name,
        args.get("initial-advertise-peer-urls")?,
        &system_resolver,
    )?;
    let members = initial.founders(args.get::<String>("initial-cluster-token")?);
    let ids: Vec<_> = members.iter().map(|member| MemberId(member.id)).collect();
    let own = members.iter().position(|member| member.name == *name);
    let (cluster, own) = (
        derived_ids::cluster_id(&ids),
        ids[own.ok_or("--name is of no member")?],
    );

    let source = Source::open(args, HashCheck::Required)?;
    if source.is_directory() && members.len() > 1 {
        return Err("all members have to begin with the same data, and the directories of etcd's members may differ: \
                    make a snapshot of one with `rusdutl snapshot export`, and restore that everywhere".into());
    }
    let path = args
        .path("data-dir")
        .map_or_else(|| format!("{name}.etcd").into(), Path::to_owned);
    let options = EngineOptions::new(*args.get("storage-engine")?);
    let dir = Restoring::begin(&path, args.path("wal-dir"), &options)?;
    let filled = source.load(dir.engine()).and_then(|machine| {
        Ok((
            machine.sizes().keys,
            refound(machine, members.clone(), bump)?,
        ))
    });
    let (keys, standing) = match filled {
        Ok(filled) => filled,
        Err(error) => {
            // What stays is marked as unfinished.
            let _left = dir.abandon();
            return Err(error);
        }
    };
    with_progress("syncing", None, |_| {
        dir.finish(cluster, own, members, standing.applied)
    })?;

    let (revision, path) = (standing.revision, path.display());
    let fields = [
        Field::new(REVISION, revision.0),
        Field::new(KEYS, keys),
        Field::new(["memberId", "member", "Member"], own.to_string()),
        Field::new(["clusterId", "cluster", "Cluster"], cluster.to_string()),
    ];
    let said = format!(
        "restored {keys} keys at revision {revision} to {path}: member {own} of cluster {cluster}"
    );
    print(args, &fields, Some(said))
}

/// Works on the state of a source, which is kept below `scratch` meanwhile: it need not fit into memory.
fn with_state<T>(
    source: &Source<'_>,
    scratch: &Path,
    work: impl FnOnce(&StateMachine) -> Result<T>,
) -> Result<T> {
    let dir = tempfile::TempDir::with_prefix_in("rusdutl-", scratch).map_err(at(scratch))?;
    work(&source.load(engine::open(dir.path(), &EngineOptions::default())?)?)
}

pub fn export(args: Args<'_>) -> Result {
    let path = std::path::absolute(args.get::<PathBuf>("FILE")?)?;
    let dir = path.parent().filter(|_| !path.exists());
    let dir = dir.ok_or_else(|| at(&path)("it exists already: choose another name"))?;
    let source = Source::open(args, HashCheck::Required)?;
    let mut file = tempfile::NamedTempFile::with_prefix_in("rusdutl-", dir).map_err(at(dir))?;
    let keys = with_state(&source, dir, |machine| {
        let mut export = Export::new(snapshot_of(machine)?)?;
        if let Some(minor) = args.optional::<String>("target-version") {
            export = export.for_version(format!("{minor}.0"));
        }
        let mut checksum = Checksum::default();
        with_progress("writing", Some(machine.sizes().used_bytes()), |progress| {
            for piece in export {
                let piece = piece?;
                checksum.add(&piece);
                file.write_all(&piece)?;
                progress(piece.len() as u64);
            }
            file.write_all(&checksum.finish())?;
            Ok(machine.sizes().keys)
        })
    })?;
    file.as_file().sync_all().map_err(at(&path))?;
    let bytes = file
        .persist_noclobber(&path)
        .map_err(at(&path))?
        .metadata()?
        .len();
    File::open(dir)?.sync_all().map_err(at(dir))?;
    let said = format!("saved {keys} keys to {} ({})", path.display(), size(bytes));
    print(
        args,
        &[Field::new(KEYS, keys), Field::bytes(SIZE, bytes)],
        Some(said),
    )
}

pub fn hash_kv(args: Args<'_>) -> Result {
    let (path, revision): (&PathBuf, _) = (args.get("SOURCE")?, At::from_wire(*args.get("rev")?));
    let hash = |machine: &StateMachine| -> Result<_> { Ok(machine.views().hash_kv(revision)?) };
    let hash = match DataDir::has_data(path) {
        true => {
            let dir = directory::take(args, path)?;
            with_progress("reading", None, |_| hash(&dir.state()?))?
        }
        false => with_state(
            &Source::open(args, HashCheck::IfThere)?,
            &std::env::temp_dir(),
            hash,
        )?,
    };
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
