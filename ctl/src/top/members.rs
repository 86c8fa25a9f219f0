//! Finds the members, and asks each for its rates.

use super::sample::{Response, Sample};
use crate::cli::Settings;
use crate::client::{Client, Connection, Given, MEMBERS_MAX, member_name};
use crate::{Result, usage};
use futures_util::future::{join, join_all};
use prost::bytes::Bytes;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{ActivityRequest, ClientsRequest, SizesRequest};
use std::collections::BTreeMap;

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
    cluster: u64,
    listed: Vec<pb::Member>,
    /// By member ID. A channel reconnects by itself.
    connections: BTreeMap<u64, Connection>,
}

impl<'a> Members<'a> {
    pub async fn connect(settings: &'a Settings, limit: usize) -> Result<Self> {
        let (client, contact) = Client::open(settings, usage::has_usage).await?;
        let list = client.members(&contact, false).await;
        let list =
            list.map_err(|error| format!("{}: cannot list the members: {error}", contact.url))?;
        let header = list.header.unwrap_or_default();
        Ok(Self {
            settings,
            client,
            limit,
            cluster: header.cluster_id,
            listed: list.members,
            connections: BTreeMap::from([(header.member_id, contact.clone())]),
            contact,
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
        let given = match self.connections.len() < self.listed.len() {
            true => self.client.identify_all(&self.settings.endpoints).await,
            false => Given::new(),
        };
        let asked = self
            .listed
            .iter()
            .map(|member| self.ask(member, &prefix, &given));
        let (responses, sizes) = join(
            join_all(asked),
            self.at(
                &self.contact,
                usage::sizes(&self.client, &self.contact, request),
            ),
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
            by_name.push((member_name(member), response.map(|(_, response)| response)));
        }
        Sample::new(prefix, by_name, sizes.ok(), self.limit)
    }

    /// A frozen member must not hold up the sample of the others.
    async fn at<T>(&self, to: &Connection, call: impl Future<Output = Result<T>>) -> Result<T> {
        self.client
            .unless_silent(to, self.listed.len() > 1, call)
            .await?
    }

    /// Follows membership changes, and replaces an expired token. A failure shows in the sample.
    async fn refresh(&mut self) {
        match (
            self.at(&self.contact, self.client.members(&self.contact, false))
                .await,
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

    async fn ask(
        &self,
        member: &pb::Member,
        prefix: &Bytes,
        given: &Given,
    ) -> Result<(Connection, Response)> {
        let client = &self.client;
        let to = match self.connections.get(&member.id) {
            Some(known) => known.clone(),
            None => client.find(member, self.cluster, given).await?.connection,
        };
        let mut service = UsageClient::new(to.channel.clone());
        let (prefix, limit) = (prefix.clone(), self.limit.max(ROWS_MIN) as u32);
        let request = client.request(ActivityRequest { prefix, limit });
        let activity = self.at(&to, client.call(service.activity(request))).await;
        let activity = activity.map_err(usage::explained)?;
        let request = client.request(ClientsRequest {
            limit,
            connections_limit: CONNECTIONS,
        });
        let clients = self.at(&to, client.call(service.clients(request))).await?;
        Ok((to, Response { activity, clients }))
    }
}
