//! Data directories that earlier builds wrote open with all their data.
//!
//! `scripts/data-fixtures.py` wrote the archives in `releases/`. Each has a data directory and what its writer answered
//! last. Never regenerate or delete one. Add archives for each new format.

use crate::support::{Options, Server};
use etcd_client::{Client, ConnectOptions, GetOptions, LeaseTimeToLiveOptions};
use rusd_raft::{Log, LogConfig};
use std::path::{Path, PathBuf};
use std::process::Command;

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/releases");

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

async fn login(server: &Server, user: &str) -> Client {
    let options = ConnectOptions::new().with_user(user, format!("{user}-password"));
    let client = Client::connect([&server.client_url], Some(options));
    client.await.unwrap()
}

/// The newest revision of the build that wrote `expected.txt`.
fn recorded_revision(expected: &str) -> i64 {
    let line = expected.lines().nth(1).unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

/// The lines that `contents` in `scripts/data-fixtures.py` computed at the revision `recorded`, and the newest revision.
async fn contents(client: &mut Client, recorded: i64) -> (Vec<String>, i64) {
    let summary = client.hash_kv(recorded).await.unwrap();
    let header = summary.header().unwrap();
    let (cluster, member) = (header.cluster_id(), header.member_id());
    let (newest, compacted) = (header.revision(), summary.compact_version());
    let hash = summary.hash();
    let mut lines = vec![
        format!("cluster {cluster:x} member {member:x}"),
        format!("revision {recorded} compacted {compacted} hash {hash}"),
    ];
    for revision in [compacted, recorded] {
        let all = GetOptions::new().with_all_keys().with_revision(revision);
        for kv in client.get("", Some(all)).await.unwrap().kvs() {
            let (key, checksum) = (text(kv.key()), crc32fast::hash(kv.value()));
            let numbers = [
                kv.create_revision(),
                kv.mod_revision(),
                kv.version(),
                kv.lease(),
            ];
            lines.push(format!(
                "at {revision} key {key} {numbers:?} value {checksum:08x}"
            ));
        }
    }
    let leases = client.leases().await.unwrap();
    let mut leases: Vec<i64> = leases.leases().iter().map(|lease| lease.id()).collect();
    leases.sort_unstable();
    for id in leases {
        let with_keys = LeaseTimeToLiveOptions::new().with_keys();
        let lease = client
            .lease_time_to_live(id, Some(with_keys))
            .await
            .unwrap();
        let mut keys: Vec<&str> = lease.keys().iter().map(|key| text(key)).collect();
        keys.sort_unstable();
        let (ttl, keys) = (lease.granted_ttl(), keys.join(","));
        lines.push(format!("lease {id:x} ttl {ttl} keys {keys}"));
    }
    for user in client.user_list().await.unwrap().users() {
        let roles = client.user_get(user).await.unwrap().roles().join(",");
        lines.push(format!("user {user} roles {roles}"));
    }
    let roles = client.role_list().await.unwrap();
    for role in roles.roles().iter().filter(|role| *role != "root") {
        for grant in client.role_get(role).await.unwrap().permissions() {
            let (kind, key, end) = (grant.get_type(), text(grant.key()), text(grant.range_end()));
            lines.push(format!("role {role} type {kind} {key}..{end}"));
        }
    }
    (lines, newest)
}

/// Auth is still on, and the password and the grants of a user still work.
async fn check_access(server: &Server) {
    assert!(server.client().await.get("a/001", None).await.is_err());
    let mut app = login(server, "app").await;
    assert_eq!(app.get("a/001", None).await.unwrap().kvs().len(), 1);
    let denied = app.put("a/001", "x", None).await.unwrap_err();
    assert!(denied.to_string().contains("permission denied"), "{denied}");
}

fn extracted(archive: &Path) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    rusd_kit::files::extract(archive, directory.path()).unwrap();
    directory
}

/// Starts on the archive twice, because the first start may convert the directory. Then writes to it.
/// Each start must log all of `logged`. An extracted directory is a copy, so the first start raises the revision, unless
/// the directory has no witness.
async fn open(archive: &Path, logged: &[&str]) {
    println!("{}", archive.display());
    let directory = extracted(archive);
    let expected = std::fs::read_to_string(directory.path().join("expected.txt")).unwrap();
    let recorded = recorded_revision(&expected);
    let expected: Vec<&str> = expected.lines().collect();
    let is_copy = directory.path().join("data/member/snap/db/SYNCED").exists();
    let mut first_served = None;
    let has_auth = expected.iter().any(|line| line.starts_with("user "));

    for is_restart in [false, true] {
        let mut server = Server::start(&directory.path().join("data"), &Options::default());
        let mut client = match has_auth {
            true => login(&server, "root").await,
            false => server.client().await,
        };
        let (found, revision) = contents(&mut client, recorded).await;
        assert_eq!(found, expected);
        assert_eq!(*first_served.get_or_insert(revision), revision);
        if is_copy {
            assert_follows_with_a_gap(&mut client, recorded, revision).await;
        } else {
            assert_eq!(revision, recorded);
        }
        if has_auth {
            check_access(&server).await;
        }
        if is_restart {
            let put = client.put("new", "v", None).await.unwrap();
            assert_eq!(put.header().unwrap().revision(), revision + 1);
        }
        drop(client);
        server.stop();
        // A rebuild from the checkpoint and the log would hide an engine that this build cannot read.
        let log = server.rest_of_log().join("\n");
        assert!(!log.contains("rebuilding the storage"), "{log}");
        assert!(!log.contains("repaired a file"), "{log}");
        assert!(logged.iter().all(|text| log.contains(text)), "{log}");
    }
}

/// No write lies between the two revisions.
async fn assert_follows_with_a_gap(client: &mut Client, before: i64, raised: i64) {
    let all_at = |revision| Some(GetOptions::new().with_all_keys().with_revision(revision));
    let refusal = client.get("", all_at(before + 1)).await.unwrap_err();
    assert!(refusal.to_string().contains("compacted"), "{refusal}");
    let mut found = Vec::new();
    for revision in [before, raised] {
        let response = client.get("", all_at(revision)).await.unwrap();
        found.push(format!("{:?}", response.kvs()));
    }
    assert_eq!(found[0], found[1]);
}

async fn open_all(release: &str, engines: &[&str]) {
    open_all_logging(release, engines, &[]).await;
}

async fn open_all_logging(release: &str, engines: &[&str], logged: &[&str]) {
    for engine in engines {
        for ending in ["stopped", "killed"] {
            let name = format!("data-{engine}-{ending}.tar.gz");
            open(&PathBuf::from_iter([RELEASES, release, &name]), logged).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_0f808c7_open_whole() {
    open_all("0f808c7", &["redb", "sled"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_d290ad7_open_whole() {
    open_all("d290ad7", &["redb", "sled", "store"]).await;
}

/// The first build with all state below `member/`.
#[tokio::test(flavor = "multi_thread")]
async fn directories_of_format_2_open_whole() {
    open_all("format-2", &["redb", "sled", "store"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_2ff4538_open_whole() {
    open_all("2ff4538", &["redb", "sled", "store"]).await;
}

/// They have a stored key index, and a checkpoint in parts.
#[tokio::test(flavor = "multi_thread")]
async fn large_directories_of_2ff4538_open_whole() {
    open_all_logging("2ff4538/large", &["store"], &["loaded the key index"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_1_0_0_open_whole() {
    open_all("c6e45ee7", &["redb", "sled", "store"]).await;
    open_all_logging("c6e45ee7/large", &["store"], &["loaded the key index"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_1_0_0_is_restored_whole() {
    restore_archive("c6e45ee7", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_1_1_0_open_whole() {
    open_all("5e9ac2b2", &["redb", "sled", "store"]).await;
    open_all_logging("5e9ac2b2/large", &["store"], &["loaded the key index"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_1_1_0_is_restored_whole() {
    restore_archive("5e9ac2b2", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_1_2_0_open_whole() {
    open_all("0212d35a", &["redb", "sled", "store"]).await;
    open_all_logging("0212d35a/large", &["store"], &["loaded the key index"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_1_2_0_is_restored_whole() {
    restore_archive("0212d35a", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_1_3_0_open_whole() {
    open_all("da81d51c", &["redb", "sled", "store"]).await;
    open_all_logging("da81d51c/large", &["store"], &["loaded the key index"]).await;
    open_all("da81d51c/admitted", &["store"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_1_3_0_is_restored_whole() {
    restore_archive("da81d51c", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_2_0_0_open_whole() {
    open_all("2.0.0", &["redb", "sled", "store"]).await;
    open_all_logging("2.0.0/large", &["store"], &["loaded the key index"]).await;
    open_all("2.0.0/admitted", &["store"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_2_0_0_is_restored_whole() {
    restore_archive("2.0.0", &[]).await;
}

/// A single member would also start without its lineage, so the test reads the log too.
#[tokio::test(flavor = "multi_thread")]
async fn directories_of_an_admitted_member_keep_their_lineage() {
    for name in ["data-store-stopped.tar.gz", "data-store-killed.tar.gz"] {
        let archive = PathBuf::from_iter([RELEASES, "0212d35a/admitted", name]);
        open(&archive, &[]).await;
        let directory = extracted(&archive);
        let log = Log::open(LogConfig::new(directory.path().join("data/member/wal"))).unwrap();
        let lineage = log.lineage().unwrap();
        let held = lineage.held.unwrap();
        assert_eq!(lineage.admissions, [held]);
        let span = lineage.spans.iter().find(|it| it.term == held.term);
        let span = span.unwrap();
        assert!((span.first..=span.last).contains(&held.index), "{span:?}");
    }
}

/// The first build with `IDENTITY`, and with checksummed copies of the small files.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_checksummed_files_open_whole() {
    open_all("small-files-1", &["store"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_compressed_log_open() {
    open_all("log-3", &["store"]).await;
}

/// The first build with `SYNCED`. An extracted witness is a copy, so `server/disk/src/witness/tests.rs` reads its text.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_witness_open_whole() {
    open_all("witness-1", &["store"]).await;
}

/// The first build with prewritten segments. Their recorded length shows that a truncated copy is damaged.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_prewritten_segment_keep_its_length() {
    open_all("prewritten-1", &["store"]).await;
    let directory = extracted(&PathBuf::from_iter([
        RELEASES,
        "prewritten-1",
        "data-store-killed.tar.gz",
    ]));
    let wal = directory.path().join("data/member/wal");
    let segment = wal.join("0000000000000002.raftlog");
    let whole = std::fs::read(&segment).unwrap();
    let end = whole.iter().rposition(|it| *it != 0).unwrap();
    std::fs::write(segment, &whole[..end]).unwrap();
    let error = Log::open_read_only(&wal).unwrap_err().to_string();
    assert!(error.contains("was synced with 1048576 bytes"), "{error}");
}

/// The first build with a private key in the log, and a pin in the member's record.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_peer_key_keep_it() {
    open_all("peer-keys-1", &["store"]).await;
    let directory = extracted(&PathBuf::from_iter([
        RELEASES,
        "peer-keys-1",
        "data-store-killed.tar.gz",
    ]));
    let data = directory.path().join("data");
    let key = || {
        Log::open_read_only(&data.join("member/wal"))
            .unwrap()
            .private_key()
            .unwrap()
    };
    let stored = key();
    Server::start(&data, &Options::default()).stop();
    assert_eq!(key(), stored);
}

/// The bound is in the storage of the stopped member, and only in the log of the killed one.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_bound_on_history_keep_it() {
    for name in ["data-store-stopped.tar.gz", "data-store-killed.tar.gz"] {
        let archive = PathBuf::from_iter([RELEASES, "history-bounds-1", name]);
        open(&archive, &[]).await;
        let directory = extracted(&archive);
        let server = Server::start(&directory.path().join("data"), &Options::default());
        let put = login(&server, "root").await.put("a/001", "v", None).await;
        let refusal = put.unwrap_err().to_string();
        assert!(refusal.contains("is 7 bytes of history"), "{refusal}");
    }
}

/// The limit applies only to clients without a name, so the test disables authentication.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_limit_by_address_keep_it() {
    for name in ["data-store-stopped.tar.gz", "data-store-killed.tar.gz"] {
        let archive = PathBuf::from_iter([RELEASES, "address-limits-1", name]);
        open(&archive, &[]).await;
        let directory = extracted(&archive);
        let server = Server::start(&directory.path().join("data"), &Options::default());
        login(&server, "root").await.auth_disable().await.unwrap();
        let mut client = server.client().await;
        client.put("k", vec![0; 100_000], None).await.unwrap();
        let refusal = client.put("k", "v", None).await.unwrap_err().to_string();
        assert!(refusal.contains("for address 127.0.0.1"), "{refusal}");
    }
}

/// The user `app` has a limit at the address of the test, from which root is not limited.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_a_limit_of_a_user_at_an_address_keep_it() {
    for name in ["data-store-stopped.tar.gz", "data-store-killed.tar.gz"] {
        let directory = extracted(&PathBuf::from_iter([
            RELEASES,
            "user-address-limits-1",
            name,
        ]));
        let server = Server::start(&directory.path().join("data"), &Options::default());
        let mut app = login(&server, "app").await;
        app.put("own", vec![0; 100_000], None).await.unwrap();
        let refusal = app.put("own", "v", None).await.unwrap_err().to_string();
        assert!(
            refusal.contains("at address 127.0.0.1: the limit is 7 bytes"),
            "{refusal}"
        );
        login(&server, "root")
            .await
            .put("own", "v", None)
            .await
            .unwrap();
    }
}

/// The first build with format 4. The raise is in the storage of the stopped member, and only in the log of the killed
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn directories_and_an_archive_with_a_raise_of_the_revision_are_whole() {
    open_all("raise-1", &["store"]).await;
    restore_archive("raise-1", &[]).await;
}

/// It was restored from an archive, and has never started. Its mark has the archive's highest revision.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_marked_for_a_raise_is_raised_and_compacted() {
    const REACHED: i64 = 200_000_000_000_000;
    let directory = extracted(&PathBuf::from_iter([RELEASES, "raise-1", "marked.tar.gz"]));
    let server = Server::start(&directory.path().join("data"), &Options::default());
    let mut client = server.client().await;
    let summary = client.hash_kv(0).await.unwrap();
    assert!(summary.compact_version() > REACHED);
    assert_eq!(
        summary.header().unwrap().revision(),
        summary.compact_version()
    );
    assert_eq!(client.get("k", None).await.unwrap().kvs()[0].value(), b"v");
}

/// The member is not started, because it would dial the recorded URL of its peer.
#[test]
fn a_log_that_is_marked_as_a_copy_keeps_the_mark() {
    let directory = extracted(&PathBuf::from_iter([
        RELEASES,
        "copy-mark-1",
        "copied.tar.gz",
    ]));
    let log = Log::open_read_only(&directory.path().join("data/member/wal")).unwrap();
    assert!(log.lineage().unwrap().copy.is_some());
}

/// The restored directory has replaced the bootstrapped one, at the same peer URL.
#[test]
fn logs_keep_the_time_of_a_bootstrap_and_the_members_that_a_restore_replaced() {
    let notes = |name| {
        let directory = extracted(&PathBuf::from_iter([RELEASES, "rivals-1", name]));
        let log = Log::open_read_only(&directory.path().join("data/member/wal")).unwrap();
        let replaced: Vec<u64> = log.replaced().iter().map(|it| it.0).collect();
        (log.bootstrapped_alone_s(), replaced)
    };
    assert_eq!(notes("bootstrapped.tar.gz"), (Some(1_799_549_401), vec![]));
    assert_eq!(
        notes("restored.tar.gz"),
        (None, vec![0x2c90_2495_a3d3_72c7])
    );
}

/// They open without the flag too. With it, the member keeps its history, and moves to the test's peer URL.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_automatic_membership_keep_their_history() {
    keep_their_history("membership-1").await;
    keep_their_history("c6e45ee7/membership").await;
    keep_their_history("5e9ac2b2/membership").await;
    keep_their_history("0212d35a/membership").await;
    keep_their_history("da81d51c/membership").await;
    keep_their_history("2.0.0/membership").await;
}

async fn keep_their_history(release: &str) {
    open_all(release, &["store"]).await;
    for name in ["data-store-stopped.tar.gz", "data-store-killed.tar.gz"] {
        let directory = extracted(&PathBuf::from_iter([RELEASES, release, name]));
        let data = directory.path().join("data");
        let history = || std::fs::read_to_string(data.join("member/snap/db/HISTORY")).unwrap();
        let (before, options) = (
            history(),
            ["--auto-membership", "--auto-membership-timeout=2s"],
        );
        let mut server = Server::start(&data, &Options::args(&options));
        let first = server.wait_for_log("membership decision");
        assert!(first.contains("move m1"), "{first}");
        server.stop();
        assert_eq!(history(), before);
        assert!(
            !server
                .rest_of_log()
                .concat()
                .contains("ignoring a damaged file")
        );
    }
}

/// A member that has replaced etcd 3.6.5 keeps that version and its apply mode.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_an_apply_mode_open_whole() {
    let logged = [
        r#""version":"3.6.5""#,
        "nested-txn-unchecked+txn-put-unchecked",
    ];
    open_all_logging("apply-modes", &["redb"], &logged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_of_format_1_is_restored_whole() {
    restore_archive("archive-1", &[]).await;
}

/// The first build with notes, undated marks and `BACKUP_LINEAGE`.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_archive_with_notes_is_restored_whole() {
    use rusd_backup::Lineage;
    use rusd_backup_archive::{Access, Inventory, Objects, Store};
    let directory = restore_archive("archive-notes-1", &[]).await;
    let url = format!("file://{}/archive", directory.path().display());
    let list = || Store::open(&url.parse().unwrap(), Access::Restore)?.list(None);
    let listing = tokio::task::block_in_place(list).unwrap();
    let notes = listing
        .iter()
        .filter(|it| it.name.contains("/note/"))
        .count();
    assert!(notes >= 5, "{notes} notes");
    assert_eq!(Inventory::new(listing).notes(1).count(), notes);
    let file = directory.path().join("data/member/snap/db/BACKUP_LINEAGE");
    let lineage = Lineage::parse(&std::fs::read_to_string(file).unwrap());
    assert!(matches!(lineage, Lineage::Own(_)), "{lineage}");
}

/// It has two timelines, whose claims have no descent.
#[tokio::test(flavor = "multi_thread")]
async fn the_archive_of_a_cluster_that_release_1_0_0_has_restored_is_whole() {
    restore_archive("archive-restored-1", &[]).await;
}

/// The first build with intents, descents and a provenance.
#[tokio::test(flavor = "multi_thread")]
async fn a_forked_backup_archive_is_restored_whole() {
    use rusd_backup_archive::{Access, Catalog, Intent, Lines, Objects, Provenance, Store, Tie};
    let directory = restore_archive("archive-lines-1", &["--timeline=2"]).await;
    let url = format!("file://{}/archive", directory.path().display());
    let file = directory.path().join("data/member/snap/db/BACKUP_LINEAGE");
    let provenance = Provenance::parse(&std::fs::read_to_string(file).unwrap());
    tokio::task::block_in_place(|| {
        let store = Store::open(&url.parse().unwrap(), Access::Restore).unwrap();
        let catalog = Catalog::new(store.list(None).unwrap());
        let lines = Lines::read(&store, &catalog, &Lines::default()).unwrap();
        assert_eq!(lines.open(&catalog), [1, 2]);
        let shared = provenance
            .through(Tie::Own, &lines.claim(1).unwrap())
            .unwrap();
        let of_copy = Intent::pending(&store, 1, shared).unwrap();
        assert!(matches!(of_copy[0], Intent::Append { .. }));
    });
}

/// Verification replays from the oldest base snapshot, so it also checks that old entries still have the same results.
async fn restore_archive(release: &str, flags: &[&str]) -> tempfile::TempDir {
    let directory = extracted(&PathBuf::from_iter([RELEASES, release, "backup.tar.gz"]));
    let run = |program: &str, args: &[&str]| {
        let status = Command::new(program)
            .args(args)
            .current_dir(&directory)
            .status();
        assert!(status.unwrap().success(), "{program} {args:?}");
    };
    let url = format!("file://{}/archive", directory.path().display());
    let tool = Path::new(crate::support::binary()).with_file_name("rusdutl");
    let (tool, key) = (tool.to_str().unwrap(), "--backup-identity=key.txt");
    run(tool, &[&["backup", "verify", &url, key], flags].concat());
    let restore = ["backup", "restore", &url, key, "--data-dir=new"];
    run(
        tool,
        &[&restore[..], &["--bump-revision=0"], flags].concat(),
    );
    let server = Server::start(&directory.path().join("new"), &Options::default());
    let expected = std::fs::read_to_string(directory.path().join("expected.txt")).unwrap();
    let recorded = recorded_revision(&expected);
    let (found, revision) = contents(&mut login(&server, "root").await, recorded).await;
    assert_eq!(revision, recorded);
    // The first line has the IDs, which a restore changes.
    assert_eq!(found[1..], expected.lines().skip(1).collect::<Vec<_>>());
    check_access(&server).await;
    directory
}
