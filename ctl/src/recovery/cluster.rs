//! A blocking connection to a cluster, for commands that also read an archive or a file.

use crate::cli::Settings;
use crate::client::{Client, Connection, is_too_large};
use crate::{Result, text};
use rusd_proto::etcdserverpb::RangeRequest;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// How often a long phase shows its progress, and renews its token.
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

async fn cluster_id(client: &Client, to: &Connection) -> Result<u64> {
    Ok(client
        .members(to, true)
        .await?
        .header
        .unwrap_or_default()
        .cluster_id)
}

pub struct Cluster<'a> {
    settings: &'a Settings,
    pub client: Client,
    pub connection: Connection,
    pub runtime: Runtime,
    /// From the member list, for which a proxy may send 0.
    id: u64,
    /// A permitted read, and the revision that it has returned. A copy of the cluster has its ID, but may be behind.
    pub last_read: Option<(RangeRequest, i64)>,
    reported: Instant,
}

impl<'a> Cluster<'a> {
    /// Connects to the first endpoint that has a quorum.
    pub fn connect(settings: &'a Settings) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
        let (client, connection) = runtime.block_on(Client::open(settings, Client::has_quorum))?;
        Ok(Self {
            id: runtime.block_on(cluster_id(&client, &connection))?,
            last_read: None,
            settings,
            client,
            connection,
            runtime,
            reported: Instant::now(),
        })
    }

    /// A short phase prints no progress, however long the wait before it was.
    pub fn start_phase(&mut self) {
        self.reported = Instant::now();
    }

    /// A token may expire during the replay or the question, so each phase logs in.
    pub fn log_in(&mut self) -> Result<()> {
        self.start_phase();
        let Some((name, password)) = &self.settings.user else {
            return Ok(());
        };
        self.runtime
            .block_on(self.client.log_in(&self.connection, name, password))
    }

    /// Prints a line if one is due, and returns whether it was.
    pub fn show_progress(&mut self, done: &str, keys: usize) -> bool {
        let is_due = self.reported.elapsed() >= PROGRESS_INTERVAL;
        if is_due {
            eprintln!("{done} {keys} keys");
            self.reported = Instant::now();
        }
        is_due
    }

    /// For requests that are not retried: under a rate limit, a phase can outlast a token.
    pub fn report_progress(&mut self, done: &str, keys: usize) -> Result<()> {
        match self.show_progress(done, keys) {
            true => self.log_in(),
            false => Ok(()),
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
            if is_too_large(&error) || FINAL_ERRORS.iter().any(|it| error.contains(it)) {
                return Err(error);
            }
            let since = first_failure.get_or_insert_with(|| {
                eprintln!("Retrying: {}", text::printable(&error));
                Instant::now()
            });
            if since.elapsed() > RETRY_PERIOD {
                return Err(error);
            }
            self.reconnect(*since + RETRY_PERIOD)?;
        }
    }

    fn reconnect(&mut self, deadline: Instant) -> Result<()> {
        let (id, last_read) = (self.id, &self.last_read);
        let is_same = async |client: &Client, to: &Connection| {
            let found = cluster_id(client, to).await?;
            if found != id {
                return Err(format!("it is in cluster {found:x}, not {id:x}"));
            }
            let Some((read, seen)) = last_read else {
                return Ok(());
            };
            let header = client.range(to, read.clone()).await?.header;
            match header.unwrap_or_default().revision {
                revision if revision < *seen => Err(format!(
                    "it is at revision {revision}, not {seen} or later: remove this copy from --endpoints"
                )),
                _ => Ok(()),
            }
        };
        (self.client, self.connection) = loop {
            std::thread::sleep(RETRY_PAUSE);
            match self.runtime.block_on(Client::open(self.settings, &is_same)) {
                Err(_) if Instant::now() < deadline => {}
                outcome => break outcome?,
            }
        };
        Ok(())
    }
}
