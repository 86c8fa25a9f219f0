//! The table of `server/disk/src/small_files.rs` describes real directories, and rusd deletes
//! no file that it has not made.

#[path = "../../server/disk/src/small_files.rs"]
mod table;

use crate::support::{self, Options, Server};
use etcd_client::MemberAddOptions;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use table::{Fate, Kind, Place, Trust};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// An operator's files, with names that resemble those of rusd and etcd.
const THEIRS: [&str; 8] = [
    "member/notes.staged",
    "member/wal/backup.tmp",
    "member/wal/copy.wal",
    "member/wal/plan.staged",
    "member/wal/change.reverted",
    "member/wal/rules.rewrite",
    "member/snap/tmp-backup.db",
    "member/snap/monday.snap.db",
];

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The files below a directory, with the content of the small ones.
fn files(root: &Path) -> Files {
    let (mut found, mut open) = (Files::new(), vec![root.to_owned()]);
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
        } else {
            let content = (path.metadata().unwrap().len() < 4096).then(|| fs::read(&path).unwrap());
            found.insert(
                path.strip_prefix(root).unwrap().to_owned(),
                content.unwrap_or_default(),
            );
        }
    }
    found
}

fn dir(place: Place, engine: &str) -> PathBuf {
    PathBuf::from(match place {
        Place::Member => "member",
        Place::Snap => "member/snap",
        Place::Store => "member/snap/db",
        Place::Engine => return Path::new("member/snap/db").join(engine),
        Place::Log => "member/wal",
        Place::Adopting => "member/snap/adopting",
        Place::Membership => "membership",
    })
}

/// Small files are named in upper case. Each has a row, and the form that its rule of trust needs.
fn assert_listed(data: &Path, engine: &str) -> Files {
    let found = files(data);
    for path in found
        .keys()
        .filter(|it| !it.starts_with("member/snap/db.reverted"))
    {
        let (name, parent) = (
            path.file_name().unwrap().to_str().unwrap(),
            path.parent().unwrap(),
        );
        if !name.starts_with(char::is_uppercase) {
            continue;
        }
        let mut places = table::ALL.iter().map(|it| it.place).chain([Place::Snap]);
        let kind = places
            .find(|it| dir(*it, engine) == parent)
            .and_then(|it| Kind::of(it, name));
        let kind = kind.unwrap_or_else(|| panic!("{path:?} is not in the table"));
        let copies = kind.at(&data.join(parent)).read().unwrap();
        assert_eq!(copies.checked.is_some(), kind.has_twin(), "{path:?}");
        assert_eq!(
            copies.plain.unwrap().contains("crc32c "),
            kind.trust == Trust::Trailer,
            "{path:?}"
        );
    }
    found
}

fn assert_fates(column: usize, engine: &str, before: &Files, after: &Files) {
    for kind in table::ALL {
        let path = dir(kind.place, engine).join(kind.name);
        let moved = PathBuf::from(path.to_str().unwrap().replace("/db/", "/db.reverted/"));
        let (old, new) = (before.get(&path), after.get(&path));
        let holds = match kind.fates[column] {
            Fate::Absent => new.is_none(),
            Fate::Written => new.is_some(),
            Fate::Kept => new == old,
            Fate::Reset => new.is_none() || new != old,
            Fate::Moved => new.is_none() && after.get(&moved) == old,
        };
        assert!(holds, "column {column} of {kind:?}: {old:?} became {new:?}");
    }
}

fn run(base: &Path, program: &str, args: &[&str]) {
    let output = Command::new(program)
        .args(args)
        .current_dir(base)
        .output()
        .unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
}

fn rusdutl(base: &Path, args: &[&str]) {
    run(
        base,
        env!("CARGO_BIN_EXE_rusdutl"),
        &[args, &["--data-dir=data"]].concat(),
    );
}

/// Restores an archive. Returns the member's flags.
fn restore(base: &Path, engine: &str) -> [String; 3] {
    let archive = format!("{ROOT}/tests/compatibility/releases/archive-notes-1/backup.tar.gz");
    run(base, "tar", &["-xzf", &archive, "archive", "key.txt"]);
    let peer = format!("http://127.0.0.1:{}", support::free_port());
    let flags = [
        "initial-cluster=m1",
        "initial-advertise-peer-urls",
        "listen-peer-urls",
    ];
    let flags = flags.map(|it| format!("--{it}={peer}"));
    let url = format!("file://{}/archive", base.display());
    let command = [
        "backup",
        "restore",
        &url,
        "--backup-identity=key.txt",
        "--name=m1",
    ];
    rusdutl(
        base,
        &[
            &command[..],
            &["--storage-engine", engine, &flags[0], &flags[1]],
        ]
        .concat(),
    );
    flags
}

/// Gives a forced recovery something to do.
async fn add_learner(server: &Server) {
    let login = etcd_client::ConnectOptions::new().with_user("root", "root-password");
    let mut client = etcd_client::Client::connect([&server.client_url], Some(login))
        .await
        .unwrap();
    let url = format!("http://127.0.0.1:{}", support::free_port());
    let learner = MemberAddOptions::new().with_is_learner();
    client.member_add([url], Some(learner)).await.unwrap();
}

/// Of a copy of the member that is set aside, only the operator's files and etcd's stay.
fn assert_discards_only_its_own(base: &Path) {
    let copy = base.join("data/membership/replaced/00000000000000a1");
    fs::create_dir_all(&copy).unwrap();
    run(base, "cp", &["-R", "data/member", copy.to_str().unwrap()]);
    let live = files(&base.join("data/member"));
    rusdutl(base, &["discard"]);
    assert_eq!(files(&base.join("data/member")), live);
    let mut left = files(&copy);
    left.retain(|path, _| !path.to_str().unwrap().contains("etcd-kept-1/"));
    assert_eq!(
        left,
        THEIRS.map(|it| (PathBuf::from(it), Vec::new())).into()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_file_meets_its_fate_and_those_of_others_stay() {
    for engine in ["store", "redb", "sled"] {
        let base = tempfile::tempdir().unwrap();
        let (base, data) = (base.path(), &base.path().join("data"));
        let flags = restore(base, engine);
        let start = |more: &[&str]| {
            let mut options = Options::args(more);
            options.args.extend(flags.clone());
            Server::start(data, &options)
        };
        let live = support::live(data);
        let engine = live.file_name().unwrap().to_str().unwrap();
        assert_fates(0, engine, &Files::new(), &assert_listed(data, engine));
        THEIRS
            .iter()
            .for_each(|it| fs::write(data.join(it), "").unwrap());

        let mut server = start(&["--auto-membership", "--checkpoint-interval=1s"]);
        for line in ["manage the members", "finished a checkpoint"] {
            if !server.log_so_far().concat().contains(line) {
                server.wait_for_log(line);
            }
        }
        add_learner(&server).await;
        server.stop();
        let served = assert_listed(data, engine);
        start(&["--auto-membership", "--force-new-cluster"]).stop();
        let forced = assert_listed(data, engine);
        assert_fates(1, engine, &served, &forced);
        rusdutl(base, &["revert"]);
        assert_fates(2, engine, &forced, &assert_listed(data, engine));

        fs::write(base.join("safe_guard"), "").unwrap();
        let mut refused = Server::spawn(data, &Options::args(&["--adopt-etcd-data"]));
        refused.wait_for_log("safe_guard suggests Gardener's etcdbrctl");
        assert!(!refused.wait().success());
        assert!(data.join("member/snap/db").is_file());
        fs::remove_file(base.join("safe_guard")).unwrap();
        start(&["--adopt-etcd-data"]).stop();
        assert_discards_only_its_own(base);
    }
}

#[test]
fn the_manual_has_the_same_table() {
    let row = |it: &Kind| {
        let (path, [restore, force, revert]) = (dir(it.place, "ENGINE").join(it.name), it.fates);
        format!(
            "| `{}` | {:?} | {restore:?} | {force:?} | {revert:?} |\n",
            path.display(),
            it.trust
        )
    };
    let rows: String = table::ALL.iter().map(row).collect();
    let page = fs::read_to_string(format!("{ROOT}/docs/dev/formats.md")).unwrap();
    assert!(
        page.contains(&format!("---|\n{rows}\n")),
        "put these rows into docs/dev/formats.md:\n{rows}"
    );
}
