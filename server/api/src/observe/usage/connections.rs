//! Lists and closes the open connections of a client. Both calls select by the same rule.

use super::accounts::{ClientName, Traffic};
use super::clients::divided;
use super::limit;
use super::meter::{Meter, Padded, lock};
use super::table::Open;
use super::window::Epoch;
use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::own::invalid;
use crate::{Api, Caller, Client, ConnectionId, PeerAddress, Rpc};
use prost::Message;
use rusd_proto::EtcdError;
use rusd_proto::rusdpb::{
    ConnectionsRequest, ConnectionsResponse, DisconnectRequest, DisconnectResponse, OpenConnection,
};
use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const PAGE_DEFAULT: usize = 1_000;
const PAGE_MAX: usize = 10_000;
const PAGE_BYTES: usize = 1 << 20;
/// The most users, and the most addresses, in a `DisconnectResponse`.
const NAMED_MAX: usize = 10;

impl Api {
    /// A page of the open connections of this member.
    pub async fn usage_connections(
        &self,
        caller: &Caller,
        request: ConnectionsRequest,
    ) -> Result<ConnectionsResponse, EtcdError> {
        self.own_unary(Rpc::UsageConnections, caller, request.clone(), async {
            let count_max = limit("limit", request.limit, PAGE_DEFAULT, PAGE_MAX)?;
            let filter = Filter::new(caller, &request.user, &request.address)?;
            let from = request.from;
            let page = self
                .usage
                .report(move |meter| meter.page(&filter, from, count_max));
            let mut response = page.await?;
            response.header = Some(self.context.header());
            Ok(response)
        })
        .await
    }

    /// Closes the connections of a client, and waits until they are closed.
    pub async fn usage_disconnect(
        &self,
        caller: &Caller,
        request: DisconnectRequest,
    ) -> Result<DisconnectResponse, EtcdError> {
        self.own_unary(Rpc::UsageDisconnect, caller, request.clone(), async {
            if request.user.is_empty() && request.address.is_empty() {
                let text = "rusd: user and address are both empty: give at least one of them";
                return Err(invalid(text.into()));
            }
            let filter = Filter::new(caller, &request.user, &request.address)?;
            let selected = self
                .usage
                .report(move |meter| meter.select(&filter, 0, meter.window().0));
            let selected = selected.await?;
            selected.iter().for_each(|it| it.open.close());
            let closed = async {
                for Selected { open, .. } in &selected {
                    open.closed().await;
                }
                Ok(())
            };
            Consensus::of(&self.context).in_time(closed).await?;
            // With authentication, a limit counts only users. A connection without one has made no call yet.
            let has_auth = Authorizer::of(&self.context)
                .guard()
                .views
                .load()
                .is_enabled();
            let is_limitable = |it: &&Selected| !has_auth || it.kind == Client::User("").kind();
            let limitable = || selected.iter().filter(is_limitable);
            Ok(DisconnectResponse {
                header: Some(self.context.header()),
                closed: selected.len() as u64,
                users: some_of(limitable().flat_map(|it| &it.users)),
                addresses: some_of(limitable().filter_map(Selected::nameless_address)),
            })
        })
        .await
    }
}

fn some_of<T: Ord + ToString>(names: impl Iterator<Item = T>) -> Vec<String> {
    let distinct = BTreeSet::from_iter(names).into_iter();
    distinct.take(NAMED_MAX).map(|it| it.to_string()).collect()
}

/// Which connections a request is about.
struct Filter {
    /// The caller's own connection is never selected, because it has to carry the response.
    own: ConnectionId,
    user: Option<Arc<str>>,
    address: Option<(IpAddr, Option<u16>)>,
}

impl Filter {
    fn new(caller: &Caller, user: &str, address: &str) -> Result<Self, EtcdError> {
        let address = match (address.parse::<IpAddr>(), address.parse::<SocketAddr>()) {
            _ if address.is_empty() => None,
            (Ok(ip), _) => Some((ip.to_canonical(), None)),
            (_, Ok(socket)) => Some((socket.ip().to_canonical(), Some(socket.port()))),
            _ => {
                let shown: String = address.chars().take(64).collect();
                return Err(invalid(format!(
                    "rusd: address is {shown:?}: give an IP address, with or without a port"
                )));
            }
        };
        Ok(Self {
            own: ConnectionId::of(caller),
            user: (!user.is_empty()).then(|| ClientName::of(Client::User(user)).name),
            address,
        })
    }

    fn admits(&self, open: &Open) -> bool {
        let is_from = |(ip, port): (IpAddr, Option<u16>)| match open.peer.address {
            PeerAddress::Tcp(it) => it.ip() == ip && port.is_none_or(|port| it.port() == port),
            _ => false,
        };
        ConnectionId::of_peer(&open.peer) != self.own && self.address.is_none_or(is_from)
    }
}

/// A connection, with what the accounts have about it.
struct Selected {
    open: Arc<Open>,
    kind: &'static str,
    users: Vec<Arc<str>>,
    recent: Traffic,
}

impl Selected {
    fn new(open: Arc<Open>, (mut users, recent): (Vec<Arc<str>>, Traffic)) -> Self {
        users.extend(open.remembered());
        users.sort_unstable();
        users.dedup();
        let caller = Caller::new(open.peer.clone());
        let client = Client::of(&caller, None);
        let kind = if users.is_empty() {
            client
        } else {
            Client::User("")
        }
        .kind();
        if let Client::Certificate(_) = client {
            // A login has no token yet, so it counts for the certificate, which several users may share.
            let name = ClientName::of(client).name;
            users.retain(|it| *it != name);
            if users.is_empty() {
                users.push(name);
            }
        }
        Self {
            open,
            kind,
            users,
            recent,
        }
    }

    fn nameless_address(&self) -> Option<IpAddr> {
        match self.open.peer.address {
            PeerAddress::Tcp(address) if self.users.is_empty() => Some(address.ip()),
            _ => None,
        }
    }

    fn message(&self, window_seconds: f64) -> OpenConnection {
        let (leases, has_more_leases) = self.open.leases();
        let issuance = self.open.peer.issuance.as_ref();
        OpenConnection {
            address: self.open.peer.address.to_string(),
            kind: self.kind.into(),
            users: self.users.iter().map(ToString::to_string).collect(),
            age_seconds: self.open.age_seconds(),
            per_second: divided(self.recent, window_seconds),
            watches: self.open.watches() as u64,
            leases,
            has_more_leases,
            issuer: issuance.map(|it| it.issuer.clone()).unwrap_or_default(),
            not_after: issuance.map_or(0, |it| it.not_after),
        }
    }
}

impl Meter {
    /// The selected connections from the number `from` on, in the order of their numbers.
    fn select(&self, filter: &Filter, from: u64, now: Epoch) -> Vec<Selected> {
        let mut open = self.table.get().map(|it| it.all()).unwrap_or_default();
        open.retain(|it| it.number >= from && filter.admits(it));
        open.sort_unstable_by_key(|it| it.number);
        let mut sums = HashMap::<_, (Vec<_>, Traffic)>::new();
        for Padded(shard) in &self.connections {
            for (connection, row) in lock(shard).rows() {
                let (users, recent) = sums.entry(connection).or_default();
                users.extend(row.client.user().cloned());
                recent.add(&row.account.recent(now));
            }
        }
        // Waits for a row that is on its way from the accounts to its connection.
        drop(lock(&self.clients));
        let with_sums = |open: Arc<Open>| {
            let sum = sums.remove(&ConnectionId::of_peer(&open.peer));
            Selected::new(open, sum.unwrap_or_default())
        };
        let has_user = |it: &Selected| filter.user.iter().all(|user| it.users.contains(user));
        open.into_iter().map(with_sums).filter(has_user).collect()
    }

    /// The response, without its header.
    fn page(&self, filter: &Filter, from: u64, count_max: usize) -> ConnectionsResponse {
        let (now, window_seconds) = self.window();
        let (mut response, mut bytes) = (ConnectionsResponse::default(), 0);
        for selected in self.select(filter, from, now) {
            if response.connections.len() == count_max || bytes >= PAGE_BYTES {
                response.next = selected.open.number;
                break;
            }
            let message = selected.message(window_seconds);
            bytes += message.encoded_len();
            response.connections.push(message);
        }
        response
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{Certificate, ConnectionTable, Peer};
    use rusd_messages::MemoryBudget;
    use rusd_net::listen::memory::Memory;

    /// A meter, and the connections that a test has opened.
    struct Member(Meter, Vec<Box<dyn Send>>);

    impl Member {
        fn new() -> Self {
            let meter = Meter::new(rusd_settings::Usage::default());
            meter.table.get_or_init(Arc::<ConnectionTable>::default);
            Self(meter, Vec::new())
        }

        /// Opens a connection, on which each of `users` makes a call.
        fn connect(&mut self, address: &str, certificate: Option<&str>, users: &[&str]) {
            let peer = Arc::new(Peer {
                address: PeerAddress::Tcp(address.parse().unwrap()),
                is_secure: certificate.is_some(),
                certificate: certificate.map(|name| Certificate {
                    common_name: name.into(),
                }),
                issuance: certificate.map(|name| rusd_net::Issuance {
                    issuer: format!("CN=ca of {name}"),
                    not_after: 1,
                }),
            });
            let share = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients)).share();
            self.1.push(Box::new(
                self.0.table.get().unwrap().enter(peer.clone(), share),
            ));
            for (token, user) in (0..).zip(users) {
                let row = ((ConnectionId::of_peer(&peer), token), &peer);
                let identify = || ClientName::of(Client::User(user));
                self.0.count(row, Epoch(0), &Traffic::default(), identify);
            }
        }

        /// Reads all pages of 2 connections.
        fn list(&self, user: &str, address: &str) -> Vec<String> {
            let filter = Filter::new(&Caller::member(), user, address).unwrap();
            let first = self.0.page(&filter, 0, 2);
            let next =
                |it: &ConnectionsResponse| (it.next > 0).then(|| self.0.page(&filter, it.next, 2));
            let all = std::iter::successors(Some(first), next).flat_map(|it| it.connections);
            all.map(|it| format!("{} {} {}", it.address, it.kind, it.users.join("+")))
                .collect()
        }
    }

    #[test]
    fn connections_are_selected_by_the_names_and_the_address_that_the_list_shows() {
        let mut member = Member::new();
        member.connect("192.0.2.1:1", None, &[]);
        member.connect("192.0.2.1:2", Some("shared"), &["shared", "app", "app"]);
        member.connect("192.0.2.2:1", Some("shared"), &["shared"]);
        member.connect("192.0.2.2:2", Some("shared"), &[]);
        member.connect("[2001:db8::1]:1", None, &["web", "app"]);
        let all = [
            "192.0.2.1:1 address ",
            "192.0.2.1:2 user app",
            "192.0.2.2:1 user shared",
            "192.0.2.2:2 certificate shared",
            "[2001:db8::1]:1 user app+web",
        ];
        assert_eq!(member.list("", ""), all);
        assert_eq!(member.list("app", ""), [all[1], all[4]]);
        assert_eq!(member.list("shared", ""), all[2..4]);
        assert_eq!(member.list("", "::ffff:192.0.2.1"), all[..2]);
        assert_eq!(member.list("", "192.0.2.2:1"), [all[2]]);
        assert_eq!(member.list("app", "2001:db8::1"), [all[4]]);
        assert!(Filter::new(&Caller::member(), "", "host").is_err());
        member.1.truncate(1);
        assert_eq!(member.list("", ""), [all[0]]);
    }

    #[test]
    fn every_connection_with_a_certificate_counts_for_an_issuer() {
        let mut member = Member::new();
        member.connect("192.0.2.1:1", None, &[]);
        for number in 0..60 {
            member.connect("192.0.2.1:2", Some(&(number / 2).to_string()), &[]);
        }
        let mut counts = member.0.table.get().unwrap().issuers();
        assert_eq!(counts.remove("further CAs"), Some(20));
        assert_eq!(Vec::from_iter(counts.into_values()), [2; 20]);
    }

    #[test]
    fn a_connection_keeps_its_user_when_the_accounts_overflow() {
        let mut member = Member::new();
        let users = [vec!["idle"], vec!["busy"; 1_000]].concat();
        member.connect("192.0.2.1:1", None, &users);
        assert_eq!(member.list("idle", ""), ["192.0.2.1:1 user busy+idle"]);
    }
}
