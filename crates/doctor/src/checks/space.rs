//! Free disk space and the checkpoint. Only rusd reports them, so there is no finding for a cluster of etcd.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;
use crate::units::bytes;

/// A disk is nearly full if its free space is below both of these.
const FREE_SHARE_MIN: f64 = 0.1;
const FREE_BYTES_MIN: f64 = (2_u64 << 30) as f64;

/// The free bytes and the size of the fuller one of a member's file systems.
fn fullest(member: &Member) -> Option<(f64, f64)> {
    let metrics = member.metrics()?;
    let of = |name, part| {
        let mut samples = metrics.samples(name);
        Some(samples.find(|it| it.label("part") == Some(part))?.value)
    };
    let volume = |part| of("rusd_disk_free_bytes", part).zip(of("rusd_disk_size_bytes", part));
    let volumes = ["storage", "log"].into_iter().filter_map(volume);
    volumes.min_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)))
}

fn report_full(name: &str, amounts: &str, is_paused: bool, found: &mut Findings) {
    if is_paused {
        found.add(
            Level::Blocker,
            format!("The disk of {name} is full, so it takes no entries: {amounts}."),
            "Free space or enlarge the volume. The member then resumes by itself. If its data directory has \
             `membership/replaced`, that may be deleted. If much is free, check the inodes and the user's quota. \
             A snapshot that did not fit is offered again within 30 s.",
        );
    } else {
        found.add(
            Level::Blocker,
            format!("The data of {name} does not fit on its disk, so writes are refused: {amounts}."),
            "Free space, enlarge the volume, or delete keys, compact and defragment. If NOSPACE is raised, then \
             run `etcdctl alarm disarm`. If its data directory has `membership/replaced`, that may be deleted.",
        );
    }
}

pub(crate) fn disk_space(cluster: &Observed<'_>, found: &mut Findings) {
    let (mut least, mut unknown) = (None::<f64>, Vec::new());
    for (member, _) in cluster.reachable() {
        let name = member.name();
        let Some((metrics, (free, size))) = member.metrics().zip(fullest(member)) else {
            unknown.extend((member.kind() == Some("rusd")).then_some(member));
            continue;
        };
        least = Some(least.map_or(free, |least| least.min(free)));
        let is_set = |name| metrics.value(name).is_some_and(|value| value > 0.0);
        let amounts = format!("{} of {} are free", bytes(free as i64), bytes(size as i64));
        if is_set("rusd_disk_full") || is_set("rusd_disk_log_paused") {
            report_full(&name, &amounts, is_set("rusd_disk_log_paused"), found);
        } else if is_set("rusd_disk_short") {
            found.add(
                Level::Warning,
                format!(
                    "The disk of {name} is short of space: {amounts}. It keeps no checkpoint, and no Raft log for slow \
                     members or the backup."
                ),
                "Free space or enlarge the volume.",
            );
        } else if free < FREE_BYTES_MIN.min(size * FREE_SHARE_MIN) {
            let message = format!("The disk of {name} is nearly full: {amounts}.");
            found.add(Level::Warning, message, "Free space or enlarge the volume.");
        }
        // The metric is about the last snapshot. The member may since have caught up from another leader's log.
        if is_set("rusd_snapshot_lacks_space")
            && !(member.is_healthy() && cluster.lag(member) == Some(0))
        {
            found.add(
                Level::Warning,
                format!("{name} cannot catch up, because the leader's snapshot does not fit on its disk: {amounts}."),
                "Free space or enlarge the volume. `membership/replaced` in its data directory may be deleted.",
            );
        }
        if is_set("rusd_checkpoint_missing") {
            found.add(
                Level::Warning,
                format!(
                    "{name} has no usable checkpoint, so damaged storage could be recovered only from a backup. On its \
                     disk, {amounts}."
                ),
                "Make room on the disk for a compressed copy of the data. The member's log has the cause, and the \
                 member tries again within 10 minutes.",
            );
        }
    }
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("The free disk space of {} is unknown.", names(unknown)),
            "Make /metrics available on the member's client URL.",
        );
    }
    if let Some(least) = least {
        let least = bytes(least as i64);
        found.otherwise_ok(format!(
            "Each rusd member has at least {least} of free disk space."
        ));
    }
}
