//! Exchanges reports with other processes.

use super::Membership;
use super::cluster::member_of;
use futures_util::future::join_all;
use rusd_autopilot::{Answer, Input, PilotMessage, Target};
use rusd_peer::Greeted;
use rusd_settings::EtcdUrl;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The most addresses that the discovery name may have.
const ADDRESSES_MAX: usize = 64;

impl Membership {
    pub(super) fn ask_timeout(&self) -> Duration {
        2 * self.config.raft.election_timeout
    }

    fn own_report(&self) -> serde_json::Result<String> {
        serde_json::to_string(&self.published.load().0)
    }

    /// Takes a caller's report, and returns this member's.
    pub(crate) fn exchange(&self, theirs: &[u8]) -> Option<String> {
        let called = Input::Called(serde_json::from_slice(theirs).ok()?);
        // The caller repeats it.
        let _full = self.actor.tell(PilotMessage::Input(called));
        self.own_report().ok()
    }

    pub(super) async fn ask(self: Arc<Self>, target: Target) -> Input {
        let deadline = Instant::now() + self.ask_timeout();
        let answers = match &target {
            Target::Url(url) => {
                async { Ok(vec![self.greet(None, &url.parse()?, deadline).await?]) }.await
            }
            Target::Discovery => self.discover(deadline).await,
        };
        Input::Answered(
            target,
            answers.unwrap_or_else(|error: String| vec![Answer::Failed(error)]),
        )
    }

    async fn discover(&self, deadline: Instant) -> Result<Vec<Answer>, String> {
        let url = self.settings.discovery.as_ref().ok_or("it is not set")?;
        let (host, port) = url.host().zip(url.port()).ok_or("it has no host")?;
        let addresses = timeout_at(deadline, rusd_net::lookup(host, port)).await;
        let addresses = addresses.map_err(|_| format!("the lookup of {host} has timed out"))?;
        let mut addresses = addresses.map_err(|error| error.to_string())?;
        if !(1..=ADDRESSES_MAX).contains(&addresses.len()) {
            return Err(format!(
                "{host} has {} addresses, and must have 1 to {ADDRESSES_MAX}",
                addresses.len()
            ));
        }
        addresses.sort();
        let ask = |address: SocketAddr| async move {
            let answer = self.greet(Some(address.ip()), url, deadline).await;
            answer.unwrap_or_else(|error| Answer::Failed(format!("{address}: {error}")))
        };
        Ok(join_all(addresses.into_iter().map(ask)).await)
    }

    async fn greet(
        &self,
        address: Option<IpAddr>,
        url: &EtcdUrl,
        deadline: Instant,
    ) -> Result<Answer, String> {
        let (report, timeout) = (
            self.own_report().map_err(|error| error.to_string())?,
            self.ask_timeout(),
        );
        let greeted = timeout_at(
            deadline,
            self.greeter.greet(
                &self.connector,
                (url.clone(), address),
                report.into(),
                timeout,
            ),
        )
        .await;
        match greeted.map_err(|_| format!("no response within {timeout:?}"))?? {
            Greeted::Report(json) => serde_json::from_slice(&json)
                .map(Answer::Report)
                .map_err(|error| format!("its report is unreadable: {error}")),
            Greeted::Manual(cluster, members) => {
                let members = members
                    .into_iter()
                    .map(|it| member_of(&it.into()))
                    .collect();
                Ok(Answer::Manual {
                    cluster: cluster.0,
                    members,
                })
            }
        }
    }
}
