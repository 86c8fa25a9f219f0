//! `rusdctl quota` and `rusdctl limit`: manage prefix quotas and rate limits.

mod amounts;
pub mod limit;
pub mod quota;
mod service;
mod unmatched;

use crate::cli::Settings;
use crate::client::{Client, Connection, Url};
use crate::recovery::switch;
use crate::{Result, text};
use clap::{Arg, ArgMatches, value_parser};
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_proto::rusdpb::LimitListRequest;
use serde::Serialize;
use serde_json::Value;
use service::Service;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use tonic::{Code, Request, Response, Status};

fn prefix_arg(name: &'static str) -> Arg {
    let arg = Arg::new(name).value_name("PREFIX");
    arg.value_parser(value_parser!(OsString))
        .help("The prefix of the keys")
}

fn amount_arg(name: &'static str, value: &'static str, parse: fn(&str) -> Result<u64>) -> Arg {
    let arg = Arg::new(name).long(name).value_name(value);
    arg.allow_hyphen_values(true).value_parser(parse)
}

/// The switches of `set`.
fn set_args() -> [Arg; 2] {
    [
        switch(
            "no-enforce",
            "Only count the requests that exceed it, and reject none",
        ),
        switch("dry-run", "Print what would be set, and change nothing"),
    ]
}

/// The output of `set`: a row as JSON, or its table.
fn set_output(
    settings: &Settings,
    args: &ArgMatches,
    row: &impl Serialize,
    table: String,
) -> Result<String> {
    if args.get_flag("dry-run") {
        let hint = match args.get_flag("no-enforce") {
            true => "",
            false => " To count the requests that would be rejected, give --no-enforce instead.",
        };
        eprintln!("Nothing was changed, because of --dry-run.{hint}");
    }
    match settings.json {
        true => text::json(row),
        false => Ok(table),
    }
}

/// Empty if the argument is absent.
fn prefix(args: &ArgMatches, name: &str) -> Result<Vec<u8>> {
    match args.get_one::<OsString>(name) {
        Some(prefix) if prefix.is_empty() => {
            Err("PREFIX is empty: give at least one byte, such as /".into())
        }
        prefix => Ok(prefix.cloned().unwrap_or_default().into_vec()),
    }
}

/// 0 if the flag is absent.
fn amount(args: &ArgMatches, name: &str) -> u64 {
    args.get_one(name).copied().unwrap_or(0)
}

fn bound(value: u64) -> Option<u64> {
    (value != 0).then_some(value)
}

fn size_text(bytes: u64) -> String {
    text::bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

fn bound_text(bound: Option<u64>, show: fn(u64) -> String) -> String {
    bound.map_or_else(|| "-".to_owned(), show)
}

/// The API calls the mode of `--no-enforce` `dry_run`.
fn mode_text(only_counts: bool) -> String {
    if only_counts { "count" } else { "enforce" }.to_owned()
}

/// The output of a deletion. `subject` has the kind and the name of each part, such as a user and an address.
fn deleted(settings: &Settings, policy: &str, subject: &[(&str, &str)]) -> Result<String> {
    if settings.json {
        let parts = subject
            .iter()
            .map(|(kind, name)| (*kind, Value::from(*name)));
        return text::json(&Value::from_iter(parts.chain([("deleted", true.into())])));
    }
    let parts = subject
        .iter()
        .map(|(kind, name)| format!("{kind} {}", text::printable(name)));
    Ok(format!(
        "Deleted the {policy} of {}\n",
        Vec::from_iter(parts).join(" at ")
    ))
}

/// Explains the error with which 2.0.0 refuses the limit of a user at an address.
pub fn with_upgrade_hint(error: String) -> String {
    match error.contains("address is set beside user") {
        true => "the endpoint runs rusd 2.0.0, which cannot limit a user at an address: upgrade every member first".into(),
        false => error,
    }
}

/// A connection to the first endpoint that has policies and a quorum.
struct Session {
    client: Client,
    first: Connection,
    endpoints: Vec<Url>,
}

async fn call_at<Q, T>(
    client: &Client,
    to: &Connection,
    request: Q,
    method: impl Method<Q, T>,
) -> Result<T> {
    let mut service = Service::new(to.channel.clone());
    let explain = |status: Status| match status.code() {
        Code::Unimplemented => {
            Status::unimplemented("it runs etcd, which has no quotas and limits")
        }
        _ => status,
    };
    let call = async {
        method(&mut service, client.request(request))
            .await
            .map_err(explain)
    };
    client.call(call).await
}

async fn has_policies(client: &Client, to: &Connection) -> Result<()> {
    let list = async |it: &mut Service, request: Request<LimitListRequest>| {
        it.policy.limit_list(request).await
    };
    call_at(client, to, LimitListRequest::default(), list)
        .await
        .map(drop)
}

impl Session {
    async fn open(settings: &Settings) -> Result<Self> {
        let (client, first) = Client::open(settings, has_policies).await?;
        let endpoints = settings.endpoints.clone();
        Ok(Self {
            client,
            first,
            endpoints,
        })
    }

    async fn call<Q, T>(&self, request: Q, method: impl Method<Q, T>) -> Result<T> {
        call_at(&self.client, &self.first, request, method).await
    }

    /// The response of the first endpoint, and one of each other voter. Each member counts for itself, so the caller
    /// adds up their counts.
    async fn call_all<Q: Clone, T>(
        &self,
        request: Q,
        method: impl Method<Q, T> + Copy,
        header: fn(&T) -> Option<ResponseHeader>,
    ) -> Result<(T, Vec<T>)> {
        let (client, first) = (&self.client, self.call(request.clone(), method).await?);
        let own = header(&first).unwrap_or_default();
        let others = client.ask_members(
            (&self.first, &self.endpoints),
            |it| it.id != own.member_id && !it.is_learner,
            async |_, to| call_at(client, to, request.clone(), method).await,
        );
        let mut responses = Vec::new();
        for (member, response) in others.await? {
            match response.map_err(|error| format!("member {:?}: {error}", member.name)) {
                Ok(response) => responses.push(response),
                Err(error) => {
                    eprintln!("Warning: the counts leave out {}", text::printable(&error))
                }
            }
        }
        Ok((first, responses))
    }
}

/// A method of the service.
trait Method<Q, T>:
    AsyncFn(&mut Service, Request<Q>) -> std::result::Result<Response<T>, Status>
{
}

impl<Q, T, F> Method<Q, T> for F where
    F: AsyncFn(&mut Service, Request<Q>) -> std::result::Result<Response<T>, Status>
{
}
