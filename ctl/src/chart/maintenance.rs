//! What the image lacks for work on a volume: a process that only waits, and a way to copy files.

use super::required;
use crate::Result;
use crate::usage::block_on;
use clap::ArgMatches;
use std::fs::File;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Probes are served one at a time, each for at most this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// All pods of a StatefulSet have one command, so each decides for itself.
pub(super) fn idle(args: &ArgMatches) -> Result<()> {
    let (pod, port): (&String, u16) = (required(args, "pod")?, *required(args, "port")?);
    let list = |name| args.get_many::<String>(name).into_iter().flatten();
    if list("pods").any(|it| it == pod) {
        eprintln!("{pod} is in maintenance, and runs no member.");
        let serve = async {
            serve_probes(port)
                .await
                .map_err(|error| format!("cannot serve --port {port}: {error}"))
        };
        return block_on(serve);
    }
    let program: &String = required(args, "COMMAND")?;
    let error = std::process::Command::new(program)
        .args(list("COMMAND").skip(1))
        .exec();
    Err(format!("cannot run {program}: {error}: check the image"))
}

/// Ends at SIGTERM, which the first process of a container would otherwise ignore.
async fn serve_probes(port: u16) -> io::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    // In a pod, the first address also accepts IPv4. The second is for a node without IPv6.
    let addresses: [SocketAddr; 2] = [
        (Ipv6Addr::UNSPECIFIED, port).into(),
        (Ipv4Addr::UNSPECIFIED, port).into(),
    ];
    let listener = TcpListener::bind(&addresses[..]).await?;
    let respond = hyper::service::service_fn(|request: http::Request<hyper::body::Incoming>| {
        let status = if request.uri().path() == "/livez" {
            200
        } else {
            503
        };
        std::future::ready(
            http::Response::builder()
                .status(status)
                .body("in maintenance\n".to_owned()),
        )
    });
    loop {
        let (stream, _) = tokio::select! {
            _ = terminated.recv() => return Ok(()),
            accepted = listener.accept() => accepted?,
        };
        let mut server = hyper::server::conn::http1::Builder::new();
        let connection = server
            .keep_alive(false)
            .serve_connection(hyper_util::rt::TokioIo::new(stream), respond);
        // The prober reports its own failures.
        let _served = tokio::time::timeout(PROBE_TIMEOUT, connection).await;
    }
}

pub(super) fn read(path: &str) -> Result<()> {
    let mut output = io::stdout().lock();
    let copied = File::open(path).and_then(|mut file| io::copy(&mut file, &mut output));
    copied
        .and_then(|_| output.flush())
        .map_err(|error| format!("cannot copy {path} to standard output: {error}"))
}

pub(super) fn write(path: &str) -> Result<String> {
    if Path::new(path).symlink_metadata().is_ok() {
        return Err(format!(
            "cannot create {path}: it exists: choose another path"
        ));
    }
    let copy = |file: &mut File| match io::copy(&mut io::stdin().lock(), file) {
        Ok(0) => Err(io::Error::other(
            "standard input is empty: give -i to kubectl exec",
        )),
        copied => copied,
    };
    let bytes = crate::partial_file::create_new(Path::new(path), copy)
        .map_err(|error| format!("cannot create {path}: {error}"))?;
    Ok(format!("Wrote {bytes} bytes to {path}.\n"))
}
