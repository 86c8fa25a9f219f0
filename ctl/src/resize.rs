//! `rusdctl resize`: commits the intended members, and waits until the cluster has them.

use crate::cli::Settings;
use crate::client::{Client, Connection, MEMBERS_MAX, Url};
use crate::{Result, text};
use clap::{Arg, ArgMatches, Command, value_parser};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::rusdpb::membership_client::MembershipClient;
use rusd_proto::rusdpb::{MembershipStatusRequest, ResizeRequest};
use std::time::{Duration, Instant};
use tonic::Code;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A line of progress is repeated after this time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[rustfmt::skip]
pub fn command() -> Command {
    let about = "Makes the first N members of the list the members of a cluster with --auto-membership";
    Command::new("resize").about(about).args([
        Arg::new("N").required(true).value_parser(value_parser!(u32)).help("The number of members"),
        Arg::new("members").long("members").value_name("NAMES").value_delimiter(',')
            .help("The list, separated by commas. The default is --initial-cluster of the members"),
        Arg::new("wait").long("wait").value_name("CHANGES").value_parser(["all", "removals", "none"])
            .default_value("all").help("Which changes to wait for"),
        Arg::new("timeout").long("timeout").value_name("DURATION").default_value("10m")
            .value_parser(crate::cli::duration).help("How long to wait"),
    ])
}

enum Progress {
    /// With whether every change has been made.
    Done(bool),
    Waiting(String),
    Refused(String),
}

struct Resize<'a> {
    request: ResizeRequest,
    wait: &'a str,
    /// Empty until the request is committed.
    intended: Vec<String>,
    /// The client URLs of the members. The resize may remove every given endpoint.
    advertised: Vec<Url>,
    /// The members and the intended names before the first request.
    before: Option<(Vec<Member>, Vec<String>)>,
}

fn has_only(members: &[Member], names: &[String]) -> bool {
    members
        .iter()
        .all(|it| it.is_standby() || names.contains(&it.name))
}

fn has_exactly(members: &[Member], names: &[String]) -> bool {
    let votes = |name: &String| members.iter().any(|it| it.name == *name && !it.is_learner);
    let counted = members.iter().filter(|it| !it.is_standby());
    counted.count() == names.len() && has_only(members, names) && names.iter().all(votes)
}

impl Resize<'_> {
    /// After an error, the next attempt takes any endpoint: the resize may have removed this one.
    async fn attempt(&mut self, client: &Client, to: &Connection) -> Result<Progress> {
        let mut service = MembershipClient::new(to.channel.clone());
        if self.intended.is_empty() {
            let members = client.members(to, false).await?.members;
            let urls = members
                .iter()
                .flat_map(|it| &it.client_ur_ls)
                .filter_map(|it| Url::parse(it, false).ok());
            // A password must not leave TLS.
            self.advertised = urls
                .filter(|it| it.tls || !to.url.tls)
                .take(MEMBERS_MAX)
                .collect();
            if self.before.is_none() {
                // A member without the service is recognized below.
                let status = service.status(client.request(MembershipStatusRequest {}));
                self.before = client
                    .call(status)
                    .await
                    .ok()
                    .map(|it| (members, it.intended));
            }
            let mut code = Code::Ok;
            let request = client.request(self.request.clone());
            let response = client
                .call(async {
                    service
                        .resize(request)
                        .await
                        .inspect_err(|it| code = it.code())
                })
                .await;
            self.intended = match (response, code) {
                (Err(_), Code::Unimplemented | Code::FailedPrecondition) => {
                    return self.without_support(client, to).await;
                }
                (Err(error), Code::InvalidArgument | Code::PermissionDenied) => {
                    return Ok(Progress::Refused(error));
                }
                (response, _) => response?.intended,
            };
        }
        if self.wait == "none" {
            return Ok(Progress::Done(false));
        }
        let members = client.members(to, true).await?.members;
        let is_complete = has_exactly(&members, &self.intended);
        if is_complete || self.wait == "removals" && has_only(&members, &self.intended) {
            return Ok(Progress::Done(is_complete));
        }
        let status = client
            .call(service.status(client.request(MembershipStatusRequest {})))
            .await?;
        Ok(Progress::Waiting(
            match (status.off.is_empty(), status.intended == self.intended) {
                (false, _) => format!("automatic membership is off: {}", status.off),
                (_, false) => format!(
                    "the member reports the intended members {}",
                    status.intended.join(", ")
                ),
                _ => status.pending.join("; "),
            },
        ))
    }

    /// Takes back a resize that would remove a member and has changed nothing yet. It would otherwise take effect at
    /// any time after the command has failed. Returns the names that are intended again.
    async fn withdraw(&self, client: &Client, to: &Connection) -> Option<Vec<String>> {
        let (members, intended) = self.before.as_ref()?;
        if has_only(members, &self.intended) || *intended == self.intended {
            return None;
        }
        let mut service = MembershipClient::new(to.channel.clone());
        let now = client.members(to, true).await.ok()?.members;
        let status = service.status(client.request(MembershipStatusRequest {}));
        let is_current = client.call(status).await.ok()?.intended == self.intended;
        if !is_current
            || !now
                .iter()
                .map(|it| it.id)
                .eq(members.iter().map(|it| it.id))
        {
            return None;
        }
        let request = client.request(ResizeRequest {
            size: u32::try_from(intended.len()).ok()?,
            members: intended.clone(),
        });
        Some(client.call(service.resize(request)).await.ok()?.intended)
    }

    /// Ends a resize that has timed out, and says what becomes of it.
    async fn give_up(&self, open: Option<(Client, Connection)>) -> String {
        if self.intended.is_empty() {
            return "No member has confirmed the new size".to_owned();
        }
        if let Some((client, to)) = open
            && let Some(names) = self.withdraw(&client, &to).await
        {
            return format!(
                "It is cancelled, and the intended members are {} again",
                names.join(", ")
            );
        }
        "The cluster continues it. To cancel it, resize to the previous size".to_owned()
    }

    /// Nothing can change, but nothing may have to.
    async fn without_support(&mut self, client: &Client, to: &Connection) -> Result<Progress> {
        let (mut members, size) = (
            client.members(to, true).await?.members,
            self.request.size as usize,
        );
        members.retain(|it| !it.is_standby());
        self.intended = match self.request.members.is_empty() {
            true => members.iter().map(|it| it.name.clone()).collect(),
            false => self.request.members.iter().take(size).cloned().collect(),
        };
        Ok(
            match members.len() == size && has_exactly(&members, &self.intended) {
                true => Progress::Done(true),
                false => Progress::Refused(format!(
                    "{} runs without --auto-membership: set the flag on all members, or use `etcdctl member`",
                    to.url
                )),
            },
        )
    }

    fn output(&self, is_complete: bool, is_json: bool) -> Result<String> {
        let names = text::printable(&self.intended.join(", "));
        match (is_json, is_complete) {
            (true, _) => {
                text::json(&serde_json::json!({"intended": self.intended, "complete": is_complete}))
            }
            (_, true) => Ok(format!("The voters are {names}.\n")),
            _ => Ok(format!(
                "The intended members are {names}. The cluster makes the remaining changes by itself.\n"
            )),
        }
    }
}

/// Returns the output.
pub async fn run(args: &ArgMatches) -> Result<String> {
    let settings = Settings::of(args)?;
    let timeout: Duration = args.get_one("timeout").copied().unwrap_or_default();
    let request = ResizeRequest {
        size: args.get_one("N").copied().unwrap_or_default(),
        members: args
            .get_many::<String>("members")
            .into_iter()
            .flatten()
            .map(|it| it.trim().to_owned())
            .collect(),
    };
    let wait = args.get_one::<String>("wait").map_or("all", String::as_str);
    pursue(&settings, request, wait, timeout).await
}

/// As `--wait=removals`, for exactly these members.
pub(crate) async fn until_removed(
    settings: &Settings,
    members: Vec<String>,
    timeout: Duration,
) -> Result<String> {
    let size = members.len().try_into().unwrap_or(u32::MAX);
    pursue(
        settings,
        ResizeRequest { size, members },
        "removals",
        timeout,
    )
    .await
}

async fn pursue(
    settings: &Settings,
    request: ResizeRequest,
    wait: &str,
    timeout: Duration,
) -> Result<String> {
    // An unreadable certificate is not worth a retry.
    let base = Client::new(settings)?;
    let mut resize = Resize {
        request,
        wait,
        intended: Vec::new(),
        advertised: Vec::new(),
        before: None,
    };
    let (began, mut open, mut silent) = (Instant::now(), None, None);
    let mut shown = (String::new(), began);
    loop {
        let attempt = async {
            let (client, to) = match open.take() {
                Some(open) => open,
                None => {
                    // They only observe the result: through a tunnel, they may lead to another cluster.
                    let others = resize.advertised.iter().filter(|it| {
                        !resize.intended.is_empty() && !settings.endpoints.contains(it)
                    });
                    let mut urls: Vec<Url> =
                        settings.endpoints.iter().chain(others).cloned().collect();
                    urls.sort_by_key(|it| Some(it) == silent.as_ref());
                    base.first_usable(&urls, settings.user.as_ref(), Client::has_quorum)
                        .await?
                }
            };
            let (has_others, attempt) =
                (settings.endpoints.len() > 1, resize.attempt(&client, &to));
            let outcome = client.unless_silent(&to, has_others, attempt).await;
            let progress = outcome.inspect_err(|_| silent = Some(to.url.clone()))??;
            open = Some((client, to));
            Ok(progress)
        };
        let state = match attempt.await {
            Ok(Progress::Done(is_complete)) => return resize.output(is_complete, settings.json),
            Ok(Progress::Refused(error)) => return Err(error),
            Err::<_, String>(error) if is_denial(&error) => return Err(error),
            Ok(Progress::Waiting(state)) | Err(state) => state,
        };
        let waited = began.elapsed().as_secs();
        if began.elapsed() >= timeout {
            let next = resize.give_up(open).await;
            return Err(format!(
                "the resize is not complete after {waited} s: {state}. {next}"
            ));
        }
        if waited > 0
            && !state.is_empty()
            && (state != shown.0 || shown.1.elapsed() >= PROGRESS_INTERVAL)
        {
            eprintln!("{waited} s: {}", text::printable(&state));
            shown = (state, Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the cluster has rejected the credentials.
fn is_denial(error: &str) -> bool {
    [
        "authentication failed",
        "user name is empty",
        "permission denied",
    ]
    .iter()
    .any(|it| error.contains(it))
}
