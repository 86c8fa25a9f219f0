//! What `--help` and `-h` print.

use super::cli::documented_command;

/// What `-h` prints. It fits 24 lines of 80 columns.
pub(super) const SHORT: &str = "\
rusd is a drop-in replacement for the etcd v3 server.

Usage: rusd [check-config] [flags]

  --dev                               Throwaway server for tests
  --config FILE                       TOML configuration file
  --name NAME                         Name of this member
  --data-dir DIR                      Data directory
  --listen-client-urls URLS           Where to listen for clients
  --advertise-client-urls URLS        Where clients reach this member
  --listen-peer-urls URLS             Where to listen for peers
  --initial-advertise-peer-urls URLS  Where peers reach this member
  --initial-cluster NAME=URL,...      The members and their peer URLs
  --auto-membership                   Bootstrap, join or rejoin as needed
  --cert-file FILE, --key-file FILE   TLS certificate and key for clients
  --trusted-ca-file FILE              CA of the clients' certificates
  --auto-compaction-retention TIME    How much history to keep
  --quota-backend-bytes SIZE          Largest size of the data
  --backup-url URL                    Back up to file://, s3://, az:// or gs://
  --adopt-etcd-data                   Convert a data directory of etcd
  --version                           Print the version

rusd --help shows all flags and commands.
";

/// All flags, wrapped to the terminal. Without one, the width is `$COLUMNS` or 100.
pub(super) fn for_terminal() -> String {
    documented_command().render_help().to_string()
}

/// What `--help` prints on a terminal of 80 columns.
pub fn help() -> String {
    documented_command()
        .term_width(80)
        .render_help()
        .to_string()
}
