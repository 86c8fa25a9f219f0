//! Runs a client in a member's pod with root's password, which then appears on no command line.

use super::required;
use crate::Result;
use clap::ArgMatches;
use rusd_command_line::FileKind;
use rusd_proto::request::ROOT;
use rusd_proto::text::saved_line;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

const VARIABLE: &str = "RUSD_INITIAL_ROOT_PASSWORD_FILE";

/// Returns only with an error.
pub(super) fn run(args: &ArgMatches) -> Result<String> {
    let program: &String = required(args, "COMMAND")?;
    let mut command = Command::new(program);
    command.args(
        args.get_many::<String>("COMMAND")
            .into_iter()
            .flatten()
            .skip(1),
    );
    if let Some(path) = std::env::var_os(VARIABLE).filter(|it| !it.is_empty()) {
        let path = PathBuf::from(path);
        let content = FileKind::Password.read_text(&path).map_err(|error| {
            format!(
                "cannot read {VARIABLE} {path:?}: {error}: check auth.passwordKey and root's Secret"
            )
        })?;
        command.env("ETCDCTL_USER", ROOT);
        command.env("ETCDCTL_PASSWORD", saved_line(&content));
    }
    Err(format!(
        "cannot run {program}: {}: check the image",
        command.exec()
    ))
}
