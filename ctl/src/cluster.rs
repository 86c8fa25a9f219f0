//! A blocking connection to a cluster, for commands that also read or write files and pipes.

use crate::cli::Settings;
use crate::client::{Client, Connection, is_too_large};
use crate::{Result, text};
use rusd_proto::etcdserverpb::{RangeRequest, ResponseHeader};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// How often a long phase shows its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// For how long after its first failure, and at what interval, a request is retried.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Errors that every member would repeat. The others cannot be listed, because they include those of the transport.
const FINAL_ERRORS: [&str; 7] = [
    "permission denied",
    "user name is empty",
    "quota exceeded",
    "database space exceeded",
    "required revision",
    "corrupt cluster",
    "another client's value",
];
/// Errors that only a new login cures.
const STALE_TOKEN: [&str; 2] = ["invalid auth token", "revision of auth store is old"];
/// What a member of another cluster, and an older copy of this one, are refused with.
const OTHER_CLUSTER: &str = "it is in cluster";
const OLDER_COPY: &str = "it is at revision";
/// The pause between connections to a member that may be starting.
const DIAL_PAUSE: Duration = Duration::from_millis(20);

pub fn is_stale_token(error: &str) -> bool {
    STALE_TOKEN.iter().any(|it| error.contains(it))
}

/// Whether another attempt would fail too, at any endpoint.
pub fn is_final(settings: &Settings, error: &str) -> bool {
    is_too_large(error)
        || FINAL_ERRORS.iter().any(|it| error.contains(it))
        || settings.token.is_some() && is_stale_token(error)
}

/// etcd's gRPC proxy sends the ID 0 in the responses that it makes up. That says nothing about the cluster.
fn check_id(found: u64, id: u64) -> Result<()> {
    match found == id || found == 0 || id == 0 {
        true => Ok(()),
        false => Err(format!("{OTHER_CLUSTER} {found:x}, not {id:x}")),
    }
}

async fn cluster_id(client: &Client, to: &Connection) -> Result<u64> {
    Ok(client
        .members(to, true)
        .await?
        .header
        .unwrap_or_default()
        .cluster_id)
}

pub struct Cluster<'a> {
    pub settings: &'a Settings,
    pub client: Client,
    pub connection: Connection,
    pub runtime: Runtime,
    /// From the member list, for which a proxy may send 0. None after [`open`](Self::open).
    id: Option<u64>,
    retry_period: Duration,
    /// A permitted read, and the newest header. A copy of the cluster has its ID, but may be behind.
    pub last_read: Option<(RangeRequest, ResponseHeader)>,
    reported: Instant,
}

impl<'a> Cluster<'a> {
    fn new(
        settings: &'a Settings,
        open: impl Future<Output = Result<(Client, Connection)>>,
    ) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
        let (client, connection) = runtime.block_on(open)?;
        Ok(Self {
            id: None,
            retry_period: settings.command_timeout,
            last_read: None,
            settings,
            client,
            connection,
            runtime,
            reported: Instant::now(),
        })
    }

    /// Connects to the first endpoint that has a quorum.
    pub fn connect(settings: &'a Settings) -> Result<Self> {
        let mut cluster = Self::new(settings, Client::open(settings, Client::has_quorum))?;
        cluster.id = Some(cluster.run(cluster_id)?);
        cluster.retry_period = RETRY_PERIOD;
        Ok(cluster)
    }

    /// For a short command. It spends no round trip on checking a sole endpoint, and retries for `--command-timeout`.
    /// Like etcdctl, it waits for a member that is starting.
    pub fn open(settings: &'a Settings, needs_quorum: bool) -> Result<Self> {
        let check = async |client: &Client, to: &Connection| match settings.endpoints.len() {
            1 => Ok(()),
            _ if needs_quorum => client.has_quorum(to).await,
            _ => client.ping(to).await,
        };
        let is_absent =
            |error: &str| error.contains("Connection refused") || error.contains("No such file");
        let (client, began) = (Client::new(settings)?, Instant::now());
        Self::new(settings, async {
            loop {
                match client
                    .first_usable(&settings.endpoints, settings.user.as_ref(), &check)
                    .await
                {
                    Err(error) if is_absent(&error) && began.elapsed() < settings.dial_timeout => {}
                    outcome => return outcome,
                }
                tokio::time::sleep(DIAL_PAUSE).await;
            }
        })
    }

    /// Runs requests once.
    pub fn run<T>(&self, requests: impl AsyncFnOnce(&Client, &Connection) -> T) -> T {
        self.runtime
            .block_on(requests(&self.client, &self.connection))
    }

    /// Records a response. The channel reconnects by itself, so another cluster may have sent it.
    pub fn observe(&mut self, read: &RangeRequest, header: ResponseHeader) -> Result<()> {
        let probe = || crate::scan::probe(&read.key, read.serializable);
        let (_, seen) = self.last_read.get_or_insert_with(|| (probe(), header));
        seen.revision = seen.revision.max(header.revision);
        if seen.cluster_id == 0 {
            seen.cluster_id = header.cluster_id;
        }
        check_id(header.cluster_id, seen.cluster_id)
            .map_err(|error| format!("the cluster has changed: {error}"))
    }

    /// A short phase prints no progress, however long the wait before it was.
    pub fn start_phase(&mut self) {
        self.reported = Instant::now();
    }

    /// Prints a line if one is due.
    pub fn show_progress(&mut self, done: &str, keys: usize) {
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("{done} {keys} keys");
            self.reported = Instant::now();
        }
    }

    /// Runs idempotent requests. After a failure it logs in again, at any endpoint that has a quorum.
    pub fn retry<T>(
        &mut self,
        mut requests: impl AsyncFnMut(&Client, &Connection) -> Result<T>,
    ) -> Result<T> {
        let mut first_failure = None;
        loop {
            let error = match self
                .runtime
                .block_on(requests(&self.client, &self.connection))
            {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if is_final(self.settings, &error) {
                return Err(error);
            }
            let since = first_failure.get_or_insert_with(|| {
                eprintln!("Retrying: {}", text::printable(&error));
                Instant::now()
            });
            if since.elapsed() > self.retry_period {
                return Err(error);
            }
            self.reconnect(Some(*since + self.retry_period))?;
        }
    }

    /// Connects to any endpoint of the same cluster that is not behind `last_read`.
    pub fn reconnect(&mut self, deadline: Option<Instant>) -> Result<()> {
        let (id, last_read) = (self.id, &self.last_read);
        let is_same = async |client: &Client, to: &Connection| {
            if let Some(id) = id {
                check_id(cluster_id(client, to).await?, id)?;
            }
            let Some((read, seen)) = last_read else {
                return Ok(());
            };
            let header = client
                .range(to, read.clone())
                .await?
                .header
                .unwrap_or_default();
            check_id(header.cluster_id, seen.cluster_id)?;
            match (header.revision, seen.revision) {
                (revision, seen) if revision < seen => Err(format!(
                    "{OLDER_COPY} {revision}, not {seen} or later: remove this copy from --endpoints"
                )),
                _ => Ok(()),
            }
        };
        (self.client, self.connection) = loop {
            std::thread::sleep(RETRY_PAUSE);
            let error = match self.runtime.block_on(Client::open(self.settings, &is_same)) {
                Ok(found) => break found,
                Err(error) => error,
            };
            match deadline {
                Some(deadline) if Instant::now() >= deadline => return Err(error),
                None if error.contains(OTHER_CLUSTER) || error.contains(OLDER_COPY) => {
                    return Err(format!("the cluster has changed: {error}"));
                }
                None if is_final(self.settings, &error)
                    || error.contains("authentication failed") =>
                {
                    return Err(error);
                }
                _ => {}
            }
        };
        Ok(())
    }
}
