//! The flags of `rusdctl bench`.

use crate::Result;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::time::Duration;

const NOTES: &str = "\
bench writes keys under a new prefix, attached to a lease, and deletes them by revoking the lease.
Their history takes space until the cluster's next compaction.

The exit status is 0 on success, 1 if a check, a request or the cleanup failed, 2 for an invalid flag or file,
and 128 plus the signal's number after an interrupt.";

pub const DURATION_MAX: Duration = Duration::from_secs(60);
const PREFIX_BYTES_MAX: usize = 256;
/// What follows `--prefix` in a key: the ID of the run, a slash, and the key's number.
const SUFFIX_BYTES: u64 = 32 + 1 + 6;
/// What a revision takes in the database besides its key and value.
const RECORD_BYTES: u64 = 64;

/// One kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Put,
    Get,
    GetSerializable,
}

impl Workload {
    const ALL: [Self; 3] = [Self::Put, Self::Get, Self::GetSerializable];

    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::GetSerializable => "get-serializable",
        }
    }
}

fn flag(name: &'static str, value: &'static str, default: &'static str, help: &'static str) -> Arg {
    let arg = Arg::new(name).long(name).value_name(value);
    arg.default_value(default)
        .allow_negative_numbers(true)
        .help(help)
}

#[rustfmt::skip]
pub fn command() -> Command {
    let within = |least: u64, most: u64| value_parser!(u64).range(least..=most);
    Command::new("bench")
        .about("Measures throughput and latency with a short load on keys of its own")
        .after_help(NOTES)
        .args([
            flag("workloads", "NAMES", "put,get,get-serializable", "Workloads to run, separated by commas")
                .value_delimiter(',').value_parser(Workload::ALL.map(Workload::name)),
            flag("duration", "DURATION", "3s", "Duration of each workload, at most 1m").value_parser(duration),
            flag("clients", "N", "64", "Concurrent requests").value_parser(within(1, 1_000)),
            flag("connections", "N", "4", "Connections to each endpoint").value_parser(within(1, 64)),
            flag("keys", "N", "1000", "Number of keys").value_parser(within(1, 100_000)),
            flag("value-size", "SIZE", "256", "Size of each value").value_parser(size(0, 1 << 20)),
            flag("max-bytes", "SIZE", "67108864", "Limit on all writes. The put workload ends early at it")
                .value_parser(size(1, 4 << 30)),
            flag("prefix", "PREFIX", "/rusdctl-bench/", "The run's own prefix is this plus a random ID")
                .value_parser(prefix),
            flag("lease-ttl", "SECONDS", "60", "How long the keys outlive a bench that was killed")
                .value_parser(within(2, 3_600)),
            Arg::new("skip-quota-check").long("skip-quota-check").action(ArgAction::SetTrue)
                .help("Run even if the free space below the quota is unknown or small"),
        ])
}

fn size(least: u64, most: u64) -> impl Fn(&str) -> Result<u64> + Clone {
    move |text| {
        let bytes = text.parse().or_else(|_| rusd_proto::units::size(text))?;
        match (least..=most).contains(&bytes) {
            true => Ok(bytes),
            false => Err(format!("give a size from {least} to {most} bytes")),
        }
    }
}

fn duration(text: &str) -> Result<Duration> {
    match crate::cli::duration(text)? {
        duration if duration > DURATION_MAX => Err("the maximum is 1m".into()),
        duration => Ok(duration),
    }
}

fn prefix(text: &str) -> Result<String> {
    match text.len() {
        0..=PREFIX_BYTES_MAX => Ok(text.into()),
        _ => Err(format!("the maximum is {PREFIX_BYTES_MAX} bytes")),
    }
}

/// The values of the flags.
#[derive(Clone, Debug)]
pub struct Options {
    pub workloads: Vec<Workload>,
    pub duration: Duration,
    pub clients: u64,
    pub connections: u64,
    pub keys: u64,
    pub value_bytes: u64,
    pub bytes_max: u64,
    pub parent_prefix: String,
    pub lease_ttl_s: u64,
    pub skip_quota_check: bool,
}

impl Options {
    pub fn new(args: &ArgMatches) -> Result<Self> {
        let number = |name| args.get_one::<u64>(name).copied().unwrap_or_default();
        let is_named = |workload: &Workload| {
            let mut names = args.get_many::<String>("workloads").into_iter().flatten();
            names.any(|name| name == workload.name())
        };
        let options = Self {
            workloads: Workload::ALL.into_iter().filter(is_named).collect(),
            duration: args.get_one("duration").copied().unwrap_or_default(),
            clients: number("clients"),
            connections: number("connections"),
            keys: number("keys"),
            value_bytes: number("value-size"),
            bytes_max: number("max-bytes"),
            parent_prefix: args.get_one("prefix").cloned().unwrap_or_default(),
            lease_ttl_s: number("lease-ttl"),
            skip_quota_check: args.get_flag("skip-quota-check"),
        };
        let needed = options.bytes_of(options.keys + 1);
        if needed > options.bytes_max {
            return Err(format!(
                "--max-bytes is {}, but --keys={} with --value-size={} needs at least {needed}: raise the first, or \
                 lower the others",
                options.bytes_max, options.keys, options.value_bytes
            ));
        }
        Ok(options)
    }

    fn tombstone_bytes(&self) -> u64 {
        self.parent_prefix.len() as u64 + SUFFIX_BYTES + RECORD_BYTES
    }

    /// What so many puts write, together with the deletion of all keys.
    pub fn bytes_of(&self, puts: u64) -> u64 {
        puts * self.value_bytes + (puts + self.keys) * self.tombstone_bytes()
    }

    /// The puts that `--max-bytes` allows after the keys have been created.
    pub fn puts_max(&self) -> u64 {
        let left = self.bytes_max.saturating_sub(self.bytes_of(self.keys));
        left / (self.value_bytes + self.tombstone_bytes())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_last_allowed_put_fits_and_the_next_does_not() {
        let args =
            command().get_matches_from(["bench", "--max-bytes=1000000", "--workloads=get,put,get"]);
        let options = Options::new(&args).unwrap();
        let puts = options.keys + options.puts_max();
        assert!(options.bytes_of(puts) <= 1_000_000 && options.bytes_of(puts + 1) > 1_000_000);
        assert_eq!(options.workloads, [Workload::Put, Workload::Get]);
    }
}
