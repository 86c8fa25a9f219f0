//! `rusdctl quota set`, `list` and `delete`.

use super::{
    Service, Session, amount, amount_arg, amounts, bound, bound_text, mode_text, prefix_arg,
    size_text,
};
use crate::cli::Settings;
use crate::{Result, text};
use clap::{ArgGroup, ArgMatches, Command};
use rusd_proto::rusdpb as pb;
use rusd_proto::text::key_text;
use serde::Serialize;
use tonic::{Request, Response, Status};

const HISTORY: &str = "max-history-bytes";

#[rustfmt::skip]
pub fn command() -> Command {
    let prefix = || prefix_arg("PREFIX").required(true);
    let set = Command::new("set")
        .about("Creates or replaces the quota of a prefix")
        .args([
            prefix(),
            amount_arg("max-bytes", "SIZE", amounts::size)
                .help("Maximum size of the live keys and their values, such as 100MB or 2GiB"),
            amount_arg("max-keys", "NUMBER", amounts::count).help("Maximum number of live keys"),
            amount_arg(HISTORY, "SIZE", amounts::size)
                .help("Maximum size of the old revisions that are not compacted yet"),
        ])
        .args(super::set_args())
        .group(ArgGroup::new("bounds").args(["max-bytes", "max-keys", HISTORY]).required(true).multiple(true));
    Command::new("quota")
        .about("Manages quotas on the keys and bytes of prefixes")
        .subcommand_required(true)
        .subcommands([
            set,
            Command::new("list").about("Lists the quotas with their usage"),
            Command::new("delete").about("Deletes the quota of a prefix. The keys stay").arg(prefix()),
        ])
}

#[derive(Serialize)]
struct Row {
    prefix: String,
    keys: u64,
    max_keys: Option<u64>,
    bytes: u64,
    max_bytes: Option<u64>,
    dry_run: bool,
    exceeded: u64,
    /// None if the member does not report it.
    history_bytes: Option<u64>,
    max_history_bytes: Option<u64>,
}

impl Row {
    fn of(status: pb::QuotaStatus, histories: &[pb::HistoryQuotaStatus]) -> Self {
        let quota = status.quota.unwrap_or_default();
        let history = histories.iter().find(|it| it.prefix == quota.prefix);
        Self {
            prefix: key_text(&quota.prefix),
            keys: status.keys,
            max_keys: bound(quota.max_keys),
            bytes: status.bytes,
            max_bytes: bound(quota.max_bytes),
            dry_run: quota.dry_run,
            exceeded: status.exceeded,
            history_bytes: history.map(|it| it.history_bytes),
            max_history_bytes: history.and_then(|it| bound(it.max_history_bytes)),
        }
    }

    fn is_over(&self) -> bool {
        let is_over = |used, max: Option<u64>| max.is_some_and(|max| used > max);
        is_over(self.keys, self.max_keys)
            || is_over(self.bytes, self.max_bytes)
            || is_over(self.history_bytes.unwrap_or(0), self.max_history_bytes)
    }

    fn cells(&self) -> [String; 9] {
        [
            self.prefix.clone(),
            self.keys.to_string(),
            bound_text(self.max_keys, |it| it.to_string()),
            size_text(self.bytes),
            bound_text(self.max_bytes, size_text),
            mode_text(self.dry_run),
            self.exceeded.to_string(),
            self.history_bytes
                .map_or_else(|| "unknown".to_owned(), size_text),
            bound_text(self.max_history_bytes, size_text),
        ]
    }
}

fn table(rows: &[Row]) -> String {
    let head = [
        "PREFIX",
        "KEYS",
        "MAX KEYS",
        "SIZE",
        "MAX SIZE",
        "MODE",
        "EXCEEDED",
        "HISTORY",
        "MAX HISTORY",
    ]
    .map(String::from);
    let rows: Vec<_> = [head]
        .into_iter()
        .chain(rows.iter().map(Row::cells))
        .collect();
    text::table(&rows)
}

pub async fn run(settings: &Settings, args: &ArgMatches) -> Result<String> {
    match args.subcommand() {
        Some(("set", args)) => set(settings, args).await,
        Some(("delete", args)) => {
            let prefix = super::prefix(args, "PREFIX")?;
            let (name, prefix) = (key_text(&prefix), prefix.into());
            let delete = async |it: &mut Service, request: Request<pb::QuotaDeleteRequest>| {
                it.policy.quota_delete(request).await
            };
            let session = Session::open(settings).await?;
            session
                .call(pb::QuotaDeleteRequest { prefix }, delete)
                .await?;
            super::deleted(settings, "quota", &[("prefix", &name)])
        }
        _ => list(settings).await,
    }
}

async fn set(settings: &Settings, args: &ArgMatches) -> Result<String> {
    let quota = pb::Quota {
        prefix: super::prefix(args, "PREFIX")?.into(),
        max_bytes: amount(args, "max-bytes"),
        max_keys: amount(args, "max-keys"),
        dry_run: args.get_flag("no-enforce"),
    };
    let (max_history_bytes, is_dry_run) = (amount(args, HISTORY), args.get_flag("dry-run"));
    let session = Session::open(settings).await?;
    let mut row = if is_dry_run {
        preview(&session, quota).await?
    } else {
        let request = pb::HistoryQuotaSetRequest {
            quota: Some(quota),
            max_history_bytes,
        };
        let response = session.call(request, send_set).await?;
        // The quota is set, even if the size of its history stays unknown.
        let histories = histories(&session).await.unwrap_or_default();
        Row::of(response.status.unwrap_or_default(), &histories)
    };
    row.max_history_bytes = bound(max_history_bytes);
    if !row.dry_run && row.is_over() {
        let fail = if is_dry_run { "would fail" } else { "now fail" };
        eprintln!(
            "Warning: the prefix is already over this quota. Writes that increase its usage {fail}"
        );
    }
    super::set_output(settings, args, &row, table(std::slice::from_ref(&row)))
}

/// The row of a quota that is not set, with the present usage of its prefix.
async fn preview(session: &Session, quota: pb::Quota) -> Result<Row> {
    let request = pb::SizesRequest {
        prefix: quota.prefix.clone(),
        limit: 1,
        ..pb::SizesRequest::default()
    };
    let sizes = crate::usage::sizes(&session.client, &session.first, request).await?;
    let total = sizes.total.unwrap_or_default();
    let status = pb::QuotaStatus {
        quota: Some(quota),
        keys: total.keys,
        bytes: total.bytes,
        exceeded: 0,
    };
    Ok(Row {
        history_bytes: Some(total.history_bytes),
        ..Row::of(status, &[])
    })
}

async fn send_set(
    service: &mut Service,
    request: Request<pb::HistoryQuotaSetRequest>,
) -> std::result::Result<Response<pb::QuotaSetResponse>, Status> {
    service.history.quota_set(request).await
}

async fn histories(session: &Session) -> Result<Vec<pb::HistoryQuotaStatus>> {
    let list = async |it: &mut Service, request: Request<pb::QuotaListRequest>| {
        it.history.quota_list(request).await
    };
    let request = pb::QuotaListRequest { serializable: true };
    Ok(session.call(request, list).await?.quotas)
}

async fn list(settings: &Settings) -> Result<String> {
    let list = async |it: &mut Service, request: Request<pb::QuotaListRequest>| {
        it.policy.quota_list(request).await
    };
    let session = Session::open(settings).await?;
    let (first, others) = session
        .call_all(pb::QuotaListRequest::default(), list, |it| it.header)
        .await?;
    let histories = histories(&session).await?;
    let with_all_counts = |mut status: pb::QuotaStatus| {
        let same = others
            .iter()
            .flat_map(|it| &it.quotas)
            .filter(|it| it.quota == status.quota);
        status.exceeded = same.fold(status.exceeded, |sum, it| sum.saturating_add(it.exceeded));
        Row::of(status, &histories)
    };
    let rows: Vec<Row> = first.quotas.into_iter().map(with_all_counts).collect();
    match settings.json {
        true => text::json(&rows),
        false => Ok(table(&rows)),
    }
}
