//! Restores before a start: `--restore-if-empty`, and the conversion of restored data to another engine.

use super::ServeError;
use crate::config::{Backup, Config, StorageEngine};
use crate::disk::Restoring;
use crate::node::backup::obstacles::sole_member;
use rusd_archive::{
    Access, Archive, Claim, Identities, Objects, Point, Restored, Store, Target, Tip, time,
};
use rusd_backup::refound;
use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use rusd_storage::engine::{EngineKind, EngineOptions};
use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use tracing::{info, warn};

/// Raises the revision beyond any that the lost member may have returned, so that every watcher starts again.
const BUMP: u64 = 1_000_000_000;

const NOT_SOLE: &str = "it needs a new single-member cluster: list only this member in --initial-cluster, or restore \
                        each member with `rusdutl backup restore`";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Restores the member if that is configured and it has no data. Returns the ID of the claim of its new timeline.
pub(super) fn if_empty(config: &Config) -> std::result::Result<Option<u64>, ServeError> {
    let Some(backup) = config.backup().filter(|it| it.restore_if_empty) else {
        return Ok(None);
    };
    restore(config, backup).map_err(|error| ServeError::System {
        doing: "restore from --backup-url, as --restore-if-empty asks",
        source: io::Error::other(error),
    })
}

/// Converts a restored member that has never started to the engine that `--storage-engine` names.
pub(super) fn convert_if_asked(
    path: &Path,
    wal_dir: Option<&Path>,
    engine: StorageEngine,
) -> std::result::Result<(), ServeError> {
    let converted =
        named_engine(engine).map_or(Ok(()), |kind| Restoring::convert(path, wal_dir, kind));
    converted.map_err(|error| ServeError::System {
        doing: "convert the restored data to the engine of --storage-engine",
        source: io::Error::other(error),
    })
}

/// None for `auto`.
fn named_engine(engine: StorageEngine) -> Option<EngineKind> {
    engine.as_str().parse().ok()
}

/// The time by the member's clock or by the store's, whichever is earlier.
fn earlier_clock_ms(store: &Store) -> u64 {
    store.clock().unwrap_or(u64::MAX).min(time::now_ms())
}

fn restore(config: &Config, backup: &Backup) -> Result<Option<u64>> {
    let (path, wal_dir) = (&config.member.data_dir, config.member.wal_dir.as_deref());
    if !Restoring::clear_if_unused(path, wal_dir)? {
        return Ok(None);
    }
    let own = sole_member(config).ok_or(NOT_SOLE)?;
    let keys = Identities::read(backup.identity.as_deref())?;
    let store = Store::open(&backup.location, Access::Restore)?;
    let store = store.with_notice(|text| warn!("{text}"));
    let scratch = path.join("member");
    let mut archive = Archive::open(&store, keys, &scratch)?;
    if archive.is_empty()? {
        info!(url = %backup.location, "the archive holds no backup; starting without data");
        return Ok(None);
    }
    info!(url = %backup.location, "restoring the newest point of the archive");
    let engine = named_engine(config.storage.engine).unwrap_or(EngineKind::FOR_NEW_DATA);
    let dir = Restoring::begin_unattended(path, wal_dir, &EngineOptions::new(engine))?;
    let member = MemberId(own.id);
    let cluster = derived_ids::cluster_id(&[member]);
    let mut fill = || -> Result<_> {
        // The claim fails if another process starts a timeline after the listing.
        let newest = archive.catalog().timelines.last_key_value();
        let (&last, timeline) = newest.ok_or("the archive has notes, but no timeline")?;
        // A tip that is dated after it was stored was stamped by a wrong clock.
        let end_ms = timeline.tip().map_or(0, |tip| tip.point.time_ms);
        let end_ms = end_ms.min(archive.catalog().stored_ms);
        let Restored {
            machine,
            claim,
            point,
        } = archive.restore((Target::Newest, None), dir.engine(), &|_| {})?;
        check_membership(&own, machine.members().list())?;
        dir.note_origin(claim.cluster)?;
        // An earlier restore may have served revisions of which the archive has only the first.
        let skipped = u64::try_from(archive.revision_reached()? - point.revision).unwrap_or(0);
        let standing = refound(machine, vec![own.clone()], NonZeroU64::new(skipped + BUMP))?;
        let start = Point {
            index: standing.applied.index,
            time_ms: earlier_clock_ms(&store).max(end_ms + 1),
            revision: standing.revision.0,
        };
        let claim = Claim {
            timeline: last + 1,
            id: rand::random(),
            cluster: cluster.0,
            member: member.0,
            is_restored: true,
            start: Tip {
                point: start,
                ..Tip::default()
            },
        };
        claim.write(&store)?;
        warn!(restored = %point, revision = start.revision, timeline = claim.timeline, "restored from the archive");
        Ok((claim.id, standing.applied))
    };
    match fill() {
        Ok((claim_id, applied)) => {
            dir.finish(cluster, member, vec![own], applied)?;
            Ok(Some(claim_id))
        }
        Err(error) => {
            // What stays is marked as unfinished.
            let _left = dir.abandon();
            Err(error)
        }
    }
}

/// Other members of the archived cluster could still be running, with newer data.
fn check_membership(own: &Member, archived: &[Member]) -> Result<()> {
    let urls = |member: &Member| member.peer_ur_ls.iter().cloned().collect::<BTreeSet<_>>();
    if matches!(archived, [only] if only.name == own.name && urls(only) == urls(own)) {
        return Ok(());
    }
    let show = |member: &Member| format!("{:?} at {:?}", member.name, member.peer_ur_ls);
    let archived: Vec<String> = archived.iter().map(show).collect();
    let (archived, own) = (archived.join(", "), show(own));
    Err(format!(
        "the archive's last members are {archived}, not {own} alone: restore with `rusdutl backup restore`"
    )
    .into())
}
