//! The clients of the Policy and History services on one connection.

use rusd_proto::rusdpb::history_client::HistoryClient;
use rusd_proto::rusdpb::policy_client::PolicyClient;
use tonic::transport::Channel;

pub struct Service {
    pub policy: PolicyClient<Channel>,
    pub history: HistoryClient<Channel>,
}

impl Service {
    pub fn new(channel: Channel) -> Self {
        Self {
            policy: PolicyClient::new(channel.clone()),
            history: HistoryClient::new(channel),
        }
    }
}
