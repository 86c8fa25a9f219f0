//! Finds the members, and asks each for its rates.

use super::sample::{Response, Sample};
use crate::cli::Settings;
use crate::client::{Client, Connection, Url};
use crate::{Result, usage};
use futures_util::future::{join, join_all};
use prost::bytes::Bytes;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{ActivityRequest, ClientsRequest, SizesRequest};
use std::collections::BTreeMap;

/// Bounds on the connections that a member list can cause.
const MEMBERS_MAX: usize = 64;
const URLS_MAX: usize = 8;
/// Each member is asked for at least so many rows, so that an entry that is high in the sum is in every response.
const ROWS_MIN: usize = 200;
const CONNECTIONS: u32 = 10;

/// The cluster, as far as it is known.
pub struct Members<'a> {
    settings: &'a Settings,
    client: Client,
    limit: usize,
    /// A member that has the Usage service, and that responded last time.
    contact: Connection,
    listed: Vec<pb::Member>,
    /// By member ID. A channel reconnects by itself.
    connections: BTreeMap<u64, Connection>,
}

impl<'a> Members<'a> {
    pub async fn connect(settings: &'a Settings, limit: usize) -> Result<Self> {
        let mut client = Client::new(settings)?;
        let contact = usage::first_with_usage(&mut client, settings).await?;
        let list = client.members(&contact, false).await;
        let list =
            list.map_err(|error| format!("{}: cannot list the members: {error}", contact.url))?;
        // The given URLs come first: a tunnel may be the only way to a member.
        let given = join_all(settings.endpoints.iter().map(|url| identify(&client, url))).await;
        Ok(Self {
            settings,
            client,
            limit,
            contact,
            listed: list.members,
            connections: given.into_iter().flatten().collect(),
        })
    }

    pub async fn common_prefix(&self) -> Result<Bytes> {
        usage::common_prefix(&self.client, &self.contact).await
    }

    pub async fn sample(&mut self, prefix: Bytes) -> Sample {
        self.refresh().await;
        let request = SizesRequest {
            prefix: prefix.clone(),
            ..SizesRequest::default()
        };
        let asked = self.listed.iter().map(|member| self.ask(member, &prefix));
        let (responses, sizes) = join(
            join_all(asked),
            usage::sizes(&self.client, &self.contact, request),
        )
        .await;
        let mut by_name = Vec::new();
        for (member, response) in self.listed.iter().zip(responses) {
            if let Ok((connection, _)) = &response {
                self.connections.insert(member.id, connection.clone());
                if sizes.is_err() {
                    self.contact = connection.clone();
                }
            }
            let name = match member.name.as_str() {
                "" => format!("{:x}", member.id),
                name => name.to_owned(),
            };
            by_name.push((name, response.map(|(_, response)| response)));
        }
        Sample::new(prefix, by_name, sizes.ok(), self.limit)
    }

    /// Follows membership changes, and replaces an expired token. A failure shows in the sample.
    async fn refresh(&mut self) {
        match (
            self.client.members(&self.contact, false).await,
            &self.settings.user,
        ) {
            (Ok(list), _) => self.listed = list.members,
            (Err(error), Some((name, password))) if error.contains("auth") => {
                let _shown_in_the_sample = self.client.log_in(&self.contact, name, password).await;
            }
            (Err(_), _) => {}
        }
        self.listed.truncate(MEMBERS_MAX);
        self.listed.sort_by(|a, b| a.name.cmp(&b.name));
        let listed = &self.listed;
        self.connections
            .retain(|id, _| listed.iter().any(|member| member.id == *id));
    }

    async fn ask(&self, member: &pb::Member, prefix: &Bytes) -> Result<(Connection, Response)> {
        let (to, client) = (self.find(member).await?, &self.client);
        let mut service = UsageClient::new(to.channel.clone());
        let (prefix, limit) = (prefix.clone(), self.limit.max(ROWS_MIN) as u32);
        let request = client.request(ActivityRequest { prefix, limit });
        let activity = client.call(service.activity(request)).await;
        let activity = activity.map_err(usage::explained)?;
        let request = client.request(ClientsRequest {
            limit,
            connections_limit: CONNECTIONS,
        });
        let clients = client.call(service.clients(request)).await?;
        Ok((to, Response { activity, clients }))
    }

    /// The connection to a member, at a URL that it advertises if there is none yet.
    async fn find(&self, member: &pb::Member) -> Result<Connection> {
        if let Some(connection) = self.connections.get(&member.id) {
            return Ok(connection.clone());
        }
        // A token must not leave TLS because of a URL that the user never gave.
        let needs_tls =
            self.client.has_token() && self.settings.endpoints.iter().any(|url| url.tls);
        let mut error = "it was added, but has not started".to_owned();
        for text in member.client_ur_ls.iter().take(URLS_MAX) {
            let found = match Url::parse(text, false) {
                Ok(url) if needs_tls && !url.tls => Err("the token is not sent without TLS".into()),
                Ok(url) => identify(&self.client, &url).await,
                Err(error) => Err(error),
            };
            error = match found {
                Ok((id, connection)) if id == member.id => return Ok(connection),
                Ok(_) => format!("{text}: another member responds there"),
                Err(error) => format!("{text}: {error}"),
            };
        }
        Err(error)
    }
}

/// Connects, and returns the ID of the member at the other end.
async fn identify(client: &Client, url: &Url) -> Result<(u64, Connection)> {
    let connection = client.connect(url).await?;
    let status = client.status(&connection).await?;
    Ok((status.header.unwrap_or_default().member_id, connection))
}
