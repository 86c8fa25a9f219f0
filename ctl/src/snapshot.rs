//! `rusdctl snapshot save`: downloads a member's state, and verifies it.

use crate::cli::Settings;
use crate::client::{Client, Connection, reason};
use crate::cluster::{Cluster, is_final, is_stale_token};
use crate::partial_file::PartialFile;
use crate::recovery::switch;
use crate::{Result, text};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use rusd_proto::etcdserverpb::SnapshotRequest;
use rusd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::PathBuf;
use tonic::metadata::AsciiMetadataValue;

const READ_BYTES: usize = 256 << 10;

pub fn command() -> Command {
    let file = Arg::new("FILE")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath);
    let save = Command::new("save")
        .about("Saves a member's state to a file, and verifies it")
        .args([
            file.help("The file. An existing one is replaced only by a complete snapshot"),
            switch(
                "serializable",
                "Save the member's state as it is, even without a quorum. It may lack writes",
            ),
        ]);
    Command::new("snapshot")
        .about("Saves a snapshot")
        .subcommand_required(true)
        .subcommand(save)
}

/// Returns the member's version, which etcd sends from 3.6 on.
async fn download(
    client: &Client,
    to: &Connection,
    is_serializable: bool,
    file: &mut PartialFile,
) -> Result<String> {
    let mut request = client.request(SnapshotRequest {});
    if is_serializable {
        request.metadata_mut().insert(
            "rusd-snapshot",
            AsciiMetadataValue::from_static("serializable"),
        );
    }
    let failed = |error| format!("{}: {error}. No snapshot was saved", to.url);
    let mut service = MaintenanceClient::new(to.channel.clone());
    let call = client.while_alive(to, async {
        service.snapshot(request).await.map_err(reason)
    });
    let mut stream = call.await.map_err(failed)?.into_inner();
    let style =
        ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}");
    let bar = ProgressBar::no_length()
        .with_style(style.map_err(|error| error.to_string())?)
        .with_finish(ProgressFinish::AndClear);
    let mut version = String::new();
    loop {
        let next = client.while_alive(to, async { stream.message().await.map_err(reason) });
        let Some(part) = next.await.map_err(failed)? else {
            return Ok(version);
        };
        file.write(&part.blob)?;
        let received = bar.position() + part.blob.len() as u64;
        bar.set_length(received.saturating_add(part.remaining_bytes));
        bar.set_position(received);
        if version.is_empty() {
            version = part.version;
        }
    }
}

/// Whether the file ends with the SHA-256 of all that comes before.
fn is_intact(mut file: &File) -> io::Result<bool> {
    let length = file
        .metadata()?
        .len()
        .saturating_sub(SHA256_OUTPUT_LEN as u64);
    file.rewind()?;
    let (mut content, mut checksum) = (
        BufReader::with_capacity(READ_BYTES, file.take(length)),
        Context::new(&SHA256),
    );
    while !content.fill_buf()?.is_empty() {
        checksum.update(content.buffer());
        content.consume(content.buffer().len());
    }
    let mut stored = Vec::new();
    file.read_to_end(&mut stored)?;
    Ok(length > 0 && checksum.finish().as_ref() == stored)
}

/// Adds the remedy to a failure to find a member that is known to be current.
fn with_advice(settings: &Settings, error: String) -> String {
    let is_refusal = is_final(settings, &error) || is_stale_token(&error);
    let is_learner = |part: &str| part.contains("not supported for learner");
    let advice = if error.split("; ").all(is_learner) {
        "A learner cannot confirm that it has every acknowledged write: give a voter in --endpoints, or --serializable \
         to save the learner's state as it is"
    } else if error.contains("a linearizable read failed") && !is_refusal {
        "If the quorum is lost, --serializable saves one member's state as it is. If that member does not respond, \
         stop it, and run `rusdutl snapshot export` on its data directory"
    } else {
        return error;
    };
    format!("{error}. {advice}")
}

pub fn run(args: &ArgMatches) -> Result<String> {
    let args = args
        .subcommand_matches("save")
        .ok_or("a command is missing")?;
    let path: &PathBuf = args.get_one("FILE").ok_or("FILE is missing")?;
    let (settings, is_serializable) = (Settings::of(args)?, args.get_flag("serializable"));
    let is_sole = settings.endpoints.len() == 1;
    if is_serializable && !is_sole {
        return Err(
            "--serializable saves the state of one member: give only that one in --endpoints"
                .into(),
        );
    }
    let advise = |error| with_advice(&settings, error);
    let cluster = Cluster::open(&settings, true).map_err(advise)?;
    // etcd would send a stale state without a word. `open` has checked a member that it chose among several.
    if is_sole && !is_serializable {
        cluster.run(Client::has_quorum).map_err(advise)?;
    }
    let mut file = PartialFile::create(path)?;
    let version =
        cluster.run(async |client, to| download(client, to, is_serializable, &mut file).await)?;
    if !is_intact(file.file()).map_err(|error| format!("cannot verify the snapshot: {error}"))? {
        let url = &cluster.connection.url;
        return Err(format!(
            "the snapshot from {url} has a wrong checksum, and was not saved. Repeat the command"
        ));
    }
    file.finish()?;
    let mut report = format!(
        "Snapshot saved at {}\n",
        text::printable(&path.to_string_lossy())
    );
    if !version.is_empty() {
        report += &format!("Server version {}\n", text::printable(&version));
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_is_doubted_only_if_no_member_has_named_another_cause() {
        for (cause, expected) in [
            (
                "etcdserver: rpc not supported for learner",
                Some("give a voter"),
            ),
            (
                "no response within 5s (--command-timeout)",
                Some("the quorum is lost"),
            ),
            ("etcdserver: user name is empty", None),
            ("etcdserver: invalid auth token", None),
        ] {
            let error = format!("a linearizable read failed: {cause}");
            let text = with_advice(&Settings::default(), error);
            let found = ["give a voter", "the quorum is lost"]
                .into_iter()
                .find(|it| text.contains(it));
            assert_eq!(found, expected, "{text}");
        }
    }
}
