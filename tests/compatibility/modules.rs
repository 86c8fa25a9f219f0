//! The modules and methods of release 0f808c7 that the server itself no longer calls.

use prost::Message;
use rusd::api::Caller;
use rusd::cli::{self, GivenFlag, Request};
use rusd::config::{self, Action, Allowed, Config, EtcdUrl, Gate};
use rusd::data_dir::{DataDir, DataDirError};
use rusd::node::{Node, NodeError};
use rusd::storage::engine::{EngineOptions, Memory};
use rusd::storage::{KeyValue, MvccOptions, MvccStore, ReadAt};
use rusd::store::{LogSpan, Opened, StoreError};
use rusd_proto::etcdserverpb::{PutRequest, RangeRequest};
use rusd_state::StateMachine;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

fn words(line: &str) -> impl Iterator<Item = OsString> {
    line.split(' ').map(OsString::from)
}

fn config(data_dir: &Path) -> Config {
    let args = [OsString::from("--data-dir"), data_dir.into()];
    match config::load(args.into_iter(), std::iter::empty()).unwrap() {
        Action::Serve(config, _) => *config,
        other => panic!("{other:?}"),
    }
}

#[test]
fn cli_parses_flags() {
    let name = GivenFlag {
        name: "name".to_owned(),
        value: "a".to_owned(),
    };
    let parsed = cli::parse(words("-name a")).unwrap();
    assert_eq!(parsed, Request::Run(vec![name.clone()]));
    let parsed = cli::parse(words("--version --name=a")).unwrap();
    assert_eq!(parsed, Request::Version(vec![name]));
    assert_eq!(cli::parse(words("-h")).unwrap(), Request::Help);
    assert!(cli::parse(words("man")).is_err());
    assert!(cli::help().contains("--data-dir"));
}

#[test]
fn config_has_its_methods() {
    assert_eq!(config(Path::new("d")).raft.election_ticks(), 10);
    let only = Allowed::Only(vec!["a".to_owned()]);
    assert!(only.allows("a") && !only.allows("b") && Allowed::All.allows("b"));
    let gate = Gate::StopGrpcServiceOnDefrag;
    assert_eq!(gate.name(), "StopGRPCServiceOnDefrag");
    assert_eq!(Gate::from_name(gate.name()), Some(gate));
    for (url, with_port) in [
        ("https://[::1]:0", "https://[::1]:7"),
        ("unix:///run/rusd", "unix:///run/rusd"),
    ] {
        let url: EtcdUrl = url.parse().unwrap();
        assert_eq!(url.with_port(7).to_string(), with_port);
    }
}

#[test]
fn a_data_dir_is_locked() {
    let directory = tempfile::tempdir().unwrap();
    let held = DataDir::open(directory.path(), None).unwrap();
    assert!(held.is_new);
    let second = DataDir::open(directory.path(), None);
    assert!(matches!(second, Err(DataDirError::InUse { .. })));
}

/// Puts a value through a member that runs in this process. Returns the previous value.
async fn put(node: &Node, value: &'static str) -> bytes::Bytes {
    let request = PutRequest {
        key: "k".into(),
        value: value.into(),
        prev_kv: true,
        ..PutRequest::default()
    };
    let reply = node.api().put(&Caller::member(), request).await.unwrap();
    KeyValue::decode(reply.prev_kv).unwrap().value
}

#[tokio::test]
async fn a_node_runs_inside_a_program() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path());
    let data_dir = DataDir::open(&config.member.data_dir, None).unwrap();
    for (value, previous) in [("1", ""), ("2", "1")] {
        let mut node = Node::start(&config, &data_dir).unwrap();
        node.joined().await.unwrap();
        assert_eq!(put(&node, value).await, previous);
        let context: Arc<rusd::rpc::Context> = node.context();
        assert_eq!(context.views.load().sizes().keys, 1);
        rusd::gauges::init(&config, context.member);
        drop(context);
        node.stop().await;
    }
    let metrics = prometheus::gather();
    let is_version = |name| name == "etcd_server_version";
    assert!(metrics.iter().any(|family| is_version(family.get_name())));

    let elsewhere = tempfile::tempdir().unwrap();
    let mut data_dir = data_dir;
    data_dir.log = elsewhere.path().to_owned();
    let refused = Node::start(&config, &data_dir).err().unwrap();
    assert!(matches!(refused, NodeError::LostLog { .. }), "{refused}");
}

#[test]
fn store_opens_storage_and_reports_its_loss() {
    let directory = tempfile::tempdir().unwrap();
    let open = |begins_after| {
        let log = LogSpan {
            begins_after,
            ends_at: begins_after,
            term: &|_| Some(1),
        };
        rusd::store::open(directory.path(), &EngineOptions::default(), &log)
    };
    let Opened { engines, machine } = open(0).unwrap();
    assert_eq!(machine.keys().revision(), 1);
    let files = engines.engine_dir();
    engines.engine().close().unwrap();
    drop((engines, machine));

    std::fs::remove_dir_all(files).unwrap();
    let lost = open(5).err().unwrap();
    assert!(matches!(lost, StoreError::Lost { .. }), "{lost}");
}

fn engine_with_keys(keys: u8) -> Arc<Memory> {
    let engine = Arc::new(Memory::new());
    let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    for key in 1..=keys {
        store.put(&[key], b"v", 0).unwrap();
    }
    engine
}

#[test]
fn views_follow_a_reopened_store() {
    let mut store = MvccStore::open(engine_with_keys(1), MvccOptions::default()).unwrap();
    let views = store.views();
    store.reopen(engine_with_keys(2)).unwrap();
    assert_eq!(views.load().sizes().keys, 2);

    let mut machine = StateMachine::open(store).unwrap();
    machine.reopen(engine_with_keys(3)).unwrap();
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    };
    let keys = rusd_state::kv::range::estimated_keys(&*views.load(), &all);
    assert_eq!(keys, 3);
}
