//! Tells the service manager how far the process is (O-12): `Type=notify` of systemd.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tracing::{info, warn};

/// Names the socket of the service manager: a path, or `@` and an abstract name.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// How long a service manager that does not read may hold up the caller.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// How far the process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    /// It serves.
    Ready,
    /// It stops.
    Stopping,
}

impl ServiceState {
    fn message(self) -> &'static str {
        match self {
            Self::Ready => "READY=1",
            Self::Stopping => "STOPPING=1",
        }
    }
}

/// Tells the service manager, if it wants to know. That it cannot be told is no reason not to serve.
pub fn notify_service_manager(state: ServiceState) {
    let Some(socket) = std::env::var_os(SOCKET_VARIABLE).filter(|name| !name.is_empty()) else {
        return;
    };
    let message = state.message();
    match send(&socket, message) {
        Ok(()) => info!(state = message, "successfully notified init daemon"),
        Err(error) => warn!(
            %error,
            state = message,
            NOTIFY_SOCKET = %socket.to_string_lossy(),
            "failed to notify systemd"
        ),
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = address(socket)?;
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.connect_addr(&address)?;
    sender.send(message.as_bytes()).map(drop)
}

fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn received(receiver: &UnixDatagram) -> Vec<u8> {
        let mut message = [0; 64];
        let length = receiver.recv(&mut message).unwrap();
        message[..length].to_vec()
    }

    #[test]
    fn o_12_a_socket_is_a_path_or_an_abstract_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), "READY=1").unwrap();
        assert_eq!(received(&receiver), b"READY=1");
        #[cfg(target_os = "linux")]
        {
            let name = format!("@{}", path.display());
            let address = address(name.as_ref()).unwrap();
            let receiver = UnixDatagram::bind_addr(&address).unwrap();
            send(name.as_ref(), "STOPPING=1").unwrap();
            assert_eq!(received(&receiver), b"STOPPING=1");
        }
    }

    #[test]
    fn o_12_a_socket_that_nobody_reads_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("nobody");
        assert!(send(path.as_os_str(), "READY=1").is_err());
        let too_long = "x".repeat(500);
        assert!(send(too_long.as_ref(), "READY=1").is_err());
    }
}
