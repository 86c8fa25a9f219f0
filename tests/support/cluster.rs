//! Several server processes that are one cluster, and the network between them.

use super::relay::Relay;
use super::{PATIENCE, READY, Server};
use etcd_client::{Client, ConnectOptions};
use rusd_kit::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// A member that is cut off answers nothing for longer than a test wants to wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two requests that poll a member. A request costs a debug build milliseconds of CPU time.
pub const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// Flags for a test that assumes who leads, or counts terms. A busy machine does not cause an election with them.
pub const STABLE_LEADER: [&str; 2] = ["--heartbeat-interval=300", "--election-timeout=3000"];

/// Members of one cluster may have different ones.
const ENGINES: [&str; 3] = ["sled", "redb", "store"];

/// A port that a member finds free again after a restart.
pub fn lasting_port() -> u16 {
    super::free_port()
}

/// See the module. Members are numbered from 0. Dropping it kills them all.
pub struct Cluster {
    pub relay: Relay,
    /// The build of rusd that members are started with from now on.
    pub binary: PathBuf,
    members: Vec<Option<Server>>,
    peer_ports: Vec<u16>,
    client_urls: Vec<String>,
    flags: Vec<String>,
    /// Those that the cluster does not have any more.
    removed: BTreeSet<usize>,
    /// What makes the disks under the logs fail and stand still, if they may.
    fragile: Option<PathBuf>,
    /// Locks on the disks that stand still.
    hanging: BTreeMap<usize, File>,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts a new cluster and waits until every member serves.
    pub fn start(size: usize) -> Self {
        Self::with_flags(size, &[])
    }

    /// As [`start`](Self::start), each member with these flags too.
    pub fn with_flags(size: usize, flags: &[&str]) -> Self {
        Self::start_on(false, size, flags)
    }

    /// As [`start`](Self::start), on disks that a test can [break](Self::break_disk) and [hang](Self::hang_disk).
    pub fn on_fragile_disks(size: usize) -> Self {
        Self::start_on(true, size, &[])
    }

    /// Either of them, or both.
    pub fn start_on(fragile: bool, size: usize, flags: &[&str]) -> Self {
        Self::start_binary(super::binary().as_ref(), fragile, size, flags)
    }

    /// As [`start_on`](Self::start_on), with any build of rusd.
    pub fn start_binary(binary: &Path, fragile: bool, size: usize, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let peer_ports: Vec<u16> = (0..size).map(|_| lasting_port()).collect();
        let client_url = |_| format!("http://127.0.0.1:{}", lasting_port());
        let mut cluster = Self {
            relay: Relay::start(&peer_ports),
            binary: binary.to_owned(),
            members: (0..size).map(|_| None).collect(),
            peer_ports,
            client_urls: (0..size).map(client_url).collect(),
            flags: flags.iter().map(ToString::to_string).collect(),
            removed: BTreeSet::new(),
            fragile: fragile.then(|| super::preloaded("failing_disk.c", directory.path())),
            hanging: BTreeMap::new(),
            directory,
        };
        for member in 0..size {
            cluster.launch(member);
        }
        for member in 0..size {
            cluster.server(member).wait_for_log(READY);
        }
        cluster
    }

    /// Starts a member, for the first time or again, without waiting.
    pub fn launch(&mut self, member: usize) {
        self.launch_with(member, &[]);
    }

    /// As [`launch`](Self::launch), this time with these flags too.
    pub fn launch_with(&mut self, member: usize, flags: &[&str]) {
        self.launch_in(member, flags, &self.disk_env(member));
    }

    /// As [`launch_with`](Self::launch_with), in this environment.
    pub fn launch_in(&mut self, member: usize, flags: &[&str], env: &[(String, String)]) {
        let name = |member: usize| format!("m{}", member + 1);
        let urls = self.relay.urls.iter().enumerate();
        let all: Vec<String> = urls
            .map(|(member, url)| format!("{}={url}", name(member)))
            .collect();
        let mut args = vec![
            format!(
                "--listen-peer-urls=http://127.0.0.1:{}",
                self.peer_ports[member]
            ),
            format!("--initial-advertise-peer-urls={}", self.relay.urls[member]),
            format!("--initial-cluster={}", all.join(",")),
            format!("--storage-engine={}", ENGINES[member % ENGINES.len()]),
        ];
        args.extend(self.flags.iter().cloned());
        args.extend(flags.iter().map(ToString::to_string));
        let data_dir = self.data_dir(&name(member));
        let client_url = self.client_urls[member].clone();
        let server = Server::launch_binary(
            &self.binary,
            &name(member),
            &data_dir,
            client_url,
            &args,
            env,
        );
        self.members[member] = Some(server);
    }

    fn disk_env(&self, member: usize) -> Vec<(String, String)> {
        let Some(library) = &self.fragile else {
            return Vec::new();
        };
        let (broken, hangs) = (self.disk(member, "broken"), self.disk(member, "hangs"));
        super::failing_disk(
            library,
            Some(("fdatasync", broken.as_path())),
            Some(hangs.as_path()),
        )
    }

    /// The file that says so of a member's disk.
    fn disk(&self, member: usize, state: &str) -> PathBuf {
        self.data_dir_of(member).with_extension(state)
    }

    /// From now on the disk under a member's log fails to sync.
    pub fn break_disk(&mut self, member: usize) {
        File::create(self.disk(member, "broken")).unwrap();
    }

    /// From now on whoever writes or syncs a member's log waits.
    pub fn hang_disk(&mut self, member: usize) {
        let disk = File::create(self.disk(member, "hangs")).unwrap();
        disk.lock().unwrap();
        self.hanging.insert(member, disk);
    }

    /// A member's disk is as it was.
    pub fn mend_disk(&mut self, member: usize) {
        self.hanging.remove(&member);
        let _was_whole = fs::remove_file(self.disk(member, "broken"));
    }

    /// Starts a member that is to join the cluster, and that has been added to it, in a directory and at a peer port of
    /// its own. It is none of the numbered ones.
    pub fn join(&self, name: &str, peer_port: u16) -> Server {
        let peer_url = format!("http://127.0.0.1:{peer_port}");
        let urls = self.relay.urls.iter().enumerate();
        let mut all: Vec<String> = urls
            .filter(|(member, _)| !self.removed.contains(member))
            .map(|(member, url)| format!("m{}={url}", member + 1))
            .collect();
        all.push(format!("{name}={peer_url}"));
        let flags = ["--initial-cluster-state=existing".to_owned()];
        let flags = [&flags, &self.flags[..]].concat();
        launch_at(&peer_url, name, &self.data_dir(name), &all, &flags)
    }

    /// A member was removed from the cluster: those that join do not count it any more.
    pub fn was_removed(&mut self, member: usize) {
        self.removed.insert(member);
    }

    /// Where a member keeps its data.
    pub fn data_dir_of(&self, member: usize) -> PathBuf {
        self.data_dir(&format!("m{}", member + 1))
    }

    fn data_dir(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a member again and waits until it serves.
    pub fn restart(&mut self, member: usize) {
        self.launch(member);
        self.server(member).wait_for_log(READY);
    }

    /// From now on members are started with this flag too.
    pub fn flag(&mut self, flag: &str) {
        self.flags.push(flag.to_owned());
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// The process of a member that runs.
    pub fn server(&mut self, member: usize) -> &mut Server {
        self.members[member].as_mut().expect("the member runs")
    }

    /// kill -9, and gone.
    pub fn kill(&mut self, member: usize) {
        self.server(member).kill();
        self.members[member] = None;
    }

    /// SIGTERM, and gone.
    pub fn stop(&mut self, member: usize) -> ExitStatus {
        let status = self.server(member).stop();
        self.members[member] = None;
        status
    }

    /// The process stands still, and its connections stay open.
    pub fn pause(&mut self, member: usize) {
        self.server(member).signal(Signal::STOP);
    }

    /// It goes on.
    pub fn resume(&mut self, member: usize) {
        self.server(member).signal(Signal::CONT);
    }

    /// Where a member listens for others.
    pub fn peer_port(&self, member: usize) -> u16 {
        self.peer_ports[member]
    }

    pub fn urls(&self) -> &[String] {
        &self.client_urls
    }

    /// A client of one member, for requests that may get no response. It gives up after two seconds.
    pub async fn client(&self, member: usize) -> Client {
        connect(&self.client_urls[member]).await
    }

    /// As [`client`](Self::client), for requests that are answered however slow the machine is.
    pub async fn patient_client(&self, member: usize) -> Client {
        connect_patiently(&self.client_urls[member]).await
    }

    /// The member that says of itself that it leads, in the newest term of those that are asked.
    pub async fn leader_among(&self, members: &[usize]) -> usize {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            let mut leader = None;
            for &member in members {
                let Ok(status) = self.client(member).await.status().await else {
                    continue;
                };
                let own_id = status.header().map(|header| header.member_id());
                if own_id == Some(status.leader()) {
                    leader = leader.max(Some((status.raft_term(), member)));
                }
            }
            if let Some((_, member)) = leader {
                return member;
            }
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        panic!("none of the members {members:?} leads");
    }

    /// The member that leads.
    pub async fn leader(&self) -> usize {
        self.leader_among(&(0..self.size()).collect::<Vec<_>>())
            .await
    }
}

impl Drop for Cluster {
    /// A test that fails shows what the members said last.
    fn drop(&mut self) {
        for server in self
            .members
            .iter_mut()
            .flatten()
            .filter(|_| std::thread::panicking())
        {
            println!("--- {}", server.data_dir.display());
            let log = server.log_so_far();
            println!("{}", log[log.len().saturating_sub(15)..].join("\n"));
        }
    }
}

/// Starts a member of a cluster of these, each with its name and URL, at a peer URL of its own.
pub fn launch_at(
    peer_url: &str,
    name: &str,
    data_dir: &Path,
    all: &[String],
    flags: &[String],
) -> Server {
    let args = [
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster={}", all.join(",")),
    ];
    let client_url = format!("http://127.0.0.1:{}", lasting_port());
    Server::launch(name, data_dir, client_url, &[&args, flags].concat(), &[])
}

/// A client that gives a request up after a while.
pub async fn connect(url: &str) -> Client {
    connect_for(url, REQUEST_TIMEOUT).await
}

/// A client for requests that must succeed.
pub async fn connect_patiently(url: &str) -> Client {
    connect_for(url, PATIENCE).await
}

async fn connect_for(url: &str, timeout: Duration) -> Client {
    let options = ConnectOptions::new()
        .with_timeout(timeout)
        .with_connect_timeout(timeout);
    Client::connect([url], Some(options)).await.unwrap()
}
