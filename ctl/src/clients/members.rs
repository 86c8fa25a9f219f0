//! Asks each member about its own connections.

use crate::Result;
use crate::client::{Client, Connection, Url, member_name};
use rusd_proto::etcdserverpb::{Member, ResponseHeader};
use rusd_proto::rusdpb::policy_client::PolicyClient;
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{
    ConnectionsRequest, DisconnectRequest, DisconnectResponse, Limit, LimitListRequest,
    OpenConnection,
};

/// The most connections that a member returns at once.
const PAGE_MAX: u32 = 10_000;
/// A process has no more open files by Linux's default.
const CONNECTIONS_MAX: usize = 1 << 20;

/// Which connections are meant. An empty field selects all.
#[derive(Clone, Default)]
pub struct Selection {
    pub user: String,
    pub address: String,
}

/// The name of each member, with its response or the reason why it gave none. At least one has responded.
pub type Responses<T> = Vec<(String, Result<T>)>;

pub struct Members<'a> {
    pub client: &'a Client,
    pub first: &'a Connection,
    pub endpoints: &'a [Url],
}

/// Adds the cause or the remedy to an error.
pub fn explained(error: String) -> String {
    if error.contains("unknown service") {
        "it runs etcd, which does not list its connections".into()
    } else if error.contains("permission denied") || error.contains("etcdserver: user name") {
        format!("{error}: this needs a --user with the root role")
    } else {
        error
    }
}

/// Behind a proxy or a load balancer, each call may reach another member.
fn check_sender(header: Option<ResponseHeader>, member: &Member) -> Result<()> {
    match header.unwrap_or_default().member_id == member.id {
        true => Ok(()),
        false => Err(
            "another member has responded: give each member's own address in --endpoints".into(),
        ),
    }
}

impl Members<'_> {
    async fn ask<T>(
        &self,
        ask: impl AsyncFn(&Member, &Connection) -> Result<T>,
    ) -> Result<Responses<T>> {
        let asked = self
            .client
            .ask_members((self.first, self.endpoints), |_| true, ask);
        let responses: Responses<T> = (asked.await?.into_iter())
            .map(|(member, response)| (member_name(&member), response.map_err(explained)))
            .collect();
        let errors = responses
            .iter()
            .map(|(name, it)| Some(format!("member {name}: {}", it.as_ref().err()?)));
        match errors.collect::<Option<Vec<_>>>() {
            Some(errors)
                if responses
                    .iter()
                    .all(|it| it.1.as_ref().err() == responses[0].1.as_ref().err()) =>
            {
                Err(errors.into_iter().take(1).collect())
            }
            Some(errors) => Err(errors.join("; ")),
            None => Ok(responses),
        }
    }

    /// Reads all pages of each member.
    pub async fn connections(
        &self,
        selection: &Selection,
    ) -> Result<Responses<Vec<OpenConnection>>> {
        let client = self.client;
        self.ask(async |member, to| {
            let (mut service, mut all) = (UsageClient::new(to.channel.clone()), Vec::new());
            let Selection { user, address } = selection.clone();
            let mut request = ConnectionsRequest {
                user,
                address,
                from: 0,
                limit: PAGE_MAX,
            };
            loop {
                let page = client
                    .call(service.connections(client.request(request.clone())))
                    .await?;
                check_sender(page.header, member)?;
                let advances = page.next > request.from && !page.connections.is_empty();
                all.extend(page.connections);
                if page.next == 0 {
                    return Ok(all);
                }
                if !advances || all.len() > CONNECTIONS_MAX {
                    return Err("its pages do not end".into());
                }
                request.from = page.next;
            }
        })
        .await
    }

    /// The rate limits, as the first member knows them without a quorum. None if it gives no list.
    pub async fn limits(&self) -> Option<Vec<Limit>> {
        let request = self.client.request(LimitListRequest { serializable: true });
        let mut service = PolicyClient::new(self.first.channel.clone());
        let list = self.client.call(service.limit_list(request)).await.ok()?;
        Some(list.limits.into_iter().filter_map(|it| it.limit).collect())
    }

    pub async fn disconnect(&self, selection: &Selection) -> Result<Responses<DisconnectResponse>> {
        self.ask(async |member, to| {
            let Selection { user, address } = selection.clone();
            let request = self.client.request(DisconnectRequest { user, address });
            let mut service = UsageClient::new(to.channel.clone());
            let response = self.client.call(service.disconnect(request)).await?;
            check_sender(response.header, member).map(|()| response)
        })
        .await
    }
}
