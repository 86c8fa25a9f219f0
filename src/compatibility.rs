//! Top-level modules of release 0f808c7, for programs that were written against it. The server does not use them.

/// Parses the command line, in Go's syntax. [`config::load`](crate::config::load) also reads variables and files.
pub mod cli {
    use crate::config::{ConfigError, cli};
    use std::ffi::OsString;

    pub use crate::config::cli::GivenFlag;
    pub use crate::config::help::help;

    /// What the command line asks for.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Request {
        /// `--help` or `-h`.
        Help,
        /// `--version`, with the other flags.
        Version(Vec<GivenFlag>),
        /// Run with these flags.
        Run(Vec<GivenFlag>),
    }

    /// Parses the arguments after the program's name. It accepts flags only: a sub-command is an error.
    pub fn parse(args: impl Iterator<Item = OsString>) -> Result<Request, ConfigError> {
        let not_a_flag = |word: &str| ConfigError::Rule(format!("{word:?} is not a valid flag"));
        match cli::parse(args)? {
            cli::Request::Help | cli::Request::ShortHelp => Ok(Request::Help),
            cli::Request::Version(given) => Ok(Request::Version(given)),
            cli::Request::Run(given) => Ok(Request::Run(given)),
            cli::Request::Manual => Err(not_a_flag("man")),
            cli::Request::Completion(_) => Err(not_a_flag("completion")),
        }
    }
}

/// The data directory. [`disk`](crate::disk) describes it.
pub mod data_dir {
    pub use crate::disk::DataDir;
    pub use crate::disk::compatibility::DataDirError;
}

/// Metrics about the process and its configuration.
pub mod gauges {
    use crate::config::Config;
    use crate::process_metrics::{self, Facts};
    use rusd_messages::MemberId;

    /// Registers the gauges. The second call in a process changes nothing.
    pub fn init(config: &Config, member: MemberId) {
        process_metrics::init();
        let facts = Facts {
            version: config.reported_version,
            quota_bytes: config.limits.quota_bytes,
            gates: config.gates.clone(),
        };
        process_metrics::show(facts, member);
    }
}

/// Opens the storage of a member, and rebuilds it from its checkpoint if it is damaged.
pub mod store {
    pub use crate::disk::compatibility::{LogSpan, Opened, StoreError, open};
}
