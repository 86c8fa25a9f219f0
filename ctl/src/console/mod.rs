//! `rusdctl console`: the web console on loopback, for a cluster that a browser cannot reach itself.
//!
//! ```text
//!   browser --> routes (Host, Origin, session) --> calls (--read-only) --> upstream (login, failover) --> gRPC
//!                                                                      +-> insight (doctor, samples of etcd)
//! ```
//!
//! Everything runs on one thread.

mod calls;
mod codec;
mod insight;
mod routes;
mod sessions;
mod upstream;

use crate::Result;
use crate::cli::Settings;
use clap::{Arg, ArgAction, ArgMatches, Command};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::RefCell;
use std::convert::Infallible;
use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::{LocalSet, spawn_local};

/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 128;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub fn command() -> Command {
    let listen = Arg::new("listen")
        .long("listen")
        .value_name("IP:PORT")
        .default_value("127.0.0.1:0")
        .value_parser(loopback)
        .help("Loopback address to serve on. Port 0 selects a free port");
    let read_only = Arg::new("read-only")
        .long("read-only")
        .action(ArgAction::SetTrue)
        .help("Refuse every call that writes");
    Command::new("console")
        .about("Serves the web console on this machine, and forwards its calls with your certificates and login")
        .args([listen, read_only])
}

fn loopback(text: &str) -> Result<SocketAddr> {
    let address = text.parse::<SocketAddr>().ok();
    let remedy = "use a loopback address such as 127.0.0.1:8080, and forward the port with SSH to reach it remotely";
    address
        .filter(|it| it.ip().is_loopback())
        .ok_or_else(|| remedy.into())
}

struct Console {
    address: SocketAddr,
    read_only: bool,
    sessions: RefCell<sessions::Sessions>,
    upstream: upstream::Upstream,
    insight: insight::Insight,
}

impl Console {
    /// Prints the URL with the token that has not been used yet.
    fn announce(&self) {
        let token = self.sessions.borrow().token().to_owned();
        let line = format!("Console: http://{}/ui/?token={token}", self.address);
        // The open sessions go on if standard output is closed.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}

/// Serves until the process is interrupted.
pub fn run(settings: Settings, args: &ArgMatches) -> Result<Infallible> {
    let address = *args
        .get_one::<SocketAddr>("listen")
        .ok_or("--listen is missing")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let ended = LocalSet::new().block_on(
        &runtime,
        serve(settings, address, args.get_flag("read-only")),
    );
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    ended
}

async fn serve(settings: Settings, address: SocketAddr, read_only: bool) -> Result<Infallible> {
    let unusable = |error| format!("--listen: cannot listen on {address}: {error}");
    let listener = TcpListener::bind(address).await.map_err(unusable)?;
    let console = Rc::new(Console {
        address: listener.local_addr().map_err(unusable)?,
        read_only,
        sessions: RefCell::new(sessions::Sessions::new()),
        upstream: upstream::Upstream::connect(settings).await?,
        insight: insight::Insight::default(),
    });
    console.announce();
    eprintln!(
        "Each URL works once. A new one is printed when it has been used. Press Ctrl-C to stop."
    );
    let sampler = console.clone();
    spawn_local(async move { sampler.insight.keep_sampling(&sampler.upstream).await });
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = places.clone().acquire_owned().await;
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let console = console.clone();
        let respond = service_fn(move |request| {
            let console = console.clone();
            async move { Ok::<_, Infallible>(console.respond(request).await) }
        });
        // With a timer, hyper closes a connection that sends no request for 30 s.
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .serve_connection(TokioIo::new(stream), respond);
        spawn_local(async move {
            let _closed_by_the_browser = connection.await;
            drop(place);
        });
    }
}
