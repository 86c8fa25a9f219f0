//! `--restore-if-empty`: of a single member, and of all members of a cluster with `--auto-membership`.

use super::line;
use super::obstacles::sole_member;
use rusd_autopilot::{Listing, Owner, RestorePoint};
use rusd_backup_archive::{
    Access, Archive, Claim, Descent, Identities, Objects, Point, Provenance, Restored, Store,
    Target, Tie, Tip, time,
};
use rusd_disk::Restoring;
use rusd_etcd_files::{Bump, refound};
use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::{ClusterId, MemberId};
use rusd_settings::{Config, StorageEngine};
use rusd_storage::engine::EngineKind;
use tracing::{info, warn};

const NOT_SOLE: &str = "it needs a new single-member cluster: list only this member in --initial-cluster, set \
                        --auto-membership, or restore each member with `rusdutl backup restore`";
const NO_TIMELINE: &str = "the archive has notes, but no timeline";

pub(super) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The cluster that a restore creates.
struct Plan {
    cluster: ClusterId,
    own: MemberId,
    /// The first one owns the new timeline.
    members: Vec<Member>,
    claim_id: u64,
    /// The point that all members have agreed on. None for a single member.
    agreed: Option<RestorePoint>,
}

/// None for `auto`.
pub(crate) fn named_engine(engine: StorageEngine) -> Option<EngineKind> {
    engine.as_str().parse().ok()
}

fn with_archive<T>(
    config: &Config,
    work: impl FnOnce(&Store, &mut Archive<'_>) -> Result<T>,
) -> Result<T> {
    let backup = config.backup.as_ref().ok_or("--backup-url is not set")?;
    let keys = Identities::read_all(&backup.identities)?;
    let store = Store::open(&backup.location, Access::Restore)?.with_notice(|text| warn!("{text}"));
    let scratch = &config.member.data_dir;
    work(&store, &mut Archive::open_outline(&store, keys, scratch)?)
}

/// Restores a single member that has no data. Returns the ID of the claim of its new timeline.
pub(crate) fn alone(config: &Config) -> Result<Option<u64>> {
    if !Restoring::clear_if_unused(&config.member.data_dir, config.member.wal_dir.as_deref())? {
        return Ok(None);
    }
    let member = sole_member(config).ok_or(NOT_SOLE)?;
    let (own, claim_id) = (MemberId(member.id), rand::random());
    let plan = Plan {
        cluster: derived_ids::cluster_id(&[own]),
        own,
        members: vec![member],
        claim_id,
        agreed: None,
    };
    with_archive(config, |store, archive| {
        if archive.is_empty()? {
            info!(
                routine = false,
                url = url(config),
                "the archive holds no backup; starting without data"
            );
            return Ok(None);
        }
        restore(config, store, archive, plan, &|_| Ok(()))?;
        Ok(Some(claim_id))
    })
}

/// What the archive holds now.
pub(in crate::node) fn list(config: &Config) -> Result<Listing> {
    with_archive(config, |_, archive| {
        if archive.is_empty()? {
            return Ok(Listing::Empty);
        }
        let no_point = "it has no restorable state: run `rusdutl backup verify URL`";
        archive.outline().windows().pop().ok_or(no_point)?;
        std::fs::create_dir_all(&config.member.data_dir)?;
        let timeline = line::choose(config, archive)?;
        let catalog = archive.outline();
        let window = catalog.timeline(timeline).windows().pop().ok_or(no_point)?;
        // Another line may go on, and the members must agree on the point.
        let mut others = archive.lines().open(catalog);
        others.retain(|it| *it != timeline);
        let point = RestorePoint {
            timeline: window.timeline,
            index: window.end.index,
            last_timeline: *catalog.timelines.last_key_value().ok_or(NO_TIMELINE)?.0,
            revision_reached: archive.revision_reached_without(&others)?,
        };
        let changed_ms = if others.is_empty() {
            catalog.stored_ms
        } else {
            window.end.time_ms
        };
        Ok(Listing::Backup(point, changed_ms))
    })
}

/// Restores one member of a new cluster. `mark` runs before the data becomes usable. Returns the ID of the claim if
/// this member owns the new timeline.
pub(in crate::node) fn together(
    config: &Config,
    owner: Owner,
    members: Vec<Member>,
    agreed: RestorePoint,
    mark: &dyn Fn() -> Result<()>,
) -> Result<Option<u64>> {
    Restoring::clear_if_unused(&config.member.data_dir, config.member.wal_dir.as_deref())?;
    let (claim_id, is_first) = (
        owner.history,
        members.first().is_some_and(|it| it.id == owner.member),
    );
    let plan = Plan {
        cluster: ClusterId(owner.cluster),
        own: MemberId(owner.member),
        members,
        claim_id,
        agreed: Some(agreed),
    };
    let check = |it: &Restored| match (it.claim.timeline, it.point.index)
        == (agreed.timeline, agreed.index)
    {
        true => mark(),
        false => Err(format!(
            "the archive has changed since the members agreed on it, and ends at {}",
            it.point
        )
        .into()),
    };
    with_archive(config, |store, archive| {
        restore(config, store, archive, plan, &check)
    })?;
    Ok(is_first.then_some(claim_id))
}

fn url(config: &Config) -> Option<String> {
    config.backup.as_ref().map(|it| it.location.to_string())
}

/// The time by the member's clock or by the store's, whichever is earlier.
fn earlier_clock_ms(store: &Store) -> u64 {
    store.clock().unwrap_or(u64::MAX).min(time::now_ms())
}

/// Each member writes the same claim, and the first one wins.
fn write_claim(
    store: &Store,
    plan: &Plan,
    timeline: u32,
    start: Point,
    descent: &Descent,
) -> Result<Claim> {
    let claim = Claim {
        timeline,
        id: plan.claim_id,
        cluster: plan.cluster.0,
        member: plan.members.first().map_or(plan.own.0, |it| it.id),
        is_restored: true,
        start: Tip {
            point: start,
            ..Tip::default()
        },
    };
    let ours = || {
        Claim::read(store, timeline)
            .ok()
            .filter(|it| it.id == claim.id)
    };
    let written = claim.write_with_descent(store, descent);
    Ok(written
        .map(|()| claim)
        .or_else(|error| ours().ok_or(error))?)
}

/// The timeline to restore. None for the newest, if no other line exists.
fn source(
    config: &Config,
    archive: &mut Archive<'_>,
    plan: &Plan,
    newest: u32,
) -> Result<Option<u32>> {
    let has_forked = archive.lines().open(archive.outline()).len() > 1;
    match plan.agreed {
        // A faster member may have started the next timeline already.
        Some(agreed) => {
            Ok((has_forked || agreed.last_timeline != newest).then_some(agreed.timeline))
        }
        None => has_forked
            .then(|| line::choose(config, archive))
            .transpose(),
    }
}

/// The new timeline follows only the one that was restored. Any other line stays open.
fn descent(config: &Config, archive: &Archive<'_>, source: u32, through: u64) -> Descent {
    let retention = config.backup.as_ref().and_then(|it| it.retention);
    let interval = config.backup.as_ref().map(|it| it.interval);
    let [retention_ms, interval_ms] = [retention, interval].map(|it| it.map(crate::node::millis));
    let mut descent = Descent::new(retention_ms, interval_ms);
    descent.inherit(archive.lines(), archive.outline(), source, through);
    descent
}

/// The restored data has a part of one timeline, and starts another.
fn provenance(config: &Config, (source, through): (&Claim, u64), own: &Claim) -> Provenance {
    let mut provenance = Provenance::default();
    provenance.note(Tie::Inherited, source, through);
    provenance.note(Tie::Own, own, own.start.point.index);
    if let Some(backup) = config.backup.as_ref() {
        provenance.note_archive(Provenance::archive_id(&backup.location));
    }
    provenance
}

fn restore(
    config: &Config,
    store: &Store,
    archive: &mut Archive<'_>,
    plan: Plan,
    check: &dyn Fn(&Restored) -> Result<()>,
) -> Result<()> {
    info!(
        url = url(config),
        "restoring the newest state of the archive"
    );
    let engine = named_engine(config.storage.engine).unwrap_or(EngineKind::FOR_NEW_DATA);
    let (path, wal_dir) = (&config.member.data_dir, config.member.wal_dir.as_deref());
    let options = rusd_disk::engine_options(&config.storage, engine);
    let dir = Restoring::begin_unattended(path, wal_dir, &options)?;
    let mut fill = || -> Result<_> {
        // The claim fails if another cluster starts a timeline after the listing.
        let (&newest, timeline) = archive
            .outline()
            .timelines
            .last_key_value()
            .ok_or(NO_TIMELINE)?;
        // A tip that is dated after it was stored was stamped by a wrong clock.
        let end_ms = timeline
            .tip()
            .map_or(0, |tip| tip.point.time_ms)
            .min(archive.outline().stored_ms);
        let only = source(config, archive, &plan, newest)?;
        let restored = archive.restore((Target::Newest, only), dir.engine(), &|_| {})?;
        line::check_members(config, restored.machine.members().list())?;
        check(&restored)?;
        let Restored {
            machine,
            claim,
            point,
        } = restored;
        dir.note_origin(claim.cluster)?;
        let (last, reached) = match plan.agreed {
            Some(agreed) => (agreed.last_timeline, agreed.revision_reached),
            None => (newest, archive.revision_reached()?),
        };
        let old = machine.members().list().to_vec();
        let standing = refound(machine, plan.members.clone(), Bump::Default { reached })?;
        let start = Point {
            index: standing.applied.index,
            time_ms: earlier_clock_ms(store).max(end_ms + 1),
            revision: standing.revision.0,
        };
        let timeline = last + 1;
        let descent = descent(config, archive, claim.timeline, point.index);
        let own = write_claim(store, &plan, timeline, start, &descent)?;
        dir.note_provenance(provenance(config, (&claim, point.index), &own))?;
        warn!(restored = %point, revision = start.revision, timeline, "restored from the archive");
        Ok((standing.applied, old))
    };
    match fill() {
        Ok((applied, old)) => {
            Ok(dir.finish(plan.cluster, plan.own, plan.members, applied, &old)?)
        }
        Err(error) => {
            // What stays is marked as unfinished.
            let _left = dir.abandon();
            Err(error)
        }
    }
}
