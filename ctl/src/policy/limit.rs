//! `rusdctl limit set`, `list` and `delete`.

use super::{
    Service, Session, amount, amount_arg, amounts, bound, bound_text, mode_text, prefix_arg,
    size_text,
};
use crate::cli::Settings;
use crate::{Result, text};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command};
use rusd_proto::rusdpb as pb;
use rusd_proto::text::key_text;
use serde::Serialize;
use std::net::IpAddr;
use tonic::Request;

const REQUESTS: &str = "requests-per-second";
const BYTES: &str = "bytes-per-second";

fn ip_address(text: &str) -> Result<String> {
    let address = text.parse::<IpAddr>();
    let address = address.map_err(|_| "give one IP address without a port, such as 10.0.0.7")?;
    Ok(address.to_canonical().to_string())
}

#[rustfmt::skip]
pub fn command() -> Command {
    let with_subject = |name| Command::new(name)
        .args([
            prefix_arg("prefix").long("prefix").conflicts_with_all(["for-user", "for-address"]),
            Arg::new("for-user").long("for-user").value_name("NAME").value_parser(NonEmptyStringValueParser::new())
                .help("The user whose requests are limited. With auth disabled, a client certificate's common name"),
            Arg::new("for-address").long("for-address").value_name("IP").value_parser(ip_address)
                .help("With --for-user, limit that user only at this address. Alone, limit the requests from there that have no user and no name in a certificate"),
        ])
        .group(ArgGroup::new("subject").args(["prefix", "for-user", "for-address"]).required(true).multiple(true));
    let set = with_subject("set")
        .about("Creates or replaces the rate limit of a user, an address or a prefix. Each member applies it by itself")
        .args([
            amount_arg(REQUESTS, "NUMBER", amounts::count_rate).help("Maximum requests per second"),
            amount_arg(BYTES, "SIZE", amounts::size_rate)
                .help("Maximum bytes written and read per second, such as 10MB"),
        ])
        .args(super::set_args())
        .group(ArgGroup::new("bounds").args([REQUESTS, BYTES]).required(true).multiple(true));
    Command::new("limit")
        .about("Manages rate limits of users, addresses and prefixes")
        .subcommand_required(true)
        .subcommands([
            set,
            Command::new("list").about("Lists the rate limits"),
            with_subject("delete").about("Deletes the rate limit of a user, an address or a prefix"),
        ])
}

#[derive(Serialize)]
struct Row {
    user: Option<String>,
    address: Option<String>,
    prefix: Option<String>,
    requests_per_second: Option<u64>,
    bytes_per_second: Option<u64>,
    dry_run: bool,
    /// Absent from the output of `set`.
    #[serde(skip_serializing_if = "Option::is_none")]
    exceeded: Option<u64>,
}

impl Row {
    fn of(limit: pb::Limit, exceeded: Option<u64>) -> Self {
        Self {
            prefix: (!limit.prefix.is_empty()).then(|| key_text(&limit.prefix)),
            address: Some(limit.address).filter(|it| !it.is_empty()),
            user: Some(limit.user).filter(|it| !it.is_empty()),
            requests_per_second: bound(limit.requests_per_second),
            bytes_per_second: bound(limit.bytes_per_second),
            dry_run: limit.dry_run,
            exceeded,
        }
    }

    /// Those of `user`, `address` and `prefix` that it has, with their values.
    fn subject(&self) -> Vec<(&'static str, &str)> {
        let parts = [
            ("user", &self.user),
            ("address", &self.address),
            ("prefix", &self.prefix),
        ];
        Vec::from_iter(
            parts
                .into_iter()
                .filter_map(|(kind, name)| Some((kind, name.as_deref()?))),
        )
    }

    fn cells(&self) -> [String; 6] {
        let (kinds, names): (Vec<_>, Vec<_>) = self.subject().into_iter().unzip();
        [
            kinds.join("+"),
            names.join(" at "),
            bound_text(self.requests_per_second, |it| it.to_string()),
            bound_text(self.bytes_per_second, size_text),
            mode_text(self.dry_run),
            bound_text(self.exceeded, |it| it.to_string()),
        ]
    }
}

fn table(rows: &[Row]) -> String {
    let head = ["KIND", "NAME", "REQUESTS/S", "BYTES/S", "MODE", "EXCEEDED"].map(String::from);
    let rows: Vec<_> = [head]
        .into_iter()
        .chain(rows.iter().map(Row::cells))
        .collect();
    text::table(&rows)
}

/// A limit that has only its user and address, or its prefix.
fn subject(args: &ArgMatches) -> Result<pb::Limit> {
    Ok(pb::Limit {
        user: args.get_one("for-user").cloned().unwrap_or_default(),
        address: args.get_one("for-address").cloned().unwrap_or_default(),
        prefix: super::prefix(args, "prefix")?.into(),
        ..pb::Limit::default()
    })
}

pub async fn run(settings: &Settings, args: &ArgMatches) -> Result<String> {
    match args.subcommand() {
        Some(("set", args)) => set(settings, args).await,
        Some(("delete", args)) => {
            let limit = subject(args)?;
            let row = Row::of(limit.clone(), None);
            let request = pb::LimitDeleteRequest {
                user: limit.user,
                prefix: limit.prefix,
                address: limit.address,
            };
            let delete = async |it: &mut Service, request: Request<pb::LimitDeleteRequest>| {
                it.policy.limit_delete(request).await
            };
            let session = Session::open(settings).await?;
            session
                .call(request, delete)
                .await
                .map_err(super::with_upgrade_hint)?;
            super::deleted(settings, "limit", &row.subject())
        }
        _ => list(settings).await,
    }
}

async fn set(settings: &Settings, args: &ArgMatches) -> Result<String> {
    let limit = pb::Limit {
        requests_per_second: amount(args, REQUESTS),
        bytes_per_second: amount(args, BYTES),
        dry_run: args.get_flag("no-enforce"),
        ..subject(args)?
    };
    let row = Row::of(limit.clone(), None);
    let request = pb::LimitSetRequest {
        limit: Some(limit.clone()),
    };
    let set = async |it: &mut Service, request: Request<pb::LimitSetRequest>| {
        it.policy.limit_set(request).await
    };
    let session = Session::open(settings).await?;
    if !args.get_flag("dry-run") {
        session
            .call(request, set)
            .await
            .map_err(super::with_upgrade_hint)?;
        if let Some(warning) = super::unmatched::warning(&session, &limit).await {
            eprintln!("Warning: {}", text::printable(&warning));
        }
    }
    super::set_output(settings, args, &row, table(std::slice::from_ref(&row)))
}

async fn list(settings: &Settings) -> Result<String> {
    let list = async |it: &mut Service, request: Request<pb::LimitListRequest>| {
        it.policy.limit_list(request).await
    };
    let session = Session::open(settings).await?;
    let (first, others) = session
        .call_all(pb::LimitListRequest::default(), list, |it| it.header)
        .await?;
    let with_all_counts = |status: pb::LimitStatus| {
        let same = others
            .iter()
            .flat_map(|it| &it.limits)
            .filter(|it| it.limit == status.limit);
        let exceeded = same.fold(status.exceeded, |sum, it| sum.saturating_add(it.exceeded));
        Row::of(status.limit.unwrap_or_default(), Some(exceeded))
    };
    let rows: Vec<Row> = first.limits.into_iter().map(with_all_counts).collect();
    match settings.json {
        true => text::json(&rows),
        false => Ok(table(&rows)),
    }
}
