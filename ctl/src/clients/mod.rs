//! `rusdctl clients`: lists and closes the client connections of all members. `members` asks them.

mod close;
mod list;
pub mod members;

use crate::Result;
use crate::cli::Settings;
use crate::client::Client;
use crate::recovery::flag;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use members::{Members, Selection};
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;

const NOTES: &str =
    "The exit status is 1 if a member gave no answer. Its connections are then unknown.";

fn address(text: &str) -> Result<String> {
    match text.parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => Err("give an IP address, such as 10.0.0.7, or one with a port".into()),
    }
}

#[rustfmt::skip]
fn selection_args() -> [Arg; 2] {
    [
        flag("for-user", "NAME", "Only the connections of this user, or of this common name of a certificate")
            .value_parser(NonEmptyStringValueParser::new()),
        flag("for-address", "IP[:PORT]", "Only the connections from this address").value_parser(address),
    ]
}

#[rustfmt::skip]
pub fn command() -> Command {
    let close = Command::new("close")
        .about("Closes the connections of one client on all members. The client can reconnect")
        .after_help(NOTES)
        .args(selection_args())
        .group(ArgGroup::new("client").args(["for-user", "for-address"]).required(true).multiple(true));
    Command::new("clients")
        .about("Lists the client connections of all members, with their rates, watches, leases and certificates")
        .after_help(NOTES)
        .args(selection_args())
        .args([
            flag("sort", "ORDER", "What comes first. Only address keeps its order between calls")
                .value_parser(list::ORDERS).default_value(list::ORDERS[0]),
            flag("limit", "N", "The connections on a page; 0: all [default: 50, and all for JSON]")
                .value_parser(value_parser!(usize)),
            flag("page", "N", "The page to print").value_parser(value_parser!(u32).range(1..)).default_value("1"),
        ])
        .subcommand(close)
}

/// `clients --for-user a close --for-address b` must not close more than it says.
fn reject_flags_before_close(args: &ArgMatches) -> Result<()> {
    let is_given =
        |name: &&str| args.value_source(name) == Some(clap::parser::ValueSource::CommandLine);
    match ["for-user", "for-address", "sort", "limit", "page"]
        .into_iter()
        .find(is_given)
    {
        Some(name) => Err(format!(
            "--{name} stands before close: only --for-user and --for-address apply, and they follow it"
        )),
        None => Ok(()),
    }
}

/// Returns the output and the exit status.
pub async fn run(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let closing = args.subcommand_matches("close");
    if closing.is_some() {
        reject_flags_before_close(args)?;
    }
    let args = closing.unwrap_or(args);
    let settings = Settings::of(args)?;
    let text = |name| args.get_one(name).cloned().unwrap_or_default();
    let selection = Selection {
        user: text("for-user"),
        address: text("for-address"),
    };
    let lists_members = async |client: &Client, to: &_| client.members(to, false).await.map(drop);
    let opened = Client::open(&settings, lists_members).await;
    let (client, first) = opened.map_err(members::explained)?;
    let members = Members {
        client: &client,
        first: &first,
        endpoints: &settings.endpoints,
    };
    let (output, is_complete) = match closing {
        Some(_) => close::output(
            members.disconnect(&selection).await?,
            &selection,
            members.limits().await.as_deref(),
            settings.json,
        )?,
        None => {
            let page = list::Page::of(args, settings.json);
            list::output(members.connections(&selection).await?, &page, settings.json)?
        }
    };
    Ok((output.into_bytes(), u8::from(!is_complete).into()))
}
