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
use tonic::Request;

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
            super::dry_run_arg(),
        ])
        .group(ArgGroup::new("bounds").args(["max-bytes", "max-keys"]).required(true).multiple(true));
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
}

impl Row {
    fn of(status: pb::QuotaStatus) -> Self {
        let quota = status.quota.unwrap_or_default();
        Self {
            prefix: key_text(&quota.prefix),
            keys: status.keys,
            max_keys: bound(quota.max_keys),
            bytes: status.bytes,
            max_bytes: bound(quota.max_bytes),
            dry_run: quota.dry_run,
            exceeded: status.exceeded,
        }
    }

    fn cells(&self) -> [String; 7] {
        [
            self.prefix.clone(),
            self.keys.to_string(),
            bound_text(self.max_keys, |it| it.to_string()),
            size_text(self.bytes),
            bound_text(self.max_bytes, size_text),
            mode_text(self.dry_run),
            self.exceeded.to_string(),
        ]
    }
}

fn table(rows: &[Row]) -> String {
    let head = [
        "PREFIX", "KEYS", "MAX KEYS", "SIZE", "MAX SIZE", "MODE", "EXCEEDED",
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
                it.quota_delete(request).await
            };
            let session = Session::open(settings).await?;
            session
                .call(pb::QuotaDeleteRequest { prefix }, delete)
                .await?;
            super::deleted(settings, "quota", "prefix", &name)
        }
        _ => list(settings).await,
    }
}

async fn set(settings: &Settings, args: &ArgMatches) -> Result<String> {
    let quota = Some(pb::Quota {
        prefix: super::prefix(args, "PREFIX")?.into(),
        max_bytes: amount(args, "max-bytes"),
        max_keys: amount(args, "max-keys"),
        dry_run: args.get_flag("dry-run"),
    });
    let set =
        async |it: &mut Service, request: Request<pb::QuotaSetRequest>| it.quota_set(request).await;
    let session = Session::open(settings).await?;
    let response = session.call(pb::QuotaSetRequest { quota }, set).await?;
    let row = Row::of(response.status.unwrap_or_default());
    let is_over = |used, max: Option<u64>| max.is_some_and(|max| used > max);
    if !row.dry_run && (is_over(row.keys, row.max_keys) || is_over(row.bytes, row.max_bytes)) {
        eprintln!(
            "Warning: the prefix is already over this quota. Writes that increase its usage now fail"
        );
    }
    match settings.json {
        true => text::json(&row),
        false => Ok(table(&[row])),
    }
}

async fn list(settings: &Settings) -> Result<String> {
    let list = async |it: &mut Service, request: Request<pb::QuotaListRequest>| {
        it.quota_list(request).await
    };
    let session = Session::open(settings).await?;
    let (first, others) = session
        .call_all(pb::QuotaListRequest::default(), list, |it| it.header)
        .await?;
    let with_all_counts = |mut status: pb::QuotaStatus| {
        let same = others
            .iter()
            .flat_map(|it| &it.quotas)
            .filter(|it| it.quota == status.quota);
        status.exceeded = same.fold(status.exceeded, |sum, it| sum.saturating_add(it.exceeded));
        Row::of(status)
    };
    let rows: Vec<Row> = first.quotas.into_iter().map(with_all_counts).collect();
    match settings.json {
        true => text::json(&rows),
        false => Ok(table(&rows)),
    }
}
