//! A sample as aligned lines of text of at most `width` columns. The first line of a table is its heading.

use super::layout::table;
use super::sample::{Prefix, Sample, Traffic};
use crate::text;
use rusd_proto::text::key_text;

const TRAFFIC_OPTIONAL: [&str; 3] = ["BUSY", "OUT/S", "IN/S"];

pub fn rate(per_second: f64) -> String {
    let decimals = usize::from(per_second > 0.0 && per_second < 100.0);
    format!("{per_second:.decimals$}")
}

fn bytes(count: f64) -> String {
    text::bytes(count as i64)
}

fn heading<const N: usize>(names: [&str; N]) -> Vec<[String; N]> {
    vec![names.map(String::from)]
}

fn traffic_row(traffic: &Traffic, [count, name]: [String; 2]) -> [String; 7] {
    [
        rate(traffic.requests_per_second),
        bytes(traffic.bytes_in_per_second),
        bytes(traffic.bytes_out_per_second),
        format!("{:.2}", traffic.seconds_per_second),
        rate(traffic.rejections_per_second),
        count,
        name,
    ]
}

pub fn members(sample: &Sample, width: usize) -> String {
    let mut rows = heading(["REQ/S", "IN/S", "OUT/S", "BUSY", "REJECTED/S", "MEMBER", ""]);
    for member in &sample.members {
        let last = [
            member.name.clone(),
            member.error.clone().unwrap_or_default(),
        ];
        let mut row = traffic_row(&member.traffic.unwrap_or_default(), last);
        if member.traffic.is_none() {
            row[..5].fill("-".into());
        }
        rows.push(row);
    }
    table(&rows, &TRAFFIC_OPTIONAL, width)
}

pub fn clients(sample: &Sample, has_connections: bool, width: usize) -> String {
    let mut rows = heading([
        "REQ/S",
        "IN/S",
        "OUT/S",
        "BUSY",
        "REJECTED/S",
        "CONNS",
        "CLIENT",
    ]);
    for client in &sample.clients {
        let name = format!("{} {}", client.kind, client.name);
        rows.push(traffic_row(
            &client.traffic,
            [client.open_connections.to_string(), name],
        ));
        for connection in client.connections.iter().filter(|_| has_connections) {
            let name = format!("  {} to {}", connection.address, connection.member);
            rows.push(traffic_row(&connection.traffic, [String::new(), name]));
        }
    }
    table(&rows, &TRAFFIC_OPTIONAL, width)
}

/// The total, and then the children.
pub fn prefixes(sample: &Sample, width: usize) -> String {
    let names = [
        "READ/S", "WRITE/S", "EVENT/S", "IN/S", "OUT/S", "WATCHERS", "KEYS", "SIZE", "PREFIX",
    ];
    let row = |it: &Prefix, name| {
        [
            rate(it.reads_per_second),
            rate(it.writes_per_second),
            rate(it.watch_events_per_second),
            bytes(it.written_bytes_per_second),
            bytes(it.read_bytes_per_second),
            it.watchers.to_string(),
            it.keys.map_or("-".into(), |keys| keys.to_string()),
            it.bytes.map_or("-".into(), |size| bytes(size as f64)),
            name,
        ]
    };
    let mut rows = heading(names);
    let counted = sample
        .members
        .iter()
        .filter(|it| it.error.is_none())
        .count();
    let scope = match sample.members.len() {
        all if counted < all => format!(" ({counted} of {all} members)"),
        _ => String::new(),
    };
    let parent = key_text(&sample.prefix);
    rows.push(row(&sample.total, format!("total {parent}{scope}")));
    rows.extend(sample.prefixes.iter().map(|it| row(it, key_text(&it.name))));
    // The total names the parent, so the children can omit it.
    if text::table(&rows)
        .lines()
        .any(|it| it.chars().count() > width)
    {
        for [.., name] in rows.iter_mut().skip(2) {
            if let Some(own) = name.strip_prefix(&parent).filter(|it| !it.is_empty()) {
                *name = own.to_owned();
            }
        }
    }
    table(
        &rows,
        &["WATCHERS", "OUT/S", "IN/S", "EVENT/S", "KEYS"],
        width,
    )
}

pub fn hot_keys(sample: &Sample, width: usize) -> String {
    let mut rows = heading(["READ/S", "WRITE/S", "EVENT/S", "HOT KEY"]);
    for key in &sample.hot_keys {
        let rates = [
            key.reads_per_second,
            key.writes_per_second,
            key.watch_events_per_second,
        ];
        let [reads, writes, events] = rates.map(rate);
        rows.push([reads, writes, events, key_text(&key.name)]);
    }
    table(&rows, &["EVENT/S"], width)
}

/// The rates of prefixes and keys have no column for rejections, so without this line a limit would seem to fail.
pub fn note(sample: &Sample) -> Option<&'static str> {
    let mut traffic = sample.members.iter().filter_map(|it| it.traffic);
    traffic
        .any(|it| it.rejections_per_second > 0.0)
        .then_some("REQ/S, READ/S and WRITE/S include the rejected requests.")
}

/// All four tables, and any note.
pub fn text(sample: &Sample, has_connections: bool, width: usize) -> String {
    let clients = clients(sample, has_connections, width);
    let mut parts = vec![
        members(sample, width),
        prefixes(sample, width),
        clients,
        hot_keys(sample, width),
    ];
    parts.extend(note(sample).map(|note| format!("{note}\n")));
    parts.join("\n")
}
