//! `rusdctl usage`: sizes by prefix, as one member has them.

use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Connection};
use clap::{Arg, ArgMatches, Command, value_parser};
use prost::bytes::Bytes;
use rusd_proto::rusdpb::usage_client::UsageClient;
use rusd_proto::rusdpb::{SizesRequest, SizesResponse};
use rusd_proto::usage::Listing;
use std::ffi::OsString;

/// The most children that a member returns at once.
const PAGE_MAX: usize = 10_000;
/// Without PREFIX, a table starts at most so many levels down.
const DEPTH_MAX: usize = 16;

pub fn prefix_arg() -> Arg {
    Arg::new("PREFIX")
        .value_parser(value_parser!(OsString))
        .help("A child is the prefix plus everything through the next slash")
}

pub fn command() -> Command {
    let limit = Arg::new("limit")
        .long("limit")
        .value_name("N")
        .value_parser(value_parser!(usize))
        .help("The most children to print; 0: all [default: 50, and all for JSON]");
    Command::new("usage")
        .about("Prints the sizes of the children of a prefix, largest first")
        .args([prefix_arg(), limit])
}

/// PREFIX, if it was given.
pub fn prefix(args: &ArgMatches) -> Option<Bytes> {
    let prefix = args.get_one::<OsString>("PREFIX")?;
    Some(Bytes::copy_from_slice(prefix.as_encoded_bytes()))
}

/// Runs a command's future.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let outcome = runtime.block_on(work);
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    outcome
}

pub fn run(settings: &Settings, args: &ArgMatches) -> Result<Vec<u8>> {
    let mut listing = Listing::new(args.get_one("limit").copied(), settings.json);
    block_on(async {
        let (client, to) = Client::open(settings, has_usage).await?;
        // Afterwards the member has every acknowledged write. Without a quorum, its own state is all there is.
        let _caught_up = client.members(&to, true).await;
        let prefix = match prefix(args) {
            Some(prefix) => prefix,
            None if settings.json => Bytes::new(),
            None => common_prefix(&client, &to).await?,
        };
        list(&client, &to, prefix, &mut listing).await
    })?;
    match settings.json {
        true => Ok(listing.json()?.into_bytes()),
        false => Ok(listing.table().into_bytes()),
    }
}

/// Adds the remedy to an error of the Usage service.
pub fn explained(error: String) -> String {
    if error.contains("unknown service") {
        "it runs etcd, which reports no usage: use rusdutl usage on a snapshot".into()
    } else if error.contains("permission denied") || error.contains("user name is empty") {
        format!("{error}: usage needs a --user with the root role")
    } else {
        error
    }
}

pub async fn sizes(
    client: &Client,
    to: &Connection,
    request: SizesRequest,
) -> Result<SizesResponse> {
    let mut usage = UsageClient::new(to.channel.clone());
    let response = client.call(usage.sizes(client.request(request))).await;
    response.map_err(explained)
}

async fn first_child(client: &Client, to: &Connection, prefix: Bytes) -> Result<SizesResponse> {
    let request = SizesRequest {
        prefix,
        limit: 1,
        ..SizesRequest::default()
    };
    sizes(client, to, request).await
}

/// Checks that a member serves the Usage service.
pub async fn has_usage(client: &Client, to: &Connection) -> Result<()> {
    first_child(client, to, Bytes::new()).await.map(drop)
}

/// The longest prefix of all keys that ends with a slash.
pub async fn common_prefix(client: &Client, to: &Connection) -> Result<Bytes> {
    let mut prefix = Bytes::new();
    for _ in 0..DEPTH_MAX {
        let mut page = first_child(client, to, prefix.clone()).await?;
        match page.children.pop() {
            Some(only) if page.next.is_empty() && !only.is_key => prefix = only.prefix,
            _ => break,
        }
    }
    Ok(prefix)
}

async fn list(
    client: &Client,
    to: &Connection,
    prefix: Bytes,
    listing: &mut Listing,
) -> Result<()> {
    let mut request = SizesRequest {
        prefix,
        from: Bytes::new(),
        limit: listing.limit().min(PAGE_MAX) as u32,
        largest: listing.limit() <= PAGE_MAX,
    };
    loop {
        let page = sizes(client, to, request.clone()).await;
        let page = page.map_err(|error| format!("{}: {error}", to.url))?;
        listing.total = page.total.unwrap_or_default();
        listing.add(page.children, page.examined);
        if page.next.is_empty() {
            return Ok(());
        }
        if page.next <= request.from {
            return Err(format!("{}: its pages do not advance", to.url));
        }
        request.from = page.next;
    }
}
