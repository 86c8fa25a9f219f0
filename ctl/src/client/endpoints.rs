//! Chooses one of `--endpoints`, and finds the other members.

use super::{Client, Connection, Url};
use crate::Result;
use crate::cli::Settings;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rusd_proto::etcdserverpb as pb;
use std::time::Duration;
use tokio::time::timeout;

/// Bounds on the connections that a member list can cause.
pub const MEMBERS_MAX: usize = 64;
pub const URLS_MAX: usize = 8;
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// A connection, and the member at its other end.
#[derive(Clone)]
pub struct Contact {
    pub connection: Connection,
    pub status: pb::StatusResponse,
}

impl Contact {
    pub fn header(&self) -> pb::ResponseHeader {
        self.status.header.unwrap_or_default()
    }
}

/// What has responded at each of `--endpoints`.
pub type Given = Vec<(Url, Result<Contact>)>;

/// The name of a member, or its ID if it has not started.
pub fn member_name(member: &pb::Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

impl Client {
    /// Connects and logs in at the first endpoint that passes `check`. Returns a client with that login.
    ///
    /// The next endpoint is tried after a failure, or after half of `--dial-timeout` without a result. The slow
    /// attempt continues meanwhile, so `check` must be safe to run on several members at once.
    pub async fn first_usable(
        &self,
        endpoints: &[Url],
        user: Option<&(String, String)>,
        check: impl AsyncFn(&Self, &Connection) -> Result<()>,
    ) -> Result<(Self, Connection)> {
        let attempt = async |url: &Url| -> Result<_> {
            let (mut client, to) = (self.clone(), self.connect(url).await?);
            if let Some((name, password)) = user {
                let login = client.log_in(&to, name, password).await;
                login.map_err(|error| format!("cannot log in with --user: {error}"))?;
            }
            check(&client, &to).await?;
            Ok((client, to))
        };
        let attempt = &attempt;
        let mut untried = endpoints
            .iter()
            .map(|url| async move { (url, attempt(url).await) });
        let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
        // Every request of an attempt has a timeout.
        while errors.len() < endpoints.len() {
            running.extend(untried.next());
            match timeout(self.dial_timeout / 2, running.next()).await {
                Ok(Some((_, Ok(found)))) => return Ok(found),
                // The password is equally wrong on every member.
                Ok(Some((url, Err(error)))) if error.contains("authentication failed") => {
                    return Err(format!("{url}: {error}"));
                }
                Ok(Some((url, Err(error)))) => errors.push(format!("{url}: {error}")),
                Ok(None) | Err(_) => {}
            }
        }
        Err(format!("cannot use --endpoints: {}", errors.join("; ")))
    }

    /// [`first_usable`](Self::first_usable) for a new client.
    pub async fn open(
        settings: &Settings,
        check: impl AsyncFn(&Self, &Connection) -> Result<()>,
    ) -> Result<(Self, Connection)> {
        Self::new(settings)?
            .first_usable(&settings.endpoints, settings.user.as_ref(), check)
            .await
    }

    /// Resolves, with the reason, once the member has left a ping unanswered for half of `--dial-timeout`. A member
    /// that is only slow with a request still answers pings. Never resolves unless there is a member to move to.
    async fn silence(&self, to: &Connection, has_others: bool) -> String {
        let limit = self.dial_timeout / 2;
        if !has_others {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(self.dial_timeout / 5).await;
            if timeout(limit, self.ping(to)).await.is_err() {
                return format!("no response to a ping within {limit:?} (half of --dial-timeout)");
            }
        }
    }

    /// The outcome of `work`, or the reason of [`silence`](Self::silence) as the outer error.
    pub async fn unless_silent<T>(
        &self,
        to: &Connection,
        has_others: bool,
        work: impl Future<Output = T>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            outcome = work => Ok(outcome),
            reason = self.silence(to, has_others) => Err(reason),
        }
    }

    /// For a response that may take any time. Fails once the member leaves a ping unanswered.
    pub async fn while_alive<T>(
        &self,
        to: &Connection,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let pings = async {
            loop {
                tokio::time::sleep(PING_INTERVAL).await;
                self.ping(to).await?;
            }
        };
        tokio::select! {
            biased;
            outcome = work => outcome,
            failure = pings => failure,
        }
    }

    /// The check of a command that needs a quorum. Without one, a member accepts requests and lets them wait.
    pub async fn has_quorum(&self, to: &Connection) -> Result<()> {
        let read = self.members(to, true).await;
        read.map(drop)
            .map_err(|error| format!("a linearizable read failed: {error}"))
    }

    /// The same for a command that needs the member's own state to be current.
    pub async fn follows_log(&self, to: &Connection) -> Result<()> {
        self.has_quorum(to).await?;
        let status = self.status(to).await?;
        let cause = rusd_doctor::observed::relaying_cause(&status);
        cause.map_or(Ok(()), |it| Err(format!("the member is relaying ({it})")))
    }

    pub async fn identify(&self, connection: Result<Connection>) -> Result<Contact> {
        let connection = connection?;
        let status = self.status(&connection).await?;
        Ok(Contact { connection, status })
    }

    async fn contact(&self, url: &Url, has_others: bool) -> Result<Contact> {
        let connection = self.connect(url).await?;
        let status = self.unless_silent(&connection, has_others, self.status(&connection));
        let status = status.await??;
        Ok(Contact { connection, status })
    }

    pub async fn identify_all(&self, endpoints: &[Url]) -> Given {
        let identify =
            async |url: &Url| (url.clone(), self.contact(url, endpoints.len() > 1).await);
        join_all(endpoints.iter().map(identify)).await
    }

    /// Runs `ask` at each wanted member that `first` lists, concurrently. A member that is not found gets an error.
    pub async fn ask_members<T>(
        &self,
        (first, endpoints): (&Connection, &[Url]),
        is_wanted: impl Fn(&pb::Member) -> bool,
        ask: impl AsyncFn(&pb::Member, &Connection) -> Result<T>,
    ) -> Result<Vec<(pb::Member, Result<T>)>> {
        let list = self.members(first, false).await;
        let list =
            list.map_err(|error| format!("{}: cannot list the members: {error}", first.url))?;
        let (cluster, mut members) = (list.header.unwrap_or_default().cluster_id, list.members);
        members.retain(is_wanted);
        members.truncate(MEMBERS_MAX);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        if members.is_empty() {
            return Ok(Vec::new());
        }
        // A second connection to the first member would be one of its clients.
        let identify = async |url: &Url| match *url == first.url {
            true => (url.clone(), self.identify(Ok(first.clone())).await),
            false => (url.clone(), self.contact(url, true).await),
        };
        let given = join_all(endpoints.iter().map(identify)).await;
        let at = async |member| {
            ask(
                member,
                &self.find(member, cluster, &given).await?.connection,
            )
            .await
        };
        let responses = join_all(members.iter().map(at)).await;
        Ok(members.into_iter().zip(responses).collect())
    }

    /// Finds a member among the given endpoints, which may be tunnels, or else at another URL that it advertises.
    pub async fn find(&self, member: &pb::Member, cluster: u64, given: &Given) -> Result<Contact> {
        let is_member =
            |it: &Contact| (it.header().cluster_id, it.header().member_id) == (cluster, member.id);
        if let Some(contact) = given.iter().flat_map(|it| &it.1).find(|it| is_member(it)) {
            return Ok(contact.clone());
        }
        // A token must not leave TLS because of a URL that the user never gave.
        let needs_tls = self.has_token() && given.iter().any(|it| it.0.tls);
        let contact = async |text: &str| {
            let url = Url::parse(text, false)?;
            match given.iter().find(|it| it.0 == url) {
                Some((_, known)) => known.clone(),
                None if needs_tls && !url.tls => Err("the token is not sent without TLS".into()),
                None => self.identify(self.connect(&url).await).await,
            }
        };
        let mut errors = Vec::new();
        for text in member.client_ur_ls.iter().take(URLS_MAX) {
            match contact(text).await {
                Ok(contact) if is_member(&contact) => return Ok(contact),
                Ok(_) => errors.push(format!("{text}: another member responds there")),
                Err(error) => errors.push(format!("{text}: {error}")),
            }
        }
        match errors.is_empty() {
            true => Err("it was added, but has not started or caught up".into()),
            false => Err(errors.join("; ")),
        }
    }
}
