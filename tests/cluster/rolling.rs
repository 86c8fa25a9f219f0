//! A cluster grows, has every member replaced, and shrinks again, while clients write, read and watch. They find the
//! members as they find those of any cluster, and notice nothing that a second attempt does not cure.
//!
//! `RUSD_TEST_SIZE` says how many times, each with the checks that a cluster makes by default before it changes.

use crate::load::{Load, Urls};
use crate::membership::{has_a_vote, once_possible};
use crate::support::cluster::{connect_patiently, lasting_port, launch_at};
use crate::support::{PATIENCE, READY, Server};
use crate::watcher::Watcher;
use etcd_client::{Client, ConnectOptions, Member, MemberAddOptions};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rusd_history::{Request, by_key, by_revision};
use tokio::sync::watch;

/// Requests that must be answered between two changes.
const BETWEEN: usize = 20;

/// Members that come and go.
struct Fleet {
    directory: tempfile::TempDir,
    flags: Vec<String>,
    /// Those that run, the oldest first, each with its id.
    members: Vec<(u64, Server)>,
    started: usize,
    urls: watch::Sender<Vec<String>>,
}

impl Fleet {
    /// Founds a cluster of one.
    async fn found(flags: &[&str]) -> Self {
        let mut fleet = Self {
            directory: tempfile::tempdir().unwrap(),
            flags: flags.iter().map(ToString::to_string).collect(),
            members: Vec::new(),
            started: 0,
            urls: watch::Sender::new(Vec::new()),
        };
        let peer_url = format!("http://127.0.0.1:{}", lasting_port());
        let server = fleet.launch(&peer_url, &[], "new");
        let mut client = Client::connect([&server.client_url], None).await.unwrap();
        let status = client.status().await.unwrap();
        fleet.enter(status.leader(), server);
        fleet
    }

    /// Starts the next member beside these.
    fn launch(&mut self, peer_url: &str, others: &[Member], state: &str) -> Server {
        self.started += 1;
        let name = format!("m{}", self.started);
        let others = others
            .iter()
            .filter(|other| other.peer_urls()[0] != peer_url);
        let mut all: Vec<String> = others
            .map(|other| format!("{}={}", other.name(), other.peer_urls()[0]))
            .collect();
        all.push(format!("{name}={peer_url}"));
        let mut flags = self.flags.clone();
        flags.push(format!("--initial-cluster-state={state}"));
        let data_dir = self.directory.path().join(&name);
        let mut server = launch_at(peer_url, &name, &data_dir, &all, &flags);
        server.wait_for_log(READY);
        server
    }

    fn enter(&mut self, id: u64, server: Server) {
        self.urls
            .send_modify(|urls| urls.push(server.client_url.clone()));
        self.members.push((id, server));
    }

    /// A client of all members.
    async fn client(&self) -> Client {
        let options = ConnectOptions::new().with_timeout(PATIENCE);
        Client::connect(&*self.urls.borrow(), Some(options))
            .await
            .unwrap()
    }

    /// One more, with a vote at once or when it has what the others have.
    async fn grow(&mut self, as_learner: bool) {
        let mut client = self.client().await;
        let peer_url = format!("http://127.0.0.1:{}", lasting_port());
        let added = once_possible(async || {
            let options = as_learner.then(|| MemberAddOptions::new().with_is_learner());
            client.member_add([&peer_url], options).await
        });
        let added = added.await;
        let id = added.member().unwrap().id();
        let server = self.launch(&peer_url, added.member_list(), "existing");
        if as_learner {
            once_possible(async || client.member_promote(id).await).await;
            has_a_vote(&mut connect_patiently(&server.client_url).await).await;
        }
        self.enter(id, server);
    }

    /// One less: the oldest, or the leader.
    async fn shrink(&mut self, leader: bool) {
        let mut client = self.client().await;
        let leads = client.status().await.unwrap().leader();
        let leads = self
            .members
            .iter()
            .position(|(id, _)| leader && *id == leads);
        let (id, mut server) = self.members.remove(leads.unwrap_or(0));
        // The removed member may be the one that is asked. As in etcd, it may stop before it learns of the commit.
        once_possible(async || match client.member_remove(id).await {
            Err(error) if error.to_string().contains("etcdserver: server stopped") => Ok(()),
            removed => removed.map(drop),
        })
        .await;
        assert!(
            server.wait().success(),
            "{}",
            server.rest_of_log().join("\n")
        );
        self.urls
            .send_modify(|urls| urls.retain(|url| *url != server.client_url));
    }
}

/// 1, 3 and 5 members, then 3 others, then another one.
async fn roll(fleet: &mut Fleet, load: &Load) {
    for size in [3, 5] {
        while fleet.members.len() < size {
            fleet.grow(size == 5).await;
            assert!(
                load.goes_on(BETWEEN, PATIENCE).await,
                "{size} members do nothing"
            );
        }
    }
    for leader in [true, false] {
        fleet.shrink(leader).await;
        assert!(
            load.goes_on(BETWEEN, PATIENCE).await,
            "the others do nothing"
        );
    }
    for _ in 0..3 {
        fleet.grow(true).await;
        fleet.shrink(false).await;
        assert!(
            load.goes_on(BETWEEN, PATIENCE).await,
            "the next one does nothing"
        );
    }
    while fleet.members.len() > 1 {
        fleet.shrink(true).await;
        assert!(
            load.goes_on(BETWEEN, PATIENCE).await,
            "the others do nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c_02_c_03_c_06_w_12_w_20_all_members_are_replaced_under_load() {
    let rolls: Option<usize> = rusd_kit::given_size();
    let quickly = ["--strict-reconfig-check=false"];
    let flags = if rolls.is_some() { &[][..] } else { &quickly };
    let mut fleet = Fleet::found(flags).await;
    let urls: Urls = fleet.urls.subscribe();
    let watchers: Vec<Watcher> = (0..3)
        .map(|first| Watcher::start_on(urls.clone(), first))
        .collect();
    let load = Load::start(&urls, &mut StdRng::seed_from_u64(rand::random()));
    for _ in 0..rolls.unwrap_or(1) {
        roll(&mut fleet, &load).await;
    }
    let operations = load.end().await;

    let newest = fleet.client().await.get("any", None).await.unwrap();
    let revision = newest.header().unwrap().revision();
    let history = Watcher::start(&fleet.members[0].1.client_url)
        .through(revision)
        .await;
    for watcher in watchers {
        assert!(
            watcher.through(revision).await == history,
            "a gap or a repeat"
        );
    }
    let unanswered = operations
        .iter()
        .filter(|operation| operation.answer.is_none());
    let (reads, writes): (Vec<_>, Vec<_>) = unanswered
        .partition(|operation| matches!(operation.request, Request::Read | Request::ReadLocally));
    println!(
        "{} operations, {} writes, {} of them unanswered",
        operations.len(),
        history.len(),
        writes.len()
    );
    assert!(
        reads.is_empty(),
        "{} reads failed on all members: {:?}",
        reads.len(),
        reads[0]
    );
    by_revision::check(&operations, &history).unwrap_or_else(|violation| panic!("{violation}"));
    by_key::check(&operations).unwrap_or_else(|violation| panic!("{violation}"));
}
