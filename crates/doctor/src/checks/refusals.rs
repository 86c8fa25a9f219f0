//! Why a member has answered `too many requests`, to whom, and what to change.

use super::Findings;
use super::requests::{counted, period};
use crate::recent::Counts;
use crate::report::Level;

/// The labels of `rusd_refusals_total` that the memory limit causes, each with its cause and its remedy.
#[rustfmt::skip]
const OF_MEMORY: &[[&str; 3]] = &[
    ["write_memory", "its memory use was too high for writes", "Delete keys and compact the history"],
    ["request_memory", "large requests found no memory", "Send fewer large requests at a time"],
    ["response_memory", "large responses found no memory", "Read less at a time"],
    ["response_size", "a response did not fit in memory", "Read in pages, and leave out prev_kv"],
    ["calls", "too many calls were open", "Open fewer calls and streams at a time"],
    ["watches", "its watches took all of their memory", "Cancel watches"],
];
const RAISE: &str = "Or raise the container's memory limit and --memory-limit.";

/// The other labels.
#[rustfmt::skip]
const OF_LOAD: &[[&str; 3]] = &[
    ["write_queue", "writes waited too long for their turn", "Slow the client down with `rusdctl limit set`"],
    ["disk_space", "writes waited too long for disk space", "Compact the history, or enlarge the volume of --data-dir"],
    ["apply_backlog", "it applies entries too slowly", "Give it more CPU, or limit writes with `rusdctl limit set`"],
    ["proposals", "too many proposals waited for a quorum", "Check disks and links, or use `rusdctl limit set`"],
    ["reads", "too many reads waited", "Slow the client down with `rusdctl limit set`"],
    ["logins", "too many passwords waited to be hashed", "Have clients reuse their tokens, or lower --bcrypt-cost"],
    ["renewals", "too many lease renewals waited", "Renew less often, with a longer TTL"],
    ["snapshots", "too many snapshots were being downloaded", "Run fewer `etcdctl snapshot save` at a time"],
    ["mailbox", "an internal queue was full", "Give it more CPU, or slow the client down with `rusdctl limit set`"],
];
const UNKNOWN: [&str; 2] = ["this rusdctl does not know the reason", "Upgrade rusdctl"];

/// Adds a finding for each recent reason that is, or is not, caused by the memory limit.
pub(super) fn report(name: &str, recent: &Counts, of_memory: bool, found: &mut Findings) {
    for (reason, count) in &recent.refusals {
        let find = |table: &[[&'static str; 3]]| {
            let row = table.iter().find(|[label, ..]| label == reason);
            row.map(|[_, cause, remedy]| [*cause, *remedy])
        };
        let ([cause, remedy], more) = match (find(OF_MEMORY), of_memory) {
            (Some(row), true) => (row, RAISE),
            (None, false) => (
                find(OF_LOAD).unwrap_or(UNKNOWN),
                "`rusdctl top` shows all clients.",
            ),
            _ => continue,
        };
        let (requests, period) = (counted(*count, "request"), period(recent.seconds));
        let client = recent.rejected_client.as_ref();
        let client = client.map(|it| format!(" The client with the most rejections is {it}."));
        let client = client.unwrap_or_default();
        found.add(
            Level::Warning,
            format!("{name} rejected {requests} {period}, because {cause} ({reason}).{client}"),
            format!("{remedy}. {more}"),
        );
    }
}
