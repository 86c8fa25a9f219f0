//! Chooses the line of the archive that an unattended restore may take: the only one that has this cluster's members.

use super::restore::Result;
use rusd_backup_archive::{Archive, Target};
use rusd_proto::etcdserverpb::Member;
use rusd_settings::Config;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A waiting member lists the archive every few seconds. It replays a line that goes on only this often.
const REPLAY_INTERVAL: Duration = Duration::from_secs(300);

/// The members at the end of a timeline, as of a replay.
struct Replayed {
    index: u64,
    at: Instant,
    members: Vec<Member>,
}

/// By the number and the claim ID of each open timeline.
static REPLAYED: Mutex<BTreeMap<(u32, Option<u64>), Replayed>> = Mutex::new(BTreeMap::new());

/// Fails unless the archived members are those of this configuration.
///
/// A single member must have been alone, because others could still be running with newer data. A cluster with
/// `--auto-membership` may have been resized, so one of the two lists must contain the other.
pub(super) fn check_members(config: &Config, archived: &[Member]) -> Result<()> {
    let own = config.cluster.initial.founders(&config.cluster.token);
    let urls = |it: &Member| BTreeSet::from_iter(it.peer_ur_ls.clone());
    // A member has no name until it has started.
    let is_same = |one: &Member, other: &Member| {
        urls(one) == urls(other)
            && (one.name == other.name || one.name.is_empty() || other.name.is_empty())
    };
    let contains = |all: &[Member], part: &[Member]| {
        !part.is_empty()
            && part
                .iter()
                .all(|one| all.iter().any(|other| is_same(one, other)))
    };
    if contains(&own, archived)
        || config.cluster.auto_membership.is_some() && contains(archived, &own)
    {
        return Ok(());
    }
    let show = |members: &[Member]| {
        Vec::from_iter(
            members
                .iter()
                .map(|it| format!("{:?} at {:?}", it.name, it.peer_ur_ls)),
        )
        .join(", ")
    };
    let (archived, own) = (show(archived), show(&own));
    Err(format!(
        "the archive's last members are {archived}, not {own}: give this cluster a --backup-url of its own, or restore \
         with `rusdutl backup restore`"
    )
    .into())
}

fn last_members(archive: &mut Archive<'_>, timeline: u32, open: &[u32]) -> Result<Vec<Member>> {
    let mut known = REPLAYED.lock().unwrap_or_else(PoisonError::into_inner);
    let key = (timeline, archive.lines().claim(timeline).map(|it| it.id));
    known.retain(|it, _| open.contains(&it.0) && (it.0 != timeline || *it == key));
    let index = archive.lines().end(archive.outline(), timeline).index;
    if let Some(replayed) = known
        .get(&key)
        .filter(|it| it.index == index || it.at.elapsed() < REPLAY_INTERVAL)
    {
        return Ok(replayed.members.clone());
    }
    tracing::info!(timeline, "replaying the archive to find its last members");
    let replayed = archive.restore_temporary((Target::Newest, Some(timeline)), &|_| {})?;
    let (members, at) = (
        replayed.restored.machine.members().list().to_vec(),
        Instant::now(),
    );
    known.insert(
        key,
        Replayed {
            index,
            at,
            members: members.clone(),
        },
    );
    Ok(members)
}

/// The timeline to restore. The restore checks its members again.
pub(super) fn choose(config: &Config, archive: &mut Archive<'_>) -> Result<u32> {
    let open = archive.lines().open(archive.outline());
    if let [only] = open[..] {
        if check_members(config, &archive.members_of_base(only)?).is_err() {
            check_members(config, &last_members(archive, only, &open)?)?;
        }
        return Ok(only);
    }
    let mut own = Vec::new();
    for &timeline in &open {
        own.extend(
            check_members(config, &last_members(archive, timeline, &open)?)
                .ok()
                .map(|()| timeline),
        );
    }
    if let [only] = own[..] {
        return Ok(only);
    }
    let lines = Vec::from_iter(
        open.iter()
            .map(|it| archive.lines().describe(archive.outline(), *it)),
    );
    Err(format!(
        "the archive has forked, and {} of its timelines have this cluster's members: {}. Restore one with `rusdutl \
         backup restore --timeline`, or remove the others with `rusdutl backup remove`",
        own.len(),
        lines.join("; ")
    )
    .into())
}
