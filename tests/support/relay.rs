//! The network between members, so that a test can break it. Members advertise the relay's addresses, one for each; the
//! first request of a connection says who dials, and from then on the relay knows between whom its bytes go.
//!
//! Each direction of each pair of members is open, held or cut on its own, whoever dialled: what one member says to
//! another travels on connections of both. A request without a sender, such as one for the list of members, arrives
//! unless the member that it is for is isolated.

use bytes::BytesMut;
use rusd_proto::derived_ids::member_id;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};

/// Connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 512;
/// The head of a request is shorter.
const HEAD_BYTES_MAX: usize = 8192;
/// Read at a time.
const READ_BYTES: usize = 65536;

/// What happens to what one member sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// It arrives.
    Open,
    /// It waits, and arrives when the flow is open again.
    Held,
    /// It is gone. A connection that lost something breaks when the flow is open again.
    Cut,
}

/// By sender and receiver.
type Flows = Vec<Vec<Flow>>;

/// See the module. It has a thread of its own, so that a test may block.
pub struct Relay {
    runtime: Option<Runtime>,
    flows: watch::Sender<Flows>,
    listening: Vec<JoinHandle<()>>,
    /// What the members are to advertise.
    pub urls: Vec<String>,
}

/// What all connections share.
struct Network {
    /// Where each member listens.
    ports: Vec<u16>,
    /// What each calls itself.
    ids: Vec<String>,
    flows: watch::Receiver<Flows>,
}

impl Relay {
    /// Stands before members who listen on these ports of loopback.
    pub fn start(ports: &[u16]) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("relay")
            .enable_all()
            .build()
            .unwrap();
        let listeners: Vec<std::net::TcpListener> = ports
            .iter()
            .map(|_| std::net::TcpListener::bind("127.0.0.1:0").unwrap())
            .collect();
        let url =
            |listener: &std::net::TcpListener| format!("http://{}", listener.local_addr().unwrap());
        let urls: Vec<String> = listeners.iter().map(url).collect();
        let (flows, receiver) = watch::channel(vec![vec![Flow::Open; ports.len()]; ports.len()]);
        let network = Arc::new(Network {
            ports: ports.to_vec(),
            ids: urls
                .iter()
                .map(|url| member_id(&[url], "etcd-cluster", None).to_string())
                .collect(),
            flows: receiver,
        });
        let mut listening = Vec::new();
        for (to, listener) in listeners.into_iter().enumerate() {
            listener.set_nonblocking(true).unwrap();
            listening.push(runtime.spawn(network.clone().listen(listener, to)));
        }
        Self {
            runtime: Some(runtime),
            flows,
            listening,
            urls,
        }
    }

    /// Changes what happens to what each of `from` sends to each of `to`.
    pub fn set(&self, from: &[usize], to: &[usize], flow: Flow) {
        self.flows.send_modify(|flows| {
            for &from in from {
                for &to in to {
                    flows[from][to] = flow;
                }
            }
        });
    }

    /// Changes it in both directions.
    pub fn set_between(&self, these: &[usize], those: &[usize], flow: Flow) {
        self.set(these, those, flow);
        self.set(those, these, flow);
    }

    /// Changes it for all that this member sends and is sent, also by those who do not say who they are.
    pub fn isolate(&self, member: usize, flow: Flow) {
        let all: Vec<usize> = (0..self.urls.len()).collect();
        self.set_between(&[member], &all, flow);
    }

    /// Closes the connections to a member, and refuses new ones for good. Those that it has dialled stay.
    pub fn close_port(&self, member: usize) {
        self.listening[member].abort();
    }

    /// Lets everything pass again.
    pub fn heal(&self) {
        self.flows.send_modify(|flows| {
            for row in flows {
                row.fill(Flow::Open);
            }
        });
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // Waiting for it is not allowed in a test that is itself a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Network {
    async fn listen(self: Arc<Self>, listener: std::net::TcpListener, to: usize) {
        let listener = TcpListener::from_std(listener).unwrap();
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut connections = JoinSet::new();
        while let Ok(permit) = room.clone().acquire_owned().await {
            let Ok((dialler, _)) = listener.accept().await else {
                return connections.detach_all();
            };
            while connections.try_join_next().is_some() {}
            let network = self.clone();
            connections.spawn(async move {
                // However it ends, both sides see it, and that is all there is to tell.
                let _ended = network.connect(dialler, to).await;
                drop(permit);
            });
        }
    }

    /// Carries a connection until one side ends it.
    async fn connect(&self, mut dialler: TcpStream, to: usize) -> io::Result<()> {
        let head = head(&mut dialler).await?;
        let from = self.sender(&head).unwrap_or(to);
        let mut dialled = TcpStream::connect(("127.0.0.1", self.ports[to])).await?;
        dialler.set_nodelay(true)?;
        dialled.set_nodelay(true)?;
        let (dialler_says, dialler_hears) = dialler.split();
        let (dialled_says, dialled_hears) = dialled.split();
        tokio::select! {
            ended = self.carry(from, to, head, dialler_says, dialled_hears) => ended,
            ended = self.carry(to, from, BytesMut::new(), dialled_says, dialler_hears) => ended,
        }
    }

    /// Who sends a request, by its own word.
    fn sender(&self, head: &[u8]) -> Option<usize> {
        // Behind the head there may be the beginning of a body, which is no text.
        let head = String::from_utf8_lossy(head);
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        let (_, id) = headers.find(|(name, _)| name.eq_ignore_ascii_case("x-server-from"))?;
        self.ids.iter().position(|known| known == id.trim())
    }

    /// Carries bytes from one member to another; `bytes` come first.
    async fn carry(
        &self,
        from: usize,
        to: usize,
        mut bytes: BytesMut,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut flows = self.flows.clone();
        let mut has_lost = false;
        loop {
            let flow = flows.borrow_and_update()[from][to];
            match flow {
                Flow::Held => {
                    flows.changed().await.map_err(io::Error::other)?;
                    continue;
                }
                Flow::Open if has_lost => return Ok(()),
                Flow::Open => writer.write_all(&bytes).await?,
                Flow::Cut => has_lost |= !bytes.is_empty(),
            }
            bytes.clear();
            bytes.reserve(READ_BYTES);
            tokio::select! {
                changed = flows.changed() => changed.map_err(io::Error::other)?,
                read = reader.read_buf(&mut bytes) => if read? == 0 {
                    return Ok(());
                },
            }
        }
    }
}

/// Reads until the head of the first request is complete.
async fn head(stream: &mut TcpStream) -> io::Result<BytesMut> {
    let mut head = BytesMut::with_capacity(HEAD_BYTES_MAX);
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        if head.len() >= HEAD_BYTES_MAX || stream.read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(head)
}
