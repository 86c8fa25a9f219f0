//! URLs, times, credentials and the stores. The format is tested with the uploader, in `actors/backup/tests`.

#![allow(clippy::unwrap_used, clippy::panic, missing_docs)]

use prost::Message;
use rusd_backup_archive::segment::{Entry, Mark, Segment};
use rusd_backup_archive::{
    Access, ArchiveError, Claim, Kind, Location, Objects, Recipients, Store, Tip, time,
};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::ids::RequestId;
use rusd_proto::request::encode;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;

const EMPTY_LISTING: &str = "<ListBucketResult></ListBucketResult>";

fn directory_store(directory: &tempfile::TempDir) -> Store {
    let url = format!("file://{}/new%20archive", directory.path().display());
    Store::open(&url.parse().unwrap(), Access::Upload).unwrap()
}

fn open(url: &str, variables: &[(&str, &str)]) -> Result<Store, ArchiveError> {
    let variables = variables
        .iter()
        .map(|it| (it.0.to_owned(), it.1.to_owned()));
    Store::open_with(&url.parse().unwrap(), Access::Upload, variables)
}

/// An HTTP server on loopback. Returns its URL and the heads of the requests that it has received.
fn mock(respond: fn(&str) -> (u16, String)) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(20).map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = lines
                .take_while(|line| !line.is_empty())
                .collect::<Vec<_>>()
                .join("\n");
            let (status, body) = respond(&head);
            let _test_over = sender.send(head);
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            )
            .unwrap();
        }
    });
    (url, requests)
}

#[test]
fn times_are_absolute_with_a_zone_or_count_back() {
    let now_ms = 1_769_860_800_250;
    assert_eq!(time::show(now_ms), "2026-01-31T12:00:00.250Z");
    assert_eq!(time::parse(&time::show(now_ms), 0), Ok(now_ms));
    assert_eq!(
        time::parse("2026-01-31T13:00:00+01:00", 0),
        Ok(now_ms - 250)
    );
    assert_eq!(time::parse("-1m30s", now_ms), Ok(now_ms - 90_000));
    assert_eq!(time::parse("-2d", now_ms), Ok(now_ms - 2 * 86_400_000));
    for text in ["2026-01-31T12:00:00", "10m", "--5s", "-999999h", ""] {
        assert!(time::parse(text, now_ms).is_err(), "{text}");
    }
}

#[test]
fn a_wrong_url_or_key_is_refused_without_repeating_it() {
    for text in [
        "/SECRET",
        "file://SECRET/relative",
        "file:SECRET",
        "file:///",
        "ftp://SECRET/p",
        "gs://b/p?region=SECRET",
        "az://c/p?sig=SECRET",
        "az://SECRET@c/p",
        "s3:///SECRET",
        "s3://id:SECRET@b/p",
        "s3://b:9000/SECRET",
        "s3://b/p?key=SECRET",
        "s3://b/p?path-style=SECRET",
        "s3://b/p?endpoint=http://id:SECRET@host",
        "s3://b/p?region=SECRET&region=b",
        "s3://b/SECRET,s3://c/p",
        "file:///SECRET, gs://b/p",
        "file:///SECRET;file:/b",
        "file:///SECRET\nfile:///b",
        "file:///SECRET,/b",
    ] {
        let error = text.parse::<Location>().unwrap_err();
        let text = error.text.replace("AWS_SECRET_ACCESS_KEY", "");
        assert!(!text.contains("SECRET"), "{error}");
    }
    let error = Recipients::parse(&["AGE-SECRET-KEY-1".to_owned()]).unwrap_err();
    assert!(!error.text.contains("SECRET"), "{error}");
}

#[test]
fn a_path_may_contain_a_separator() {
    for (url, path) in [("file:///a,b c/d", "/a,b c/d"), ("file:///a%2C/b", "/a,/b")] {
        let location: Location = url.parse().unwrap();
        assert_eq!(location.directory(), Some(path.as_ref()));
    }
}

#[test]
fn the_metadata_service_is_asked_only_if_the_url_says_so() {
    let (metadata, asked) = mock(|head| match head.split(' ').nth(1).unwrap() {
        path if path.ends_with("/role") => {
            let json = r#"{"AccessKeyId":"FROMMOCK","SecretAccessKey":"s","Token":"t",
                           "Expiration":"2999-01-01T00:00:00Z"}"#;
            (200, json.to_owned())
        }
        _ => (200, "role".to_owned()),
    });
    let (s3, requests) = mock(|_| (200, EMPTY_LISTING.to_owned()));
    let (url, variable) = (
        format!("s3://b/p?endpoint={s3}"),
        ("AWS_METADATA_ENDPOINT", &*metadata),
    );
    for other in [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_ROLE_ARN", "role"),
    ] {
        let error = open(&url, &[variable, other]).err().unwrap();
        assert!(error.text.contains("instance-credentials=true"), "{error}");
    }
    let keys = [
        variable,
        ("AWS_ACCESS_KEY_ID", "STATIC\n"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    assert_eq!(open(&url, &keys).unwrap().list(None), Ok(Vec::new()));
    let head = requests.recv().unwrap();
    assert!(
        head.starts_with("GET /b?") && head.contains("Credential=STATIC/"),
        "{head}"
    );
    assert_eq!(asked.try_iter().count(), 0);

    let store = open(&format!("{url}&instance-credentials=true"), &[variable]);
    assert_eq!(store.unwrap().list(None), Ok(Vec::new()));
    assert!(requests.recv().unwrap().contains("Credential=FROMMOCK/"));
}

#[test]
fn an_error_has_no_credentials_even_if_the_server_quotes_them() {
    let (s3, _requests) = mock(|head| match head.contains("list-type") {
        true => (
            403,
            format!("<Error><Code>SignatureDoesNotMatch</Code><Request>{head}</Request></Error>"),
        ),
        false => (403, head.to_owned()),
    });
    let mut variables = [
        ("AWS_ENDPOINT_URL", &*s3),
        ("AWS_ACCESS_KEY_ID", "SECRET-ID"),
        ("AWS_SECRET_ACCESS_KEY", "SECRET-KEY"),
        ("AWS_SESSION_TOKEN", "SECRET-TOKEN"),
    ];
    let store = open("s3://b/p", &variables).unwrap();
    let errors = [
        store.list(None).unwrap_err(),
        store.read("x", None).unwrap_err(),
    ];
    assert!(
        errors[0].text.contains("SignatureDoesNotMatch"),
        "{errors:?}"
    );
    for error in errors {
        assert!(
            error.kind == Kind::Denied && !error.text.contains("SECRET"),
            "{error:?}"
        );
    }
    variables[3].1 = "SECRET\nTOKEN";
    let error = open("s3://b/p", &variables).err().unwrap();
    assert!(
        error.text.starts_with("AWS_SESSION_TOKEN contains"),
        "{error}"
    );
}

#[test]
fn a_short_credential_changes_no_kind_and_uncovers_no_other_credential() {
    let (s3, _requests) = mock(|_| (403, "the key is i-SECRET".to_owned()));
    let keys = [
        ("AWS_ACCESS_KEY_ID", "i"),
        ("AWS_SECRET_ACCESS_KEY", "i-SECRET"),
    ];
    let store = open(&format!("s3://b/p?endpoint={s3}"), &keys).unwrap();
    let error = store.list(None).unwrap_err();
    assert!(
        error.kind == Kind::Denied && error.text.contains("the key"),
        "{error:?}"
    );
    assert!(!error.text.contains("SECRET"), "{error:?}");
}

#[test]
fn only_a_complete_listing_shows_an_empty_archive() {
    type Answer = fn(&str) -> (u16, String);
    let answers: [Answer; 5] = [
        |_| (200, "<!doctype html><html>Maintenance</html>".to_owned()),
        |_| (200, String::new()),
        |_| (200, "<Status>ok</Status>".to_owned()),
        |_| (200, "<ListBucketResult><Name>b</Name>".to_owned()),
        |_| {
            let page = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
            (200, page.to_owned())
        },
    ];
    let keys = [("AWS_ACCESS_KEY_ID", "i"), ("AWS_SECRET_ACCESS_KEY", "s")];
    for answer in answers {
        let (s3, requests) = mock(answer);
        let store = open(&format!("s3://b/p?endpoint={s3}"), &keys).unwrap();
        assert!(store.list(None).is_err(), "{}", answer("").1);
        assert_eq!(requests.try_iter().count(), 1, "{}", answer("").1);
    }
}

#[test]
fn a_member_outlasts_a_store_that_throttles_for_a_second() {
    static FIRST: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    let (endpoint, _requests) = mock(|_| {
        match FIRST
            .get_or_init(std::time::Instant::now)
            .elapsed()
            .as_millis()
        {
            ..1_500 => (429, String::new()),
            _ => (200, "<ListBucketResult></ListBucketResult>".to_owned()),
        }
    });
    let store = open(
        &format!("gs://b/p?endpoint={endpoint}"),
        &[("GOOGLE_BEARER_TOKEN", "token")],
    );
    assert_eq!(store.unwrap().list(None), Ok(Vec::new()));
}

#[test]
fn foreign_names_in_a_directory_are_ignored() {
    use std::os::unix::ffi::OsStrExt;
    let directory = tempfile::tempdir().unwrap();
    let store = directory_store(&directory);
    let claim = "00000001/timeline.json";
    store.create(claim, "{}".into()).unwrap();
    for parent in ["new archive", "new archive/00000001"] {
        let parent = directory.path().join(parent);
        std::fs::write(parent.join(std::ffi::OsStr::from_bytes(b"\xff\n")), "").unwrap();
        std::os::unix::fs::symlink("loop", parent.join("loop")).unwrap();
        std::os::unix::fs::symlink("absent", parent.join("lost+found")).unwrap();
    }
    let names = store.list(None).unwrap().into_iter().map(|it| it.name);
    assert_eq!(names.collect::<Vec<_>>(), [claim]);
}

#[test]
fn a_directory_has_conditional_writes_and_no_partial_objects() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory_store(&directory);
    store.create("a/1", "one".into()).unwrap();
    assert_eq!(
        store.create_once("a/1", "two".into()).unwrap_err().kind,
        Kind::Exists
    );
    assert_eq!(store.create_once("a/1", "one".into()), Ok(()));
    let large = vec![7; 17 << 20];
    let failed = store.stream("a/2", &mut |output| {
        output.write_all(&large).unwrap();
        Err(ArchiveError::local("canceled"))
    });
    assert_eq!(failed, Err(ArchiveError::local("canceled")));
    let written = store.stream("a/3", &mut |output| {
        output.write_all(&large).map_err(ArchiveError::local)
    });
    assert!(written.is_ok() && store.read("a/3", None).unwrap() == large);
    assert_eq!(
        std::fs::read_dir(directory.path().join("new archive/a"))
            .unwrap()
            .count(),
        2
    );
    assert_eq!(store.list(Some("a/1")).unwrap().len(), 1);
    assert_eq!(store.delete(&["a/2".to_owned(), "a/3".to_owned()]), Ok(()));
    assert_eq!(store.read("a/3", None).unwrap_err().kind, Kind::Missing);
}

#[test]
fn retention_records_keep_their_names_and_stay_out_of_listings() {
    let directory = tempfile::tempdir().unwrap();
    let (store, folder) = (
        directory_store(&directory),
        directory.path().join("new archive/.rusd/retention"),
    );
    std::fs::create_dir_all(&folder).unwrap();
    for file in ["00000000000000a1-0", "00000000000000b2-604800000", "README"] {
        std::fs::write(folder.join(file), "").unwrap();
    }
    store.record_retention(0xb2, Some(15_000)).unwrap();
    assert!(folder.join("00000000000000b2-15000").exists());
    let mut records = store.retentions().unwrap();
    records.sort_unstable();
    assert_eq!(records, [(0xa1, None), (0xb2, Some(15_000))]);
    assert_eq!(store.list(None), Ok(Vec::new()));
}

/// Opening sends no request.
#[test]
fn azure_and_google_need_complete_credentials() {
    let (server, _requests) = mock(|_| (403, String::new()));
    for (url, variable) in [
        ("az://c/p?account=a&", ("AZURE_CLIENT_ID", "id")),
        (
            "az://c/p?account=a&",
            ("AZURE_CREDENTIAL_TYPE", "managed_identity"),
        ),
        (
            "az://c/p?",
            (
                "AZURE_STORAGE_CONNECTION_STRING",
                "AccountName=a;AccountKey=",
            ),
        ),
        ("gs://b/p?", ("GOOGLE_APPLICATION_CREDENTIALS", " ")),
    ] {
        let error = open(&format!("{url}endpoint={server}"), &[variable])
            .err()
            .unwrap();
        assert!(error.text.contains("instance-credentials=true"), "{error}");
    }
}

#[test]
fn azure_and_google_send_their_credentials_and_keep_them_out_of_errors() {
    let (server, requests) = mock(|head| match head.contains("/oauth2/") {
        true => (
            200,
            r#"{"access_token":"FROMMOCK","expires_in":3600}"#.to_owned(),
        ),
        false => (403, format!("<Error><Code>Denied</Code>{head}</Error>")),
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    let token = token.path().to_str().unwrap();
    let common = [
        ("AZURE_STORAGE_ACCOUNT", "a"),
        ("AZURE_AUTHORITY_HOST", &*server),
        ("AZURE_IDENTITY_ENDPOINT", &*server),
        ("AZURE_CLIENT_ID", "id"),
        ("AZURE_TENANT_ID", "tenant"),
    ];
    for (scheme, variable, sent) in [
        ("az", ("AZURE_STORAGE_KEY", "SECRETAA"), "SharedKey a:"),
        (
            "az",
            ("AZURE_STORAGE_SAS_TOKEN", "?sv=1&sig=SECRET"),
            "sig=SECRET",
        ),
        ("az", ("AZURE_CLIENT_SECRET", "SECRET"), "Bearer FROMMOCK"),
        (
            "az",
            ("AZURE_FEDERATED_TOKEN_FILE", token),
            "Bearer FROMMOCK",
        ),
        ("gs", ("GOOGLE_BEARER_TOKEN", "SECRET"), "Bearer SECRET"),
    ] {
        let url = format!("{scheme}://b/p?endpoint={server}");
        let store = open(&url, &[&common[..], &[variable]].concat()).unwrap();
        for error in [
            store.list(None).unwrap_err(),
            store.read("x", None).unwrap_err(),
        ] {
            assert!(
                error.kind == Kind::Denied && !error.text.contains("SECRET"),
                "{error:?}"
            );
        }
        let head = requests.try_iter().last().unwrap();
        assert!(head.contains(sent), "{head}");
    }
}

#[test]
fn a_segment_has_no_token_and_no_password() {
    let (name, password, hashed_password) =
        ("u".to_owned(), "SECRET".to_owned(), "HASH".to_owned());
    let mut requests = [(); 3].map(|()| InternalRaftRequest::default());
    requests[0].authenticate = Some(pb::InternalAuthenticateRequest {
        name: name.clone(),
        password: password.clone(),
        simple_token: "SECRET".to_owned(),
    });
    requests[1].auth_user_add = Some(pb::AuthUserAddRequest {
        name: name.clone(),
        password: password.clone(),
        hashed_password: hashed_password.clone(),
        options: None,
    });
    requests[2].auth_user_change_password = Some(pb::AuthUserChangePasswordRequest {
        name,
        password,
        hashed_password,
    });
    let entries = requests.map(|request| Entry {
        data: encode(RequestId(7), request),
        ..Entry::default()
    });
    let claim = Claim {
        timeline: 1,
        id: 1,
        cluster: 1,
        member: 1,
        is_restored: false,
        start: Tip::default(),
    };
    let mark = Mark {
        index: 3,
        ..Mark::default()
    };
    let directory = tempfile::tempdir().unwrap();
    let (store, segment) = (
        directory_store(&directory),
        Segment::new(&claim, claim.start, entries.into(), &[mark]),
    );
    let object = segment
        .write(&store, &Recipients::default(), claim.start, 1)
        .unwrap();
    let stored = zstd::decode_all(&store.read(&object.name(), None).unwrap()[..]).unwrap();
    assert_eq!(stored, segment.encode_to_vec());
    let text = String::from_utf8_lossy(&stored);
    assert_eq!(
        (text.matches("SECRET").count(), text.matches("HASH").count()),
        (0, 2)
    );
    assert_eq!(object.tip.anchor.request, 7);
}

/// A variable is a setting of `object_store`, or this crate reads it by its name.
#[test]
#[cfg(all(feature = "azure", feature = "gcs"))]
fn the_variables_of_the_last_release_are_read() {
    use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey, gcp::GoogleConfigKey};
    let sources = [
        include_str!("../src/store/azure.rs"),
        include_str!("../src/store/bucket.rs"),
        include_str!("../src/store/s3.rs"),
    ]
    .concat();
    rusd_kit::interface::check("store-variable", "AWS_NO_SUCH_VARIABLE", |name| {
        let key = name.to_ascii_lowercase();
        key.parse::<AmazonS3ConfigKey>().is_ok()
            || key.parse::<AzureConfigKey>().is_ok()
            || key.parse::<GoogleConfigKey>().is_ok()
            || sources.contains(&format!("\"{name}\""))
    });
}
