//! The sum of the members' responses. It is also the JSON output.

use crate::Result;
use prost::bytes::Bytes;
use rusd_proto::rusdpb::{self, ActivityResponse, ClientsResponse, Rates, SizesResponse};
use rusd_proto::usage::JsonPrefix;
use serde::Serialize;
use std::collections::BTreeMap;

/// What one member reports.
pub struct Response {
    pub activity: ActivityResponse,
    pub clients: ClientsResponse,
}

#[derive(Serialize)]
pub struct Sample {
    #[serde(skip)]
    pub prefix: Bytes,
    pub members: Vec<Member>,
    pub total: Prefix,
    pub prefixes: Vec<Prefix>,
    pub hot_keys: Vec<Prefix>,
    pub clients: Vec<Client>,
}

#[derive(Serialize)]
pub struct Member {
    pub name: String,
    #[serde(flatten)]
    pub traffic: Option<Traffic>,
    pub error: Option<String>,
}

#[derive(Serialize)]
pub struct Prefix {
    #[serde(skip)]
    pub name: Bytes,
    #[serde(skip)]
    #[cfg_attr(not(feature = "tui"), allow(dead_code))]
    pub is_key: bool,
    #[serde(flatten)]
    json: JsonPrefix,
    pub reads_per_second: f64,
    pub writes_per_second: f64,
    pub watch_events_per_second: f64,
    pub read_bytes_per_second: f64,
    pub written_bytes_per_second: f64,
    pub watchers: u64,
    /// None if the size is not known.
    pub keys: Option<u64>,
    pub bytes: Option<u64>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub struct Traffic {
    pub requests_per_second: f64,
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
    /// The mean number of unary calls in flight.
    pub seconds_per_second: f64,
    pub rejections_per_second: f64,
}

#[derive(Default, Serialize)]
pub struct Client {
    pub kind: String,
    pub name: String,
    #[serde(flatten)]
    pub traffic: Traffic,
    pub requests_total: u64,
    pub open_connections: u64,
    pub connections: Vec<Connection>,
}

#[derive(Serialize)]
pub struct Connection {
    pub member: String,
    pub address: String,
    #[serde(flatten)]
    pub traffic: Traffic,
}

impl Traffic {
    pub fn plus(self, more: Option<rusdpb::Traffic>) -> Self {
        let more = more.unwrap_or_default();
        Self {
            requests_per_second: self.requests_per_second + more.requests,
            bytes_in_per_second: self.bytes_in_per_second + more.bytes_in,
            bytes_out_per_second: self.bytes_out_per_second + more.bytes_out,
            seconds_per_second: self.seconds_per_second + more.seconds,
            rejections_per_second: self.rejections_per_second + more.rejections,
        }
    }

    pub fn busiest_first(&self, other: &Self) -> std::cmp::Ordering {
        let by_requests = other
            .requests_per_second
            .total_cmp(&self.requests_per_second);
        by_requests.then(
            other
                .bytes_out_per_second
                .total_cmp(&self.bytes_out_per_second),
        )
    }
}

impl Prefix {
    fn new(rates: Rates, size: Option<&rusdpb::Size>) -> Self {
        Self {
            json: JsonPrefix::new(&rates.prefix, rates.is_key),
            name: rates.prefix,
            is_key: rates.is_key,
            reads_per_second: rates.reads,
            writes_per_second: rates.writes,
            watch_events_per_second: rates.watch_events,
            read_bytes_per_second: rates.read_bytes,
            written_bytes_per_second: rates.written_bytes,
            watchers: rates.watchers,
            keys: size.map(|size| size.keys),
            bytes: size.map(|size| size.bytes),
        }
    }
}

fn add(sum: &mut Rates, more: &Rates) {
    sum.reads += more.reads;
    sum.writes += more.writes;
    sum.watch_events += more.watch_events;
    sum.read_bytes += more.read_bytes;
    sum.written_bytes += more.written_bytes;
    sum.watchers = sum.watchers.saturating_add(more.watchers);
}

fn idle(prefix: &Bytes, is_key: bool) -> Rates {
    Rates {
        prefix: prefix.clone(),
        is_key,
        ..Rates::default()
    }
}

/// The busiest rows, and then the largest of those that have only a size.
fn prefixes<'a>(
    rates: impl Iterator<Item = &'a Rates>,
    sizes: &[rusdpb::Size],
    limit: usize,
) -> Vec<Prefix> {
    let sized = sizes
        .iter()
        .map(|size| (&size.prefix, (idle(&size.prefix, size.is_key), Some(size))));
    let mut rows: BTreeMap<_, _> = sized.collect();
    for more in rates {
        let row = rows.entry(&more.prefix);
        add(
            &mut row
                .or_insert_with(|| (idle(&more.prefix, more.is_key), None))
                .0,
            more,
        );
    }
    let mut rows: Vec<_> = rows.into_values().collect();
    let bytes = |size: &Option<&rusdpb::Size>| size.map(|size| size.bytes);
    rows.sort_by(|a, b| a.0.busiest_first(&b.0).then(bytes(&b.1).cmp(&bytes(&a.1))));
    let rows = rows.into_iter().take(limit);
    rows.map(|(rates, size)| Prefix::new(rates, size)).collect()
}

fn clients(responses: &[(&String, &Response)], limit: usize) -> Vec<Client> {
    let mut sums = BTreeMap::<_, Client>::new();
    for (member, response) in responses {
        for more in &response.clients.clients {
            let sum = sums.entry((&more.kind, &more.name)).or_default();
            (sum.kind, sum.name) = (more.kind.clone(), more.name.clone());
            sum.traffic = sum.traffic.plus(more.per_second);
            let requests = more.total.unwrap_or_default().requests as u64;
            sum.requests_total = sum.requests_total.saturating_add(requests);
            sum.open_connections += u64::from(more.open_connections);
            sum.connections
                .extend(more.connections.iter().map(|connection| Connection {
                    member: (*member).clone(),
                    address: connection.address.clone(),
                    traffic: Traffic::default().plus(connection.per_second),
                }));
            sum.connections
                .sort_by(|a, b| a.traffic.busiest_first(&b.traffic));
        }
    }
    let mut clients: Vec<_> = sums.into_values().collect();
    clients.sort_by(|a, b| a.traffic.busiest_first(&b.traffic));
    clients.truncate(limit);
    clients
}

impl Sample {
    /// Rates are summed, because each member counts its own clients. Sizes are those of one member.
    pub fn new(
        prefix: Bytes,
        by_name: Vec<(String, Result<Response>)>,
        sizes: Option<SizesResponse>,
        limit: usize,
    ) -> Self {
        let sizes = sizes.unwrap_or_default();
        let responses = by_name
            .iter()
            .filter_map(|(name, response)| Some((name, response.as_ref().ok()?)));
        let responses: Vec<_> = responses.collect();
        let activities = || responses.iter().map(|(_, response)| &response.activity);
        let mut total = idle(&prefix, false);
        activities()
            .flat_map(|it| &it.total)
            .for_each(|more| add(&mut total, more));
        let members = by_name.iter().map(|(name, response)| Member {
            name: name.clone(),
            traffic: response
                .as_ref()
                .ok()
                .map(|it| Traffic::default().plus(it.clients.per_second)),
            error: response.as_ref().err().cloned(),
        });
        Self {
            prefix,
            members: members.collect(),
            total: Prefix::new(total, sizes.total.as_ref()),
            prefixes: prefixes(
                activities().flat_map(|it| &it.children),
                &sizes.children,
                limit,
            ),
            hot_keys: prefixes(activities().flat_map(|it| &it.hot_keys), &[], limit),
            clients: clients(&responses, limit),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Two members that respond, and one that does not. Each name has an escape sequence.
    pub fn example() -> Sample {
        let response = |writes| {
            let rates = |prefix: &'static str, is_key| Rates {
                writes,
                ..idle(&prefix.into(), is_key)
            };
            let per_second = Some(rusdpb::Traffic {
                requests: writes,
                ..rusdpb::Traffic::default()
            });
            let activity = ActivityResponse {
                total: Some(rates("/", false)),
                children: vec![rates("/busy\x1b[2J/", false)],
                hot_keys: vec![rates("/busy\x1b[2J/key\n", true)],
                ..ActivityResponse::default()
            };
            let clients = vec![rusdpb::ClientUsage {
                kind: "user".into(),
                name: "eve\x1b]0;x\x07".into(),
                per_second,
                connections: vec![rusdpb::ConnectionUsage {
                    address: "192.0.2.1:1".into(),
                    total: None,
                    per_second,
                }],
                ..rusdpb::ClientUsage::default()
            }];
            let clients = ClientsResponse {
                clients,
                per_second,
                ..ClientsResponse::default()
            };
            Ok(Response { activity, clients })
        };
        let sizes = SizesResponse {
            children: vec![rusdpb::Size {
                prefix: "/archive/".into(),
                bytes: 2048,
                ..rusdpb::Size::default()
            }],
            ..SizesResponse::default()
        };
        let responses = [
            response(100.0),
            response(200.0),
            Err("refused\x1b[m".into()),
        ];
        let names = ["a", "b", "c\x1b"].map(String::from);
        Sample::new(
            "/".into(),
            names.into_iter().zip(responses).collect(),
            Some(sizes),
            10,
        )
    }

    #[test]
    fn rates_are_summed_over_members_and_idle_prefixes_come_last() {
        let sample = example();
        let rows: Vec<_> = sample
            .prefixes
            .iter()
            .map(|it| (it.writes_per_second, it.bytes))
            .collect();
        assert_eq!(rows, [(300.0, None), (0.0, Some(2048))]);
        assert_eq!(sample.total.writes_per_second, 300.0);
        let client = &sample.clients[0];
        assert_eq!(client.traffic.requests_per_second, 300.0);
        assert_eq!(client.connections[0].member, "b");
        assert!(sample.members[2].error.is_some());
    }
}
