//! The check that a run cannot raise the NOSPACE alarm. One full member stops the writes of the whole cluster.

use super::note;
use crate::client::{Client, Connection, Url};
use crate::metrics::Metrics;
use crate::{Result, text};
use rusd_proto::etcdserverpb::{Member, StatusResponse};

/// A B-tree's pages may be half empty.
const AMPLIFICATION: i128 = 2;
/// The rest is left to the cluster's own clients.
const USABLE_PERCENT: i128 = 80;

/// Of one member, in bytes. A negative quota is disabled.
#[derive(Clone, Copy)]
struct Space {
    size: i64,
    quota: i64,
}

impl Space {
    fn admits(self, url: &Url, bytes_max: u64) -> Result<()> {
        let usable = i128::from(self.quota) * USABLE_PERCENT / 100;
        let allowed = (usable - i128::from(self.size)).max(0) / AMPLIFICATION;
        if self.quota < 0 || i128::from(bytes_max) <= allowed {
            return Ok(());
        }
        Err(format!(
            "--max-bytes={bytes_max} does not fit: {url} uses {} of its quota of {}, which allows \
             --max-bytes={allowed}. Lower the flag, or compact and defragment the cluster",
            text::bytes(self.size),
            text::bytes(self.quota)
        ))
    }
}

/// Checks each endpoint, and every other member that is reachable at an advertised URL.
pub async fn check(client: &Client, endpoints: &[Connection], bytes_max: u64) -> Result<()> {
    let mut checked = Vec::new();
    for endpoint in endpoints {
        let (url, status) = (&endpoint.url, client.status(endpoint).await.ok());
        let space = space(client, url, status.as_ref()).await.map_err(|error| {
            format!(
                "the quota of {url} is unknown ({error}): log in as root, or use --skip-quota-check"
            )
        })?;
        space.admits(url, bytes_max)?;
        checked.extend(status.and_then(|it| it.header).map(|it| it.member_id));
    }
    let Some(first) = endpoints.first() else {
        return Ok(());
    };
    let listed = client.members(first, false).await.unwrap_or_else(|error| {
        note(&format!(
            "Warning: only the quotas of --endpoints were checked: {error}"
        ));
        Default::default()
    });
    let cluster = listed.header.unwrap_or_default().cluster_id;
    let needs_tls = client.has_token() && endpoints.iter().any(|it| it.url.tls);
    for member in listed.members.iter().filter(|it| !checked.contains(&it.id)) {
        match space_at_any(client, cluster, member, needs_tls).await {
            Ok((url, space)) => space.admits(&url, bytes_max)?,
            Err(error) => note(&format!(
                "Warning: the quota of member {:x} was not checked: {error}",
                member.id
            )),
        }
    }
    Ok(())
}

async fn space_at_any(
    client: &Client,
    cluster: u64,
    member: &Member,
    needs_tls: bool,
) -> Result<(Url, Space)> {
    let mut outcome = Err("it has no client URL".to_owned());
    for url in &member.client_ur_ls {
        let attempt = async {
            let url = Url::parse(url, false)?;
            if needs_tls && !url.tls {
                return Err(format!("the token is not sent to {url} without TLS"));
            }
            let status = client.status(&client.connect(&url).await?).await?;
            let ids = status.header.map(|it| (it.cluster_id, it.member_id));
            if ids != Some((cluster, member.id)) {
                return Err(format!("another member responds at {url}"));
            }
            let space = space(client, &url, Some(&status)).await?;
            Ok((url, space))
        };
        outcome = attempt.await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Status may need the root role, and has no quota in etcd 3.5. The metrics have both numbers.
async fn space(client: &Client, url: &Url, status: Option<&StatusResponse>) -> Result<Space> {
    if let Some(status) = status.filter(|it| it.db_size_quota != 0) {
        let (size, quota) = (status.db_size, status.db_size_quota);
        return Ok(Space { size, quota });
    }
    let metrics = Metrics(client.get(url, "/metrics").await?);
    let value = |name: &str| match metrics.samples(name).next() {
        Some(sample) => Ok(sample.value as i64),
        None => Err(format!("/metrics has no {name}")),
    };
    Ok(Space {
        size: value("etcd_mvcc_db_total_size_in_bytes")?,
        quota: value("etcd_server_quota_backend_bytes")?,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn twice_the_limit_must_fit_below_four_fifths_of_the_quota() {
        let url = Url::parse("a:1", false).unwrap();
        let admits = |size, quota, bytes| Space { size, quota }.admits(&url, bytes);
        assert_eq!(admits(600, 1000, 100), Ok(()));
        assert!(
            admits(600, 1000, 101)
                .unwrap_err()
                .contains("allows --max-bytes=100.")
        );
        assert!(
            admits(i64::MAX, 1000, 1)
                .unwrap_err()
                .contains("allows --max-bytes=0.")
        );
        assert_eq!(admits(600, -1, u64::MAX), Ok(()));
    }
}
