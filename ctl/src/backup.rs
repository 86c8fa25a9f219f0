//! `rusdctl backup now`: waits until every acknowledged write is restorable.

use crate::cli::Settings;
use crate::client::{Client, Connection};
use crate::{Result, text};
use clap::{Arg, ArgAction, ArgMatches, Command};
use rusd_proto::rusdpb::backup_client::BackupClient;
use rusd_proto::rusdpb::{BackupNowRequest, BackupNowResponse};
use std::time::{Duration, Instant};
use tonic::{Code, Response};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A line of progress is repeated after this time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The command gives up when the member has reported failures for this long.
const FAILING_MAX: Duration = Duration::from_secs(60);

#[rustfmt::skip]
pub fn command() -> Command {
    let switch = |name, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let now = Command::new("now")
        .about("Uploads a base snapshot, and waits until all acknowledged writes are restorable")
        .args([
            switch("take-over", "Make restores use this cluster's data; other timelines stay restorable"),
            switch("end-encryption", "Continue an encrypted archive in plain text"),
            switch("prove", "Then have the member run a test restore, and compare the result with its own data"),
            Arg::new("timeout").long("timeout").value_name("DURATION").default_value("1h")
                .value_parser(crate::cli::duration).help("How long to wait"),
        ]);
    Command::new("backup").about("Gives orders to the continuous backup").subcommand_required(true).subcommand(now)
}

/// None if the member lacks the command.
async fn ask(
    client: &Client,
    to: &Connection,
    request: BackupNowRequest,
) -> Result<Option<BackupNowResponse>> {
    let mut service = BackupClient::new(to.channel.clone());
    let call = async {
        match service.now(client.request(request)).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            answer => answer.map(|response| response.map(Some)),
        }
    };
    client.call(call).await
}

fn lacks_command(member: &Connection) -> String {
    format!(
        "{} runs etcd, which lacks this command: ask another member",
        member.url
    )
}

fn progress(response: &BackupNowResponse) -> String {
    match (response.failure.as_str(), response.uploading) {
        ("", _) if response.proving => "running the test restore".to_owned(),
        ("", true) => "uploading a base snapshot".to_owned(),
        ("", false) => "waiting until the member may upload to the archive".to_owned(),
        (failure, _) => format!("retrying: {}", text::printable(failure)),
    }
}

fn outcome_text(response: &BackupNowResponse, is_json: bool) -> Result<String> {
    let (revision, timeline, proved) = (response.revision, response.timeline, response.proved);
    if is_json {
        let object =
            serde_json::json!({"revision": revision, "timeline": timeline, "proved": proved});
        return text::json(&object);
    }
    let mut output = format!("Revision {revision} is restorable from timeline {timeline}.\n");
    if proved {
        output += "A restore matches the member's data.\n";
    }
    Ok(output)
}

/// Returns the output.
pub async fn run(args: &ArgMatches) -> Result<String> {
    let args = args
        .subcommand_matches("now")
        .ok_or("a command is missing")?;
    let mut settings = Settings::of(args)?;
    let timeout: Duration = args.get_one("timeout").copied().unwrap_or_default();
    let (mut client, mut member) = Client::open(&settings, Client::follows_log).await?;
    let mut request = BackupNowRequest {
        ticket: 0,
        take_over: args.get_flag("take-over"),
        end_encryption: args.get_flag("end-encryption"),
        prove: args.get_flag("prove"),
    };
    let began = Instant::now();
    let (mut shown, mut worked) = (began, began);
    loop {
        let (has_others, asked) = (settings.endpoints.len() > 1, ask(&client, &member, request));
        let outcome = client.unless_silent(&member, has_others, asked).await;
        let is_silent = outcome.is_err();
        let response = match outcome.flatten() {
            Ok(Some(response)) => response,
            other => {
                let has_refused = other.is_err() && !is_silent;
                let error = other.err().unwrap_or_else(|| lacks_command(&member));
                settings.endpoints.retain(|url| *url != member.url);
                if settings.endpoints.is_empty()
                    || has_refused && client.follows_log(&member).await.is_ok()
                {
                    return Err(error);
                }
                eprintln!(
                    "{}: {}. Trying the next endpoint",
                    member.url,
                    text::printable(&error)
                );
                (client, member) = Client::open(&settings, Client::follows_log).await?;
                request.ticket = 0;
                continue;
            }
        };
        if response.done && request.prove && !response.proved {
            return Err(format!(
                "the backup is complete, but {} cannot run a test restore on request: ask a member that runs rusd \
                 2.1 or later",
                member.url
            ));
        }
        if response.done {
            return outcome_text(&response, settings.json);
        }
        if response.failure.is_empty() {
            worked = Instant::now();
        }
        let (waited, state) = (began.elapsed().as_secs(), progress(&response));
        if began.elapsed() >= timeout || worked.elapsed() >= FAILING_MAX {
            return Err(format!(
                "the backup is not complete after {waited} s. The member is {state}"
            ));
        }
        if shown.elapsed() >= PROGRESS_INTERVAL {
            shown = Instant::now();
            eprintln!("{waited} s: {state}");
        }
        request.ticket = response.ticket;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
