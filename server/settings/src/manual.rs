//! The manual page and the completions of shells, made from the table of settings.

use super::cli::documented_command;
use super::error::ConfigError;
use super::flags;
use super::value::Kind;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command};
use clap_complete::Shell;

/// What a manual page has beyond the flags, in roff.
const SECTIONS: &str = r".SH COMMANDS
\fBrusd check\-config\fR checks the flags, variables, configuration file, certificates and keys, and starts nothing.
It does not check ports, directories, or the settings that only a bootstrap uses.
.SH ENVIRONMENT
Each flag can be set by an environment variable, such as \fBRUSD_DATA_DIR\fR for \fB\-\-data\-dir\fR.
Flags that etcd has too can also be set by etcd's variable, such as \fBETCD_DATA_DIR\fR.
.SH SIGNALS
\fBSIGTERM\fR and \fBSIGINT\fR transfer leadership and stop the member.
\fBSIGHUP\fR reloads the configuration file and reopens the log files.
.SH SEE ALSO
\fBrusdutl\fR(1), \fBetcdctl\fR(1)
";

/// What `rusd man` prints.
pub(super) fn page() -> String {
    let mut page = Vec::new();
    let source = concat!("rusd ", env!("CARGO_PKG_VERSION"));
    let _infallible = clap_mangen::Man::new(documented_command())
        .source(source)
        .render(&mut page);
    String::from_utf8_lossy(&page).into_owned() + SECTIONS
}

/// What `rusd completion SHELL` prints.
pub(super) fn completion(shell: &str) -> Result<String, ConfigError> {
    let shell: Shell = shell.parse().map_err(|_| {
        ConfigError::Usage(format!(
            "there is no completion for {shell:?}: name one of bash, zsh, fish, elvish, powershell"
        ))
    })?;
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut with_values(), "rusd", &mut script);
    Ok(String::from_utf8_lossy(&script).into_owned())
}

/// The command with the words that each flag takes. A boolean never takes the next word.
fn with_values() -> Command {
    documented_command().mut_args(|arg| {
        let Some(flag) = flags::find(arg.get_id().as_str()) else {
            return arg;
        };
        match (flag.kind, flag.kind.words()) {
            (Kind::Bool, _) => Arg::new(flag.name)
                .long(flag.name)
                .help(flag.help)
                .action(ArgAction::SetTrue),
            (_, Some(words)) => arg.value_parser(PossibleValuesParser::new(words)),
            (_, None) => arg,
        }
    })
}
