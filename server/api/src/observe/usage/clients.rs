//! The busiest clients and their connections, summed from the accounts when they are asked for.

use super::accounts::{Account, ClientName, Traffic};
use super::limit;
use super::meter::{Meter, Padded, lock};
use super::window::Epoch;
use crate::{Api, Caller, ConnectionId, Peer, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::rusdpb::{self, ClientUsage, ClientsRequest, ClientsResponse, ConnectionUsage};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

const CLIENTS_DEFAULT: usize = 20;
const CLIENTS_MAX: usize = 1_000;
const CONNECTIONS_MAX: usize = 100;

impl Api {
    /// The busiest clients of this member.
    pub async fn usage_clients(
        &self,
        caller: &Caller,
        request: ClientsRequest,
    ) -> Result<ClientsResponse, EtcdError> {
        self.own_unary(Rpc::UsageClients, caller, request, async {
            let clients = limit("limit", request.limit, CLIENTS_DEFAULT, CLIENTS_MAX)?;
            let asked = request.connections_limit;
            let connections = limit("connections_limit", asked, 0, CONNECTIONS_MAX)?;
            let report = self
                .usage
                .report(move |meter| meter.clients(clients, connections));
            let mut response = report.await?;
            response.header = Some(self.context.header());
            Ok(response)
        })
        .await
    }

    /// The client with the most recent rejections, as `rusdctl top` names it.
    pub(crate) async fn most_rejected_client(&self) -> Option<String> {
        let report = self.usage.report(|meter| {
            let (now, _) = meter.window();
            let clients = meter.by_client().into_iter();
            clients
                .map(|(client, sum)| (sum.account.recent(now).rejections, client))
                .max()
        });
        let (rejections, client) = report.await.ok()??;
        (rejections > 0).then(|| format!("{} {:?}", client.kind, client.name))
    }
}

/// All rows of one client.
#[derive(Default)]
struct Summed {
    account: Account,
    open: BTreeMap<ConnectionId, (Arc<Peer>, Account)>,
}

/// Sorts the busiest first.
fn rank(account: &Account, now: Epoch) -> Reverse<[u64; 3]> {
    let recent = account.recent(now);
    Reverse([recent.requests, recent.bytes_out, account.total.requests])
}

pub(super) fn divided(traffic: Traffic, seconds: f64) -> Option<rusdpb::Traffic> {
    Some(rusdpb::Traffic {
        requests: traffic.requests as f64 / seconds,
        bytes_in: traffic.bytes_in as f64 / seconds,
        bytes_out: traffic.bytes_out as f64 / seconds,
        seconds: traffic.micros as f64 / 1e6 / seconds,
        rejections: traffic.rejections as f64 / seconds,
    })
}

impl Meter {
    fn by_client(&self) -> BTreeMap<ClientName, Summed> {
        let (mut accounts, mut rows) = (Vec::new(), Vec::new());
        {
            let clients = lock(&self.clients);
            accounts.extend(clients.accounts().map(|(name, it)| (name, it.clone())));
            for Padded(shard) in &self.connections {
                rows.extend(lock(shard).rows().map(|(id, row)| (id, row.clone())));
            }
        }
        let mut sums = BTreeMap::<_, Summed>::new();
        for (name, account) in accounts {
            sums.entry(name).or_default().account = account;
        }
        for (connection, row) in rows {
            let sum = sums.entry(row.client).or_default();
            sum.account.merge(&row.account);
            if let Some(peer) = row.peer.upgrade() {
                let (_, account) = sum
                    .open
                    .entry(connection)
                    .or_insert((peer, Account::default()));
                account.merge(&row.account);
            }
        }
        sums
    }

    /// The response, without its header.
    pub(super) fn clients(&self, clients_max: usize, connections_max: usize) -> ClientsResponse {
        let (now, window_seconds) = self.window();
        let mut clients = Vec::from_iter(self.by_client());
        let mut all = Traffic::default();
        for (_, sum) in &clients {
            all.add(&sum.account.recent(now));
        }
        clients.sort_by_cached_key(|(_, sum)| rank(&sum.account, now));
        let connection = |(peer, account): &(Arc<Peer>, Account)| ConnectionUsage {
            address: peer.address.to_string(),
            total: divided(account.total, 1.0),
            per_second: divided(account.recent(now), window_seconds),
        };
        let client = |(client, sum): (ClientName, Summed)| {
            let mut open: Vec<_> = sum.open.values().collect();
            open.sort_by_cached_key(|(_, account)| rank(account, now));
            ClientUsage {
                kind: client.kind.into(),
                name: client.name.to_string(),
                total: divided(sum.account.total, 1.0),
                per_second: divided(sum.account.recent(now), window_seconds),
                open_connections: open.len() as u32,
                connections: open
                    .into_iter()
                    .take(connections_max)
                    .map(connection)
                    .collect(),
            }
        };
        ClientsResponse {
            header: None,
            window_seconds,
            clients: clients.into_iter().take(clients_max).map(client).collect(),
            per_second: divided(all, window_seconds),
        }
    }
}
