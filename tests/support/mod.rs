//! What the black-box tests share: a real server process, on loopback, in a directory of its own; and several that are
//! one cluster.
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    missing_docs
)]

pub mod cluster;
pub mod impostor;
pub mod ports;
pub mod relay;

pub use ports::free_port;

use rusd_kit::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long a server may take to become ready, or to end; generous, since machines are slow at times.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A wait that spins would take the CPU from the server that it waits for.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What a server logs once it serves.
pub const READY: &str = "ready to serve client requests";

/// Waits until a count reaches `goal`. Returns false once it has not risen for `timeout`.
pub async fn reaches<T: PartialOrd>(
    goal: T,
    timeout: Duration,
    mut count: impl FnMut() -> T,
) -> bool {
    let (mut highest, mut rose_at) = (count(), Instant::now());
    while highest < goal && rose_at.elapsed() < timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = count();
        if now > highest {
            (highest, rose_at) = (now, Instant::now());
        }
    }
    highest >= goal
}

/// Compiles a library of this folder that is preloaded into a server, to make calls to the system fail.
pub fn preloaded(source: &str, directory: &Path) -> PathBuf {
    let library = directory.join(source).with_extension("so");
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support");
    let status = Command::new("cc")
        .args(["-shared", "-fPIC", "-Wall", "-o"])
        .args([&library, &sources.join(source)])
        .arg("-ldl")
        .status()
        .expect("there is a C compiler, as Rust links with it");
    assert!(status.success());
    library
}

/// The environment in which a server has `faulty_disk.c` count its calls below `directory` in the file `counter`.
/// `fault` is a kind of fault, and the number of the call that has it.
pub fn faulty_disk(
    library: &Path,
    directory: &Path,
    counter: &Path,
    fault: Option<(&str, u64)>,
) -> Vec<(String, String)> {
    let (kind, at) = fault.unwrap_or(("none", 0));
    let setting = format!("{kind}:{at}:{}:{}", counter.display(), directory.display());
    vec![
        ("LD_PRELOAD".to_owned(), library.display().to_string()),
        ("RUSD_TEST_FAULTY_DISK".to_owned(), setting),
    ]
}

/// The environment in which a server has `failing_disk.c`. `failure` is a call, and the file whose existence makes it
/// fail. Writes and syncs wait while the file `stalled_by` is locked.
pub fn failing_disk(
    library: &Path,
    failure: Option<(&str, &Path)>,
    stalled_by: Option<&Path>,
) -> Vec<(String, String)> {
    let (call, trigger) = failure.unwrap_or(("", Path::new("")));
    let lock = stalled_by.unwrap_or(Path::new(""));
    let setting = format!("{call}:{}:{}", trigger.display(), lock.display());
    vec![
        ("LD_PRELOAD".to_owned(), library.display().to_string()),
        ("RUSD_TEST_FAILING_DISK".to_owned(), setting),
    ]
}

/// A server process. Dropping it kills it.
pub struct Server {
    child: Child,
    pub client_url: String,
    pub data_dir: PathBuf,
    lines: mpsc::Receiver<String>,
    pub log: Vec<String>,
}

/// How to start a server.
#[derive(Clone, Default)]
pub struct Options {
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    pub port: Option<u16>,
}

impl Options {
    pub fn args(args: &[&str]) -> Self {
        Self {
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            ..Self::default()
        }
    }
}

/// The server of this build, unless `RUSD_BIN` names another, such as that of another platform.
pub fn binary() -> &'static str {
    static OTHER: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let other = OTHER.get_or_init(|| std::env::var("RUSD_BIN").ok());
    other.as_deref().unwrap_or(env!("CARGO_BIN_EXE_rusd"))
}

impl Server {
    /// Starts a server and waits until it serves.
    pub fn start(data_dir: &Path, options: &Options) -> Self {
        let mut server = Self::spawn(data_dir, options);
        server.wait_for_log(READY);
        server
    }

    /// Starts a server without waiting.
    pub fn spawn(data_dir: &Path, options: &Options) -> Self {
        let port = options.port.unwrap_or_else(free_port);
        let client_url = format!("http://127.0.0.1:{port}");
        let peer_url = format!("http://127.0.0.1:{}", free_port());
        let mut args = vec![
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster=m1={peer_url}"),
        ];
        args.extend_from_slice(&options.args);
        Self::launch("m1", data_dir, client_url, &args, &options.env)
    }

    /// Starts a member of any cluster, which the arguments describe, without waiting.
    pub fn launch(
        name: &str,
        data_dir: &Path,
        client_url: String,
        args: &[String],
        env: &[(String, String)],
    ) -> Self {
        Self::launch_binary(binary().as_ref(), name, data_dir, client_url, args, env)
    }

    /// As [`launch`](Self::launch), with any build of rusd.
    pub fn launch_binary(
        binary: &Path,
        name: &str,
        data_dir: &Path,
        client_url: String,
        args: &[String],
        env: &[(String, String)],
    ) -> Self {
        let mut child = Command::new(binary)
            .args(["--name", name, "--data-dir"])
            .arg(data_dir)
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args(last_values(args))
            .envs(env.iter().cloned())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the server's binary starts");
        let stderr = child.stderr.take().unwrap();
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            client_url,
            data_dir: data_dir.to_owned(),
            lines,
            log: Vec::new(),
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Reads the log until a line contains `text`.
    pub fn wait_for_log(&mut self, text: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    self.log.push(line.clone());
                    if line.contains(text) {
                        return line;
                    }
                }
                Err(error) => panic!(
                    "no log line with {text:?} ({error}); the log:\n{}",
                    self.log.join("\n")
                ),
            }
        }
    }

    /// As [`wait_for_log`](Self::wait_for_log), but a line that has already been read counts too.
    pub fn logged(&mut self, text: &str) -> String {
        let earlier = self.log.iter().find(|line| line.contains(text)).cloned();
        earlier.unwrap_or_else(|| self.wait_for_log(text))
    }

    /// Waits until it serves; false if it ended instead.
    pub fn becomes_ready(&mut self) -> bool {
        loop {
            match self.lines.recv_timeout(PATIENCE) {
                Ok(line) => {
                    let is_ready = line.contains(READY);
                    self.log.push(line);
                    if is_ready {
                        return true;
                    }
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => return false,
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    panic!("neither ready nor refused:\n{}", self.log.join("\n"))
                }
            }
        }
    }

    /// Everything logged until now.
    pub fn log_so_far(&mut self) -> &[String] {
        self.log.extend(self.lines.try_iter());
        &self.log
    }

    /// Everything logged until the process ended.
    pub fn rest_of_log(&mut self) -> Vec<String> {
        while let Ok(line) = self.lines.recv_timeout(PATIENCE) {
            self.log.push(line);
        }
        self.log.clone()
    }

    /// kill -9, and gone.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends a signal. For STOP, it also waits until the process has stopped.
    pub fn signal(&self, signal: Signal) {
        rusd_kit::process::signal(self.pid(), signal);
        let deadline = Instant::now() + PATIENCE;
        while signal == Signal::STOP && self.has_running_thread() {
            assert!(Instant::now() < deadline, "the server does not stop");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Always false on a system without `/proc`.
    fn has_running_thread(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid()));
        threads.into_iter().flatten().flatten().any(|thread| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|it| !it.contains("State:\tT") && !it.contains("State:\tZ"))
        })
    }

    /// Waits for the process to end.
    pub fn wait(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(
                Instant::now() < deadline,
                "the server does not end; its log:\n{}",
                self.log.join("\n")
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// SIGTERM, and gone.
    pub fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait()
    }

    /// The whole answer to a GET of a path.
    pub fn http(&self, path: &str) -> String {
        let address = self.client_url.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// The status that a GET of a path is answered with.
    pub fn http_status(&self, path: &str) -> u16 {
        let response = self.http(path);
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// The value of a metric without labels.
    pub fn metric(&self, name: &str) -> f64 {
        let response = self.http("/metrics");
        let value = response.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse().unwrap()
    }

    /// Asks until a GET of a path is answered with this status.
    pub fn wait_for_status(&self, path: &str, status: u16) {
        let deadline = Instant::now() + PATIENCE;
        while self.http_status(path) != status {
            assert!(Instant::now() < deadline, "{path} never says {status}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub async fn client(&self) -> etcd_client::Client {
        etcd_client::Client::connect([&self.client_url], None)
            .await
            .unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}

/// The directory of the live engine.
pub fn live(data_dir: &Path) -> PathBuf {
    let store = data_dir.join("member/snap/db");
    let current = fs::read_to_string(store.join("CURRENT")).unwrap();
    store.join(current.trim_end())
}

/// The largest file of an engine: the one with the data.
pub fn data_file(engine_dir: &Path) -> PathBuf {
    let files = fs::read_dir(engine_dir)
        .unwrap()
        .map(|entry| entry.unwrap());
    let files = files.filter(|entry| entry.file_type().unwrap().is_file());
    files
        .max_by_key(|entry| entry.metadata().unwrap().len())
        .unwrap()
        .path()
}

/// Drops each flag that a later one replaces, because rusd refuses two values for a flag of its own.
fn last_values(args: &[String]) -> impl Iterator<Item = &String> {
    let mut is_replaced = false;
    args.iter().enumerate().filter_map(move |(at, word)| {
        // Any other word is the value of the flag before it.
        if word.starts_with("--") {
            let name = word.split('=').next();
            is_replaced = !matches!(name, Some("--feature-gates" | "--backup-identity"))
                && args[at + 1..].iter().any(|it| it.split('=').next() == name);
        }
        (!is_replaced).then_some(word)
    })
}
