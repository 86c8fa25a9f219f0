//! Effects as the golden scripts print them.
#![allow(clippy::unwrap_used)]

use raft::eraftpb::{Entry, Message, MessageType};
use rusd_messages::mvcc::{Apply, EntryKind};
use rusd_raft::log::Append;

/// `1..3 5` for 1, 2, 3, 5.
pub fn ranges(numbers: &[u64]) -> String {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for number in numbers {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ => runs.push((*number, *number)),
        }
    }
    let runs: Vec<String> = runs
        .iter()
        .map(|(first, last)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}..{last}")
            }
        })
        .collect();
    runs.join(" ")
}

fn show_entries(entries: &[Entry]) -> String {
    let indexes: Vec<u64> = entries.iter().map(|entry| entry.index).collect();
    let term = entries.last().map_or(0, |entry| entry.term);
    format!("{}@{term}", ranges(&indexes))
}

pub fn show_append(append: &Append) -> String {
    let mut parts = Vec::new();
    if !append.entries.is_empty() {
        parts.push(format!("entries {}", show_entries(&append.entries)));
    }
    if let Some(vote) = append.vote {
        parts.push(format!(
            "term {} vote {:x} commit {}",
            vote.term, vote.vote, vote.commit
        ));
    }
    if let Some(conf) = &append.conf {
        let mut voters: Vec<String> = conf
            .state
            .voters
            .iter()
            .map(|id| format!("{id:x}"))
            .collect();
        voters.sort();
        parts.push(format!("voters {} as of {}", voters.join(","), conf.index));
    }
    if let Some(truncated) = append.truncate {
        parts.push(format!(
            "truncate through {}@{}",
            truncated.index, truncated.term
        ));
    }
    if let Some(lost) = &append.lost {
        parts.push(format!("lost {lost:?}"));
    }
    parts.push(if append.must_sync { "sync" } else { "no sync" }.to_owned());
    parts.join(", ")
}

pub fn show_apply(apply: &Apply) -> String {
    let indexes: Vec<u64> = apply.entries.iter().map(|entry| entry.index.0).collect();
    let callers = apply
        .entries
        .iter()
        .filter(|entry| entry.reply.is_some())
        .count();
    let last = apply.entries.last().unwrap();
    let conf = if last.kind == EntryKind::ConfChange {
        ", a conf change at its end"
    } else {
        ""
    };
    format!(
        "{}@{}, {callers} callers{conf}",
        ranges(&indexes),
        last.term
    )
}

pub fn show_message(message: &Message) -> String {
    let entries = if message.entries.is_empty() {
        String::new()
    } else if message.get_msg_type() == MessageType::MsgPropose {
        format!(", {} entries", message.entries.len())
    } else if message.get_msg_type() == MessageType::MsgReadIndex {
        ", context".to_owned()
    } else {
        format!(", entries {}", show_entries(&message.entries))
    };
    let context = if message.context.is_empty() {
        ""
    } else {
        ", context"
    };
    let reject = match (message.reject, message.reject_hint) {
        (true, _) => ", rejected".to_owned(),
        (false, 0) => String::new(),
        (false, index) if message.context == "receipt" => format!(", receipt for {index}"),
        (false, ms) => format!(", promise of {ms} ms"),
    };
    format!(
        "{:?} to {:x}: term {}, index {}, commit {}{entries}{context}{reject}",
        message.get_msg_type(),
        message.to,
        message.term,
        message.index,
        message.commit
    )
}
