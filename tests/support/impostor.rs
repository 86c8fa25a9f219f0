//! A member that answers and says whatever a test wants, on a peer port of its own.

use bytes::{BufMut, BytesMut};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::broadcast;

/// How often a stream shows that it lives.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// What is written on a stream, for the member with this id.
type Frame = Arc<dyn Fn(u64) -> Vec<u8> + Send + Sync>;

/// See the module.
#[derive(Clone)]
pub struct Impostor {
    /// Where it listens.
    pub url: String,
    frames: broadcast::Sender<(&'static str, Frame)>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    cluster: String,
    /// Its capability, if it is not the newest. An empty one stands for etcd.
    capability: Option<&'static str>,
    /// Whole answers, by the beginning of the path. What has none is answered by nonsense.
    answers: BTreeMap<&'static str, Vec<u8>>,
    /// How often each path was asked for, without what comes behind the second slash.
    asked: BTreeMap<String, usize>,
}

impl Impostor {
    /// Begins to listen. Must be called in a runtime.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let impostor = Self {
            url,
            frames: broadcast::channel(64).0,
            shared: Arc::default(),
        };
        let serving = impostor.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let impostor = serving.clone();
                tokio::spawn(async move {
                    // However it ends, that is its member's affair.
                    let _ended = impostor.serve(stream).await;
                });
            }
        });
        impostor
    }

    /// From now on it says that it belongs to this cluster.
    pub fn joins(&self, cluster: u64) {
        self.shared.lock().unwrap().cluster = format!("{cluster:x}");
    }

    /// From now on it says that it runs a release before 2.0.0.
    pub fn runs_an_old_release(&self) {
        self.shared.lock().unwrap().capability = Some("lease-batches");
    }

    /// From now on it says that it runs etcd, so its name is open.
    pub fn runs_etcd(&self) {
        self.shared.lock().unwrap().capability = Some("");
    }

    /// From now on it answers so on paths that begin like this.
    pub fn answers(&self, path: &'static str, status: &str, body: &[u8]) {
        let mut answer = self.head(status, &format!("content-length: {}", body.len()));
        answer.extend_from_slice(body);
        self.shared.lock().unwrap().answers.insert(path, answer);
    }

    fn head(&self, status: &str, length: &str) -> Vec<u8> {
        let shared = self.shared.lock().unwrap();
        let (cluster, rusd) = (&shared.cluster, shared.capability.unwrap_or("lease-terms"));
        let rusd = match rusd {
            "" => String::new(),
            name => format!("x-rusd-peer: 1; capabilities={name}\r\n"),
        };
        format!(
            "HTTP/1.1 {status}\r\n{length}\r\nx-etcd-cluster-id: {cluster}\r\nx-server-version: 3.7.1\r\n{rusd}\r\n"
        )
        .into_bytes()
    }

    /// Writes this on every stream of a kind.
    pub fn says(&self, kind: &'static str, frame: Frame) {
        assert!(self.frames.send((kind, frame)).is_ok(), "nobody listens");
    }

    /// How often such a path was asked for.
    pub fn asked(&self, path: &str) -> usize {
        let shared = self.shared.lock().unwrap();
        shared.asked.get(path).copied().unwrap_or_default()
    }

    /// Waits until such a path has been asked for so often.
    pub async fn is_asked(&self, path: &str, times: usize) {
        let deadline = Instant::now() + super::PATIENCE;
        while self.asked(path) < times {
            assert!(
                Instant::now() < deadline,
                "{path} is not asked for {times} times: {:?}",
                self.shared.lock().unwrap().asked
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        while !bytes.ends_with(b"\r\n\r\n") && !bytes.windows(4).any(|end| end == b"\r\n\r\n") {
            if stream.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
        }
        let head = String::from_utf8_lossy(&bytes).into_owned();
        let path = head.split(' ').nth(1).unwrap_or_default();
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        let (answer, known) = {
            let mut shared = self.shared.lock().unwrap();
            let short = parts[..parts.len().min(2)].join("/");
            *shared.asked.entry(format!("/{short}")).or_default() += 1;
            let mut answers = shared.answers.iter();
            let answer = answers.find(|(begins, _)| path.starts_with(**begins));
            (answer.map(|(_, answer)| answer.clone()), parts)
        };
        match (answer, &known[..]) {
            (Some(answer), _) => stream.write_all(&answer).await,
            (None, ["raft", "stream", kind, _]) => {
                let to = head
                    .lines()
                    .find_map(|line| line.strip_prefix("x-server-from: "));
                let to = u64::from_str_radix(to.unwrap_or_default(), 16).unwrap_or_default();
                self.talk(stream, kind, to).await
            }
            (None, _) => stream.write_all(&self.nonsense()).await,
        }
    }

    fn nonsense(&self) -> Vec<u8> {
        let mut answer = self.head("200 OK", "content-length: 9");
        answer.extend_from_slice(b"\x00[{\"\xff\x07}}]");
        answer
    }

    /// Writes on a stream for as long as it is read.
    async fn talk(&self, mut stream: TcpStream, kind: &str, to: u64) -> io::Result<()> {
        let mut frames = self.frames.subscribe();
        stream
            .write_all(&self.head("200 OK", "transfer-encoding: chunked"))
            .await?;
        let alive: &[u8] = match kind {
            "message" => &[0, 0, 0, 0, 0, 0, 0, 2, 8, 8],
            _ => &[0],
        };
        let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
        let mut ignored = [0; 64];
        loop {
            let frame = tokio::select! {
                _ = heartbeat.tick() => alive.to_vec(),
                // Whoever has heard enough closes the connection.
                read = stream.read(&mut ignored) => match read? {
                    0 => return Ok(()),
                    _ => continue,
                },
                frame = frames.recv() => match frame {
                    Ok((of, frame)) if of == kind => frame(to),
                    _ => continue,
                },
            };
            let mut chunk = BytesMut::new();
            chunk.put_slice(format!("{:x}\r\n", frame.len()).as_bytes());
            chunk.put_slice(&frame);
            chunk.put_slice(b"\r\n");
            stream.write_all(&chunk).await?;
        }
    }
}
