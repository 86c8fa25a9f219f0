//! `/health` (P-11), `/livez` and `/readyz` (P-12): may this member be sent traffic, should it be restarted?

use super::{Body, not_sniffed, text};
use http::{Response, StatusCode};
use percent_encoding::percent_decode_str;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};
use rusd_api::Context;
use rusd_messages::metrics::{counter, counters, gauges};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use std::fmt::Write;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

/// How long the linearizable check waits for an election: less than the second that probes usually allow.
const ELECTION_WAIT: Duration = Duration::from_millis(900);
/// How often the check then polls for a stall and for the loss of the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many times a probe polls for the first health reports of a member that has just started.
const LINK_POLLS: usize = 5;

static HEALTH_SUCCESS: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_server_health_success", "Successful health checks."));
static HEALTH_FAILURES: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_server_health_failures", "Failed health checks."));
static HEALTHCHECK: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "etcd_server_healthcheck",
        "The last result of each check.",
        &["type", "name"],
    )
});
static HEALTHCHECKS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "etcd_server_healthchecks_total",
        "The results of each check.",
        &["type", "name", "status"],
    )
});

/// Registers the counters of `/health` at zero. A check has no result, and so no series, before somebody asked for it:
/// rules alert on a result of 0.
pub fn init() {
    LazyLock::force(&HEALTH_SUCCESS);
    LazyLock::force(&HEALTH_FAILURES);
}

/// The query parameters that probes understand.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Query {
    excluded: Vec<String>,
    serializable: bool,
    verbose: bool,
}

impl Query {
    /// Unknown parameters, and those that cannot be read, are ignored, as etcd does.
    pub fn parse(query: &str) -> Self {
        let mut parsed = Self::default();
        for part in query.split('&') {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let (Some(name), Some(value)) = (decoded(name), decoded(value)) else {
                continue;
            };
            match name.as_str() {
                "exclude" if !value.is_empty() => parsed.excluded.push(value),
                "serializable" => parsed.serializable = value == "true",
                "verbose" => parsed.verbose = true,
                _ => {}
            }
        }
        parsed
    }

    fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|excluded| excluded == name)
    }
}

/// A part of a query without its escapes; None if it is not text.
fn decoded(part: &str) -> Option<String> {
    let part = part.replace('+', " ");
    let decoded = percent_decode_str(&part).decode_utf8().ok()?;
    Some(decoded.into_owned())
}

/// `/health`.
pub async fn health(context: Option<&Context>, query: &Query) -> Response<Body> {
    let reason = match context {
        None => Some("RAFT NO LEADER".to_owned()),
        Some(context) => unhealthy(context, query).await,
    };
    verdict(reason)
}

fn verdict(reason: Option<String>) -> Response<Body> {
    let healthy = reason.is_none();
    if healthy {
        &*HEALTH_SUCCESS
    } else {
        &*HEALTH_FAILURES
    }
    .inc();
    let reason = serde_json::Value::from(reason.unwrap_or_default());
    let body = format!(r#"{{"health":"{healthy}","reason":{reason}}}"#);
    if healthy {
        text(StatusCode::OK, body)
    } else {
        text(StatusCode::SERVICE_UNAVAILABLE, format!("{body}\n"))
    }
}

async fn unhealthy(context: &Context, query: &Query) -> Option<String> {
    for alarm in &context.published.load().alarms {
        let kind = pb::AlarmType::try_from(alarm.alarm).unwrap_or(pb::AlarmType::None);
        let name = kind.as_str_name();
        if !query.excludes(name) {
            return Some(format!("ALARM {name}"));
        }
    }
    if !query.serializable && context.status.raft.leader().is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    let read = if query.serializable {
        context
            .serializable_read()
            .map_err(|error| error.to_string())
    } else {
        linearizable_read(context).await
    };
    read.err().map(|error| format!("RANGE ERROR:{error}"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, context: Option<&Context>) -> Result<(), String> {
        let context = context.ok_or("the member has not joined the cluster yet")?;
        match self {
            Self::DataCorruption if context.published.load().has_alarm(pb::AlarmType::Corrupt) => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            Self::NonLearner if context.status.raft.is_learner() => {
                Err("not supported for learner".to_owned())
            }
            Self::DataCorruption | Self::NonLearner => Ok(()),
            Self::SerializableRead => context
                .serializable_read()
                .map_err(|error| error.to_string()),
            Self::LinearizableRead => linearizable_read(context).await,
        }
    }
}

/// `/livez`, `/readyz`, or one of their checks alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    kind: &'static str,
    checks: &'static [Check],
    single: bool,
}

impl Probe {
    /// The probe at a path.
    pub fn at(path: &str) -> Option<Self> {
        for (kind, prefix, checks) in [("livez", "/livez", LIVEZ), ("readyz", "/readyz", READYZ)] {
            let Some(rest) = path.strip_prefix(prefix) else {
                continue;
            };
            if rest.is_empty() {
                let single = false;
                return Some(Self {
                    kind,
                    checks,
                    single,
                });
            }
            let name = rest.strip_prefix('/')?;
            let at = checks.iter().position(|check| check.name() == name)?;
            let checks = checks.get(at..=at)?;
            let single = true;
            return Some(Self {
                kind,
                checks,
                single,
            });
        }
        None
    }
}

/// What a started member waits for before it is ready. A restart would not help it, so it is alive meanwhile.
#[derive(Clone, Default)]
pub struct Waiting {
    /// Set once the storage is open. The checks that need no quorum can pass from then on.
    pub opened: Arc<OnceLock<Arc<Context>>>,
    /// Whether `/readyz` has the check `peer_links`.
    pub for_links: bool,
    /// Why the start gate, `--auto-membership` or root's first password makes it wait, if one does.
    pub membership: Option<Arc<dyn Fn() -> Option<String> + Send + Sync>>,
    /// Set if the disk was full after the start. Joining needs an entry in the log.
    pub full: Arc<OnceLock<Arc<Context>>>,
    /// Set with `opened`. It says which voters are not connected.
    pub absent_voters: Arc<OnceLock<Box<dyn Fn() -> String + Send + Sync>>>,
}

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Waiting").field(&self.reason()).finish()
    }
}

impl Waiting {
    pub(super) fn reason(&self) -> Option<String> {
        let membership = self.membership.as_ref().and_then(|it| it());
        match (self.full.get().map(|it| follows_log(it)), membership) {
            (Some(Err(cause)), _) => Some(cause.to_owned()),
            (_, Some(membership)) => Some(rusd_proto::text::printable(&membership)),
            (full, None) => full.map(|_| "catching up after a full disk".to_owned()),
        }
    }

    /// Whom the member waits for, while its storage is open and it has no leader. A member on a copy can also wait
    /// beside a leader that has no quorum without it.
    pub fn lack_of_quorum(&self) -> Option<String> {
        let raft = &self.opened.get()?.status.raft;
        let awaits_reports =
            (raft.vetted).read(|it| it.copy.as_ref().is_some_and(|it| !it.unreported.is_empty()));
        let waits = raft.leader().is_none() || awaits_reports;
        let absent_voters = self.absent_voters.get().filter(|_| waits)?;
        Some(rusd_proto::text::printable(&absent_voters()))
    }

    /// Answers `/health`, before or after the member has joined.
    pub(super) async fn health(&self, joined: Option<&Context>, query: &Query) -> Response<Body> {
        let opened = self.opened.get().filter(|_| query.serializable);
        match joined.or(opened.map(Arc::as_ref)) {
            None if query.serializable && self.reason().is_some() => verdict(None),
            context => health(context, query).await,
        }
    }

    /// Answers `/livez` or `/readyz`, before or after the member has joined.
    pub(super) async fn probe(
        &self,
        joined: Option<&Context>,
        asked: Probe,
        mut query: Query,
    ) -> Response<Body> {
        if joined.is_none()
            && let Some(answer) = self.answer(asked)
        {
            return answer;
        }
        if !self.for_links {
            query.excluded.push("peer_links".to_owned());
        }
        let read = Check::LinearizableRead;
        let needs_quorum =
            asked.checks.contains(&read) && (asked.single || !query.excludes(read.name()));
        if joined.is_none()
            && needs_quorum
            && let Some(reason) = self.lack_of_quorum()
        {
            let report = format!("[-]quorum failed: {reason}\n");
            return not_sniffed(text(StatusCode::SERVICE_UNAVAILABLE, report));
        }
        let opened = self.opened.get().filter(|_| !needs_quorum);
        probe(joined.or(opened.map(Arc::as_ref)), asked, &query).await
    }

    fn answer(&self, probe: Probe) -> Option<Response<Body>> {
        let mut reason = self.reason()?;
        // `--auto-membership` does not know that a member on a copy waits.
        let is_copy = |it: &Arc<Context>| it.status.raft.vetted.read(|it| it.copy.is_some());
        if self.opened.get().is_some_and(is_copy)
            && let Some(wait) = self.lack_of_quorum()
        {
            reason = format!("{reason}\n[-]quorum failed: {wait}");
        }
        Some(not_sniffed(match probe.kind {
            "livez" => text(StatusCode::OK, "ok\n"),
            _ => text(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("[-]membership failed: {reason}\n"),
            ),
        }))
    }
}

/// Runs a probe's checks.
pub async fn probe(context: Option<&Context>, probe: Probe, query: &Query) -> Response<Body> {
    let mut report = String::new();
    let mut failed = false;
    for check in probe.checks {
        let name = check.name();
        if !probe.single && query.excludes(name) {
            continue;
        }
        let result = check.run(context).await;
        let status = if result.is_ok() { "success" } else { "error" };
        HEALTHCHECK
            .with_label_values(&[probe.kind, name])
            .set(result.is_ok().into());
        HEALTHCHECKS
            .with_label_values(&[probe.kind, name, status])
            .inc();
        let _infallible = match result {
            Ok(()) => writeln!(report, "[+]{name} ok"),
            Err(reason) => {
                failed = true;
                writeln!(report, "[-]{name} failed: {reason}")
            }
        };
    }
    // etcd lacks this check, so it is listed only when it alone fails.
    if let Some(context) =
        context.filter(|_| !failed && probe.checks == READYZ && !query.excludes("peer_links"))
        && let Err(reason) = peer_links(context).await
    {
        failed = true;
        let _infallible = writeln!(report, "[-]peer_links failed: {reason}");
    }
    if failed {
        return text(StatusCode::SERVICE_UNAVAILABLE, format!("{report}\n"));
    }
    let report = match query.verbose {
        true => format!("{report}ok\n"),
        false => "ok\n".to_owned(),
    };
    not_sniffed(text(StatusCode::OK, report))
}

/// Fails while a started member waits for its links.
async fn peer_links(context: &Context) -> Result<(), String> {
    let mut awaited = Vec::new();
    for _ in 0..LINK_POLLS {
        awaited = context.status.peers.awaited.get();
        if awaited.is_empty() || context.status.raft.leader().is_none() {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let published = context.published.load();
    let names = awaited.iter().map(|id| {
        let member = published
            .members
            .iter()
            .find(|it| it.id == id.0 && !it.name.is_empty());
        member.map_or_else(|| id.to_string(), |it| it.name.clone())
    });
    Err(format!(
        "no link in both directions with {} yet; if this lasts, check DNS and the firewall",
        rusd_proto::text::printable(&names.collect::<Vec<_>>().join(", "))
    ))
}

/// Fails while this member cannot follow the cluster's log.
fn follows_log(context: &Context) -> Result<(), &'static str> {
    rusd_api::relaying::cause(&context.status).map_or(Ok(()), Err)
}

/// As the call, and besides fails when a write would stand still, which the read may do without.
async fn linearizable_read(context: &Context) -> Result<(), String> {
    follows_log(context)?;
    if let Some(stall) = context.stalls.noticeable() {
        return Err(stall.to_string());
    }
    let read = tokio::select! {
        read = context.linearize() => read.and_then(|()| context.serializable_read()),
        reason = cannot_read(context) => return Err(reason),
    };
    read.map_err(|error| error.to_string())
}

/// Resolves with the reason when a waiting read has no prospect of an answer. A partitioned member finds out within
/// two election timeouts that it has lost its leader or its leadership.
async fn cannot_read(context: &Context) -> String {
    tokio::time::sleep(ELECTION_WAIT).await;
    loop {
        if let Some(stall) = context.stalls.noticeable() {
            return stall.to_string();
        }
        if context.status.raft.leader().is_none() {
            return EtcdError::LeaderChanged.to_string();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use rusd_api::testing::World;

    async fn asked(context: &Context, path: &str) -> (StatusCode, String) {
        let probe_at = Probe::at(path).unwrap();
        let response = probe(Some(context), probe_at, &Query::default()).await;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn p_12_a_member_whose_writes_stand_still_is_alive_and_not_ready() {
        let world = World::new();
        let context = world.api.context();
        let alive = (StatusCode::OK, "ok\n".to_owned());
        assert_eq!(asked(context, "/readyz").await, alive);
        world.raft.set_writing(Some(0));
        let (status, report) = asked(context, "/readyz").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        let line = "[-]linearizable_read failed: a Raft log write has not completed for";
        assert!(report.contains(line), "{report}");
        assert!(report.contains("[+]serializable_read ok\n"), "{report}");
        assert_eq!(asked(context, "/livez").await, alive);
        world.raft.set_writing(None);
        assert_eq!(asked(context, "/readyz").await, alive);
    }

    #[tokio::test(start_paused = true)]
    async fn p_12_a_partitioned_leader_reports_that_the_leader_changed() {
        let world = World::new();
        world.raft.set_reads_are_local(false);
        let steps_down = async {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            world.raft.set_leadership(world.raft.term(), None);
        };
        let ((status, report), ()) =
            tokio::join!(asked(world.api.context(), "/readyz"), steps_down);
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        let line = "[-]linearizable_read failed: etcdserver: leader changed\n";
        assert!(report.contains(line), "{report}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_cannot_serve_or_lacks_a_link_says_why_it_is_not_ready() {
        let world = World::new();
        let context = world.api.context();
        let fails_with = async |words: &str| {
            let (status, report) = asked(context, "/readyz").await;
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
            assert!(report.contains(words), "{report}");
            assert_eq!(asked(context, "/livez").await.0, StatusCode::OK);
        };
        world.raft.set_overrun(true);
        fails_with("slow_disk").await;
        world.raft.set_overrun(false);
        let disk = rusd_messages::Writer::of(&context.status.disk);
        disk.amend(|plan| plan.appends_paused = true);
        fails_with("full_disk").await;
        disk.amend(|plan| plan.appends_paused = false);
        let peers = rusd_messages::Writer::of(&context.status.peers);
        peers.set_awaited(vec![rusd_messages::MemberId(0xab)]);
        fails_with("[-]peer_links failed: no link in both directions with ab").await;
        peers.set_awaited(Vec::new());
        assert_eq!(asked(context, "/readyz").await.0, StatusCode::OK);
    }

    #[test]
    fn p_11_queries_repeat_and_unknown_ones_are_ignored() {
        let query = Query::parse("exclude=NOSPACE&serializable=true&exclude=CORRUPT&x&=");
        assert!(query.excludes("NOSPACE") && query.excludes("CORRUPT") && query.serializable);
        let escaped = Query::parse("%65xclude=linearizable%5Fread&serializable=%74rue&exclude=%ff");
        assert!(escaped.excludes("linearizable_read") && escaped.serializable);
        assert_eq!(escaped.excluded.len(), 1);
        assert_eq!(Query::parse(""), Query::default());
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_waits_for_links_only_on_request() {
        let world = World::new();
        let context = world.api.context();
        rusd_messages::Writer::of(&context.status.peers)
            .set_awaited(vec![rusd_messages::MemberId(0xab)]);
        for (for_links, status) in [(false, 200), (true, 503)] {
            let waiting = Waiting {
                for_links,
                ..Waiting::default()
            };
            let answer = waiting.probe(
                Some(context),
                Probe::at("/readyz").unwrap(),
                Query::default(),
            );
            assert_eq!(answer.await.status(), status);
        }
    }

    #[test]
    fn p_12_each_check_has_a_path_of_its_own() {
        assert_eq!(Probe::at("/livez").map(|p| p.checks.len()), Some(1));
        assert_eq!(Probe::at("/readyz").map(|p| p.checks.len()), Some(4));
        assert_eq!(
            Probe::at("/readyz/non_learner").map(|p| p.checks),
            Some(&[Check::NonLearner][..])
        );
        assert_eq!(Probe::at("/livez/non_learner"), None);
        assert_eq!(Probe::at("/readyzx"), None);
    }
}
