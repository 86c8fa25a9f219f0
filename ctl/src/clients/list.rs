//! The output of `rusdctl clients`: one page of the connections of all members, and their number on each.

use super::members::Responses;
use crate::top::{Traffic, layout, output_width, rate};
use crate::{Result, text};
use clap::ArgMatches;
use jiff::Timestamp;
use rusd_proto::rusdpb::OpenConnection;
use serde::Serialize;
use std::cmp::Ordering;
use std::net::SocketAddr;

/// The values of `--sort`. The first is the default.
pub const ORDERS: [&str; 4] = ["requests", "watches", "leases", "address"];
const ROWS_DEFAULT: usize = 50;

/// The part of the list to print.
pub struct Page {
    order: String,
    rows: usize,
    /// From 1.
    number: usize,
}

impl Page {
    pub fn of(args: &ArgMatches, is_json: bool) -> Self {
        Self {
            order: args.get_one("sort").cloned().unwrap_or_default(),
            rows: match args.get_one("limit") {
                None if !is_json => ROWS_DEFAULT,
                None | Some(0) => usize::MAX,
                Some(rows) => *rows,
            },
            number: args.get_one::<u32>("page").map_or(1, |it| *it as usize),
        }
    }
}

#[derive(Serialize)]
struct Member {
    name: String,
    connections: Option<usize>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Row {
    member: String,
    address: String,
    #[serde(skip)]
    socket: Option<SocketAddr>,
    kind: String,
    users: Vec<String>,
    age_seconds: u64,
    #[serde(flatten)]
    traffic: Traffic,
    watches: u64,
    /// In hexadecimal, as `etcdctl lease` takes them.
    leases: Vec<String>,
    has_more_leases: bool,
    /// Of the client's certificate.
    issuer: Option<String>,
    /// In RFC 3339.
    expires: Option<String>,
}

#[derive(Serialize)]
struct Listing {
    members: Vec<Member>,
    connections: Vec<Row>,
}

impl Row {
    fn new(member: &str, connection: OpenConnection) -> Self {
        let issuer = Some(connection.issuer).filter(|it| !it.is_empty());
        // RFC 5280 writes "no expiry" as the last second of the year 9999, which is beyond a Timestamp.
        let expires = Timestamp::from_second(connection.not_after).unwrap_or(Timestamp::MAX);
        Self {
            member: member.to_owned(),
            socket: connection.address.parse().ok(),
            address: connection.address,
            kind: connection.kind,
            users: connection.users,
            age_seconds: connection.age_seconds,
            traffic: Traffic::default().plus(connection.per_second),
            watches: connection.watches,
            leases: connection
                .leases
                .iter()
                .map(|id| format!("{id:016x}"))
                .collect(),
            has_more_leases: connection.has_more_leases,
            expires: issuer.is_some().then(|| format!("{expires:.0}")),
            issuer,
        }
    }

    fn compare(&self, other: &Self, order: &str) -> Ordering {
        let by_watches = || other.watches.cmp(&self.watches);
        let by_leases = || other.leases.len().cmp(&self.leases.len());
        let first = match order {
            "address" => Ordering::Equal,
            "watches" => by_watches(),
            "leases" => by_leases(),
            _ => (self.traffic.busiest_first(&other.traffic))
                .then_with(by_watches)
                .then_with(by_leases),
        };
        first.then_with(|| self.socket.cmp(&other.socket))
    }

    fn cells(&self) -> [String; 10] {
        let more = if self.has_more_leases { "+" } else { "" };
        [
            rate(self.traffic.requests_per_second),
            text::bytes(self.traffic.bytes_in_per_second as i64),
            text::bytes(self.traffic.bytes_out_per_second as i64),
            rate(self.traffic.rejections_per_second),
            self.watches.to_string(),
            format!("{}{more}", self.leases.len()),
            age(self.age_seconds),
            self.member.clone(),
            self.address.clone(),
            self.client(),
        ]
    }

    fn client(&self) -> String {
        match self.users.is_empty() {
            true => "-".into(),
            false => format!("{} {}", self.kind, self.users.join(", ")),
        }
    }

    fn certificate_cells(&self) -> Option<[String; 4]> {
        let (expires, issuer) = (self.expires.clone()?, self.issuer.clone()?);
        Some([self.address.clone(), self.client(), expires, issuer])
    }
}

fn age(seconds: u64) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (length, unit) = units
        .into_iter()
        .find(|it| seconds >= 2 * it.0)
        .unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

impl Listing {
    fn new(responses: Responses<Vec<OpenConnection>>, page: &Page) -> Self {
        let (mut members, mut rows) = (Vec::new(), Vec::new());
        for (name, response) in responses {
            let (connections, error) = (
                response.as_ref().ok().map(Vec::len),
                response.as_ref().err().cloned(),
            );
            rows.extend(response.into_iter().flatten().map(|it| Row::new(&name, it)));
            members.push(Member {
                name,
                connections,
                error,
            });
        }
        rows.sort_by(|a, b| a.compare(b, &page.order));
        let rows = rows
            .into_iter()
            .skip(page.rows.saturating_mul(page.number - 1));
        let connections = rows.take(page.rows).collect();
        Self {
            members,
            connections,
        }
    }

    fn text(&self, page: &Page, width: usize) -> String {
        let mut members = vec![["MEMBER", "CONNECTIONS"].map(String::from)];
        members.extend(self.members.iter().map(|it| match &it.error {
            Some(error) => [it.name.clone(), format!("unknown: {error}")],
            None => [it.name.clone(), it.connections.unwrap_or(0).to_string()],
        }));
        let mut output = text::table(&members);
        if !self.connections.is_empty() {
            let heading = [
                "REQ/S",
                "IN/S",
                "OUT/S",
                "REJECTED/S",
                "WATCHES",
                "LEASES",
                "AGE",
                "MEMBER",
                "ADDRESS",
                "CLIENT",
            ];
            let mut rows = vec![heading.map(String::from)];
            rows.extend(self.connections.iter().map(Row::cells));
            output += "\n";
            output += &layout::table(&rows, &["AGE", "IN/S", "OUT/S", "REJECTED/S"], width);
        }
        // Beside the rates, these columns would not fit into a terminal.
        let mut rows =
            vec![["ADDRESS", "CLIENT", "CERTIFICATE EXPIRES", "ISSUER"].map(String::from)];
        rows.extend(self.connections.iter().filter_map(Row::certificate_cells));
        if rows.len() > 1 {
            output += "\n";
            output += &layout::table(&rows, &["CLIENT"], width);
        }
        let total: usize = self.members.iter().flat_map(|it| it.connections).sum();
        let (number, pages) = (page.number, total.div_ceil(page.rows).max(1));
        if number < pages {
            output += &format!(
                "\nPage {number} of {pages}. The next is --page={}.\n",
                number + 1
            );
        } else if number > pages {
            output += &format!("\nThe last page is --page={pages}.\n");
        } else if number > 1 {
            output += &format!("\nPage {number} of {pages}.\n");
        }
        output
    }
}

/// Also returns whether every member has responded.
pub fn output(
    responses: Responses<Vec<OpenConnection>>,
    page: &Page,
    is_json: bool,
) -> Result<(String, bool)> {
    let listing = Listing::new(responses, page);
    let output = match is_json {
        true => text::json(&listing)?,
        false => listing.text(page, output_width()),
    };
    Ok((output, listing.members.iter().all(|it| it.error.is_none())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_proto::rusdpb;

    fn listing(order: &str, rows: usize, number: usize) -> (Listing, Page) {
        let connection = |port, requests, watches, leases| OpenConnection {
            address: format!("192.0.2.1:{port}"),
            kind: "user".into(),
            users: vec!["eve\x1b[2J".into()],
            per_second: Some(rusdpb::Traffic {
                requests,
                ..Default::default()
            }),
            watches,
            leases: Vec::from_iter(0..leases),
            issuer: ["", "CN=ca\x1b[2J"][usize::from(port == 11)].into(),
            not_after: 1_800_000_000,
            ..OpenConnection::default()
        };
        let responses = vec![
            (
                "a".into(),
                Ok(vec![connection(10, 0.0, 5, 0), connection(11, 9.0, 0, 0)]),
            ),
            ("b".into(), Err("refused\x1b[m".into())),
            ("c".into(), Ok(vec![connection(9, 0.0, 0, 2)])),
        ];
        let order = order.into();
        let page = Page {
            order,
            rows,
            number,
        };
        (Listing::new(responses, &page), page)
    }

    #[test]
    fn pages_cover_the_connections_of_all_members_in_each_order() {
        for (order, ports) in
            ORDERS
                .into_iter()
                .zip([[11, 10, 9], [10, 9, 11], [9, 10, 11], [9, 10, 11]])
        {
            let rows = (1..=3).flat_map(|number| listing(order, 2, number).0.connections);
            let listed = Vec::from_iter(rows.filter_map(|it| Some(it.socket?.port())));
            assert_eq!(listed, ports, "{order}");
        }
        assert!(listing("address", usize::MAX, 3).0.connections.is_empty());
    }

    #[test]
    fn a_silent_member_is_unknown_and_names_stay_text() {
        let (listing, page) = listing("requests", 2, 1);
        let text = listing.text(&page, 80);
        for part in [
            "b       unknown: refused",
            r"user eve\u001b[2J",
            r"2027-01-15T08:00:00Z  CN=ca\u001b[2J",
            "Page 1 of 2. The next is --page=2.",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(text.matches("2027-01-15").count(), 1, "{text}");
        assert!(
            !text.contains('\x1b') && text.lines().all(|it| it.len() <= 80),
            "{text}"
        );
    }
}
