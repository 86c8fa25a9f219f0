//! The commands and their flags.

use crate::{Result, words};
use clap::builder::{
    BoolishValueParser, OsStringValueParser, PossibleValuesParser, TypedValueParser,
};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use rusd_settings::{InitialCluster, Urls, parse_duration, parse_int, parse_uint};
use rusd_storage::engine::EngineKind;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How often a lock is asked for.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);
const SOURCE: &str = "A snapshot file, or the data directory of a stopped rusd or etcd member";
/// The flags with a value that etcdutl has too. They keep its rule that the last value wins.
const OF_ETCDUTL: &str = "bump-revision data-dir initial-advertise-peer-urls initial-cluster initial-cluster-token \
    initial-memory-map-size name rev target-version timeout wal-dir write-out";

/// What a command was given.
#[derive(Clone, Copy)]
pub struct Args<'a>(pub &'a ArgMatches);

impl<'a> Args<'a> {
    /// None also if the command has no such flag.
    pub fn optional<T: Clone + Send + Sync + 'static>(self, name: &str) -> Option<&'a T> {
        self.0.try_get_one(name).ok().flatten()
    }

    pub fn get<T: Clone + Send + Sync + 'static>(self, name: &str) -> Result<&'a T> {
        self.optional(name)
            .ok_or_else(|| format!("{name} is missing").into())
    }

    /// The values of a repeated flag.
    pub fn paths(self, name: &str) -> Vec<&'a PathBuf> {
        let paths = self.0.try_get_many(name).ok().flatten();
        paths.into_iter().flatten().collect()
    }

    /// An empty path asks for the default.
    pub fn path(self, name: &str) -> Option<&'a Path> {
        let path = self.optional(name).map(PathBuf::as_path);
        path.filter(|path| !path.as_os_str().is_empty())
    }

    pub fn is_set(self, name: &str) -> bool {
        self.optional(name) == Some(&true)
    }

    /// Tries again while another process has a lock, for as long as `--timeout` says.
    pub fn await_lock<T>(self, attempt: impl Fn() -> T, is_locked: impl Fn(&T) -> bool) -> T {
        let timeout = self
            .optional::<Duration>("timeout")
            .filter(|timeout| !timeout.is_zero());
        let started = Instant::now();
        loop {
            let outcome = attempt();
            if !is_locked(&outcome) || timeout.is_some_and(|timeout| started.elapsed() >= *timeout)
            {
                return outcome;
            }
            std::thread::sleep(LOCK_INTERVAL);
        }
    }
}

pub fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help)
}

/// As Go has them: `--name`, or `--name=false`.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    flag(name, help)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .value_name("BOOL")
        .value_parser(BoolishValueParser::new())
}

fn dir(name: &'static str, help: &'static str) -> Arg {
    flag(name, help)
        .value_name("DIR")
        .value_parser(OsStringValueParser::new().map(PathBuf::from))
}

fn file(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .help(help)
        .required(true)
        .value_parser(value_parser!(PathBuf))
}

fn unsigned(text: &str) -> std::result::Result<u64, String> {
    parse_uint(text, 64)
}

/// Words that `etcdutl` accepts after a command that takes none.
fn ignored() -> Arg {
    Arg::new("IGNORED")
        .num_args(1..)
        .action(ArgAction::Append)
        .hide(true)
}

fn data_dir() -> Arg {
    dir("data-dir", "The data directory of a stopped member").required(true)
}

fn wal_dir() -> Arg {
    dir(
        "wal-dir",
        "The Raft log directory, if it is outside the data directory",
    )
}

fn engine() -> Arg {
    let names = PossibleValuesParser::new(["redb", "sled", "store"]);
    flag("storage-engine", "The storage engine to write the data to")
        .value_parser(names.try_map(|name| name.parse::<EngineKind>()))
}

fn target_version(help: &'static str) -> Arg {
    flag("target-version", help).value_parser(["3.4", "3.5", "3.6", "3.7"])
}

pub fn source(help: &'static str) -> [Arg; 4] {
    [
        file("SOURCE", help),
        dir(
            "source-wal-dir",
            "The log directory of the source member, if it ran with --wal-dir",
        ),
        switch(
            "without-log",
            "Read only the storage of a rusd member whose log is lost or damaged; the last writes may be missing",
        ),
        switch(
            "skip-hash-check",
            "Accept a file whose SHA-256 is missing or wrong, or a copy of member/snap/db",
        ),
    ]
}

fn allow_missing_writes() -> Arg {
    switch(
        "allow-missing-writes",
        "Accept a source whose files show that it may lack acknowledged writes",
    )
}

fn restore() -> Command {
    Command::new("restore")
        .about("Creates a data directory for a member of a new cluster")
        .args(source(SOURCE))
        .arg(allow_missing_writes())
        .args(restore_flags())
}

/// The flags that describe a member of a new cluster.
pub fn restore_flags() -> [Arg; 11] {
    [
        dir(
            "data-dir",
            "The data directory to create [default: NAME.etcd]",
        ),
        wal_dir(),
        engine().default_value(EngineKind::FOR_NEW_DATA.name()),
        flag("name", "The name of this member").default_value("default"),
        flag(
            "initial-cluster",
            "All members of the new cluster: name=url,...",
        )
        .default_value("default=http://localhost:2380")
        .value_parser(InitialCluster::parse),
        flag(
            "initial-cluster-token",
            "The token from which the new cluster and member IDs are derived",
        )
        .default_value("etcd-cluster"),
        flag(
            "initial-advertise-peer-urls",
            "The peer URLs of this member",
        )
        .default_value("http://localhost:2380")
        .value_parser(str::parse::<Urls>),
        flag(
            "bump-revision",
            "Increase the revision by at least this amount; needs --mark-compacted; 0 keeps the revision and the \
             history [default: the cluster raises the revision by the clock]",
        )
        .value_parser(unsigned),
        switch("mark-compacted", "Mark the bumped revision as compacted"),
        switch(
            "exact-revision",
            "Add exactly --bump-revision, for a member beside those that etcdutl has restored",
        ),
        flag("initial-memory-map-size", "No effect: no file is mapped")
            .value_parser(|text: &str| unsigned(text).or_else(|_| rusd_proto::units::size(text))),
    ]
}

fn snapshot() -> Command {
    Command::new("snapshot")
        .about("Inspects, converts and restores rusd and etcd snapshots")
        .subcommand_required(true)
        .subcommands([
            restore(),
            Command::new("status")
                .about("Verifies a snapshot and prints its hash, revision, key count and size")
                .args(source(
                    "A snapshot, or the data directory of a stopped rusd member",
                )),
            Command::new("export")
                .about(
                    "Creates a snapshot from a data directory, or converts one for an older etcd",
                )
                .args(source(SOURCE))
                .arg(allow_missing_writes())
                .arg(file("FILE", "The snapshot file to create"))
                .arg(target_version("The etcd version that will restore it")),
        ])
}

fn revert() -> Command {
    let target = flag(
        "target-version",
        "The etcd version that will run on it [default: the cluster version]",
    );
    Command::new("revert")
        .about("Converts the data directory of a stopped member to etcd's format, in place")
        .args([
            data_dir(),
            wal_dir(),
            target.value_parser(["3.5", "3.6", "3.7"]),
            flag(
                "quota-backend-bytes",
                "The quota that etcd will run with [default: the member's last quota]",
            )
            .value_parser(parse_int),
        ])
}

/// Parses a command line, which begins with the program.
pub fn parse(line: impl IntoIterator<Item = OsString>) -> clap::error::Result<ArgMatches> {
    let command = command();
    let line = words::normalize(&command, line);
    command
        .try_get_matches_from(&line)
        .map_err(|error| match words::elsewhere(&error, &line) {
            Some(text) => self::command().error(error.kind(), text),
            None => error,
        })
}

/// Lets switches and etcdutl's flags be repeated. clap refuses a second value for any other flag that takes one.
fn with_repeatable(command: Command) -> Command {
    let allow = |arg: Arg| {
        let id = arg.get_id().clone();
        match arg.is_require_equals_set() || OF_ETCDUTL.split(' ').any(|it| id == it) {
            true => arg.overrides_with(id),
            false => arg,
        }
    };
    command.mut_args(allow).mut_subcommands(with_repeatable)
}

pub fn command() -> Command {
    let revision = flag("rev", "The last revision to hash; 0 is the newest").default_value("0");
    let shell = Arg::new("SHELL").value_parser(value_parser!(clap_complete::Shell));
    let root = Command::new("rusdutl")
        .about("Offline tool for snapshots and rusd data directories")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .args([
            flag("write-out", "Output format; yaml is only for `backup get`")
                .short('w')
                .global(true)
                .default_value("simple")
                .value_parser(["simple", "json", "table", "fields", "protobuf", "yaml"]),
            flag("timeout", "How long to wait for a file lock; 0: no limit")
                .global(true)
                .default_value("10s")
                .value_parser(parse_duration),
        ])
        .subcommands([
            snapshot(),
            crate::backup::command(),
            Command::new("hashkv")
                .about("Prints the hash of the keys and their history")
                .args(source("A snapshot, or a data directory of rusd or of etcd"))
                .arg(revision.value_parser(parse_int)),
            Command::new("defrag")
                .about("Rewrites the storage engine to free unused disk space")
                .args([data_dir(), ignored()]),
            Command::new("migrate")
                .about("Moves the data to another storage engine")
                .args([
                    data_dir(),
                    engine().required_unless_present("target-version"),
                    target_version("No effect: rusd has one format for all etcd versions"),
                    switch("force", "No effect: there is nothing to override"),
                    ignored(),
                ]),
            Command::new("check")
                .about("Verifies a data directory and prints each problem with its remedy")
                .args([data_dir(), wal_dir()]),
            revert(),
            Command::new("discard")
                .about("Deletes the data that --auto-membership has set aside")
                .args([
                    data_dir().help("The data directory; its member may be running"),
                    wal_dir(),
                ]),
            crate::usage::command(),
            Command::new("completion")
                .about("Prints a shell completion script")
                .arg(shell.required(true)),
            Command::new("man").about("Prints the manual page"),
            Command::new("version")
                .about("Prints the version")
                .arg(ignored()),
        ]);
    with_repeatable(root)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use clap::error::ErrorKind;

    fn parsed(line: &str) -> clap::error::Result<ArgMatches> {
        let words = line.split_whitespace().map(|word| word.replace("''", ""));
        parse(
            ["rusdutl".to_owned()]
                .into_iter()
                .chain(words)
                .map(OsString::from),
        )
    }

    fn restore(line: &str) -> ArgMatches {
        let matches = parsed(line).unwrap();
        let snapshot = matches.subcommand_matches("snapshot").unwrap();
        snapshot.subcommand_matches("restore").unwrap().clone()
    }

    #[test]
    fn flags_stand_anywhere_and_commands_may_be_shortened() {
        for line in [
            "--data-dir status snapshot restore F",
            "--data-dir=status snapshot restore F",
            "snapshot --data-dir status restore F",
            "-w json --name snapshot snapshot -wtable restore --data-dir status -- F",
            "--data-dir other --skip-hash-check=t snap r F --data-dir status",
            "snapshot restore --skip-hash-check F --name -x --data-dir status --write-out protobuf",
        ] {
            let matches = restore(line);
            let paths = ["SOURCE", "data-dir"].map(|name| Args(&matches).path(name).unwrap());
            assert_eq!(paths, ["F", "status"].map(Path::new), "{line}");
        }
        for (line, command) in [
            ("--data-dir D defrag more", "defrag"),
            ("--rev -1 hashkv defrag", "hashkv"),
            ("m --data-dir D --target-version 3.6", "migrate"),
            ("c bash", "completion"),
            ("man", "man"),
        ] {
            assert_eq!(parsed(line).unwrap().subcommand_name(), Some(command));
        }
    }

    #[test]
    fn values_are_read_as_etcdutl_reads_them() {
        let matches = restore("snapshot restore F --data-dir '' --wal-dir= --bump-revision 0x1_0");
        let args = Args(&matches);
        assert_eq!((args.path("data-dir"), args.path("wal-dir")), (None, None));
        assert_eq!(args.optional("bump-revision"), Some(&16_u64));
    }

    #[test]
    fn a_second_value_is_refused_unless_etcdutl_has_the_flag() {
        parsed("backup restore U --name a --name b --skip-hash-check --skip-hash-check=false")
            .unwrap();
        parsed("backup verify U --backup-identity a --backup-identity b").unwrap();
        for line in [
            "backup remove U --timeline 1 --timeline 2",
            "--to-revision 1 backup get U K --to-revision 2",
            "backup restore U --output a --output b",
            "migrate --data-dir D --storage-engine sled --storage-engine redb",
        ] {
            let kind = parsed(line).unwrap_err().kind();
            assert_eq!(kind, ErrorKind::ArgumentConflict, "{line}");
        }
    }

    #[test]
    fn a_missing_command_prints_help_and_a_wrong_one_fails() {
        for line in ["", "snapshot", "help snapshot restore", "--help defrag"] {
            assert_eq!(
                parsed(line).unwrap_err().kind(),
                ErrorKind::DisplayHelp,
                "{line}"
            );
        }
        for line in [
            "snapshot save F",
            "--nothing defrag",
            "defrag --data-dir",
            "--data-dir D snapshot status F",
        ] {
            assert_eq!(parsed(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
