//! Connects to the first address of a host that accepts the connection (RFC 8305).
//!
//! hyper's connector races only the two address families, and tries the addresses of one family in turn.

use super::lookup;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

/// The head start that an address gets over the next one, at most.
const HEAD_START_MAX: Duration = Duration::from_millis(250);
/// The last attempt starts within this time, which is below every default dial timeout.
const LAST_START_MAX: Duration = Duration::from_millis(500);
/// Addresses that are tried. Each attempt takes a file descriptor.
const ADDRESSES_MAX: usize = 32;

/// Connects to a host, from the address `local` if one is given. The caller bounds the time.
pub async fn connect(host: &str, port: u16, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut addresses = lookup(host, port).await?;
    if let Some(local) = local {
        addresses.retain(|address| address.is_ipv4() == local.is_ipv4());
        if addresses.is_empty() {
            return Err(io::Error::other(format!(
                "{host} has no address of the same family as the local address {local}: correct \
                 --initial-advertise-peer-urls, or switch the feature gate SetMemberLocalAddr off"
            )));
        }
    }
    addresses.truncate(ADDRESSES_MAX);
    race(addresses, |address| connect_to(address, local)).await
}

async fn connect_to(address: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(local) = local {
        socket.bind(SocketAddr::new(local, 0)).map_err(|error| {
            let text = format!("cannot dial from {local} (SetMemberLocalAddr): {error}");
            io::Error::new(error.kind(), text)
        })?;
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Starts the next attempt when the previous one has failed or has used up its head start. Returns the first success,
/// or the last error.
async fn race<T, F>(addresses: Vec<SocketAddr>, attempt: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let gaps = u32::try_from(addresses.len().saturating_sub(1)).unwrap_or(u32::MAX);
    let head_start = HEAD_START_MAX.min(LAST_START_MAX / gaps.max(1));
    let mut waiting = addresses.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = io::Error::other("the host has no address");
    loop {
        running.extend(waiting.next().map(&attempt));
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = tokio::time::sleep(head_start), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    const DEAD: u16 = 1;
    const REFUSES: u16 = 2;
    const ACCEPTS: u16 = 3;

    /// Races addresses whose ports say how they behave. Returns the outcome and the time on the paused clock.
    async fn raced(ports: &[u16]) -> (io::Result<()>, Duration) {
        let addresses = ports.iter().map(|port| ([127, 0, 0, 1], *port).into());
        let attempt = async |address: SocketAddr| match address.port() {
            DEAD => std::future::pending().await,
            REFUSES => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => Ok(()),
        };
        let started = Instant::now();
        let outcome = timeout(Duration::from_secs(1), race(addresses.collect(), attempt)).await;
        (outcome.unwrap(), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn dead_addresses_do_not_hide_a_live_one() {
        let many = [vec![DEAD; ADDRESSES_MAX - 1], vec![ACCEPTS]].concat();
        for ports in [&[DEAD, ACCEPTS][..], &[DEAD, REFUSES, DEAD, ACCEPTS], &many] {
            assert!(raced(ports).await.0.is_ok(), "{ports:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_starts_the_next_attempt_at_once() {
        let (outcome, took) = raced(&[REFUSES, REFUSES, ACCEPTS]).await;
        assert_eq!((outcome.is_ok(), took), (true, Duration::ZERO));
        let (outcome, _) = raced(&[REFUSES, REFUSES]).await;
        assert_eq!(
            outcome.unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    /// Only Linux has 127.0.0.2 by default.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_connection_comes_from_the_local_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let local = IpAddr::from([127, 0, 0, 2]);
        let _stream = connect("127.0.0.1", port, Some(local)).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), local);
        let error = connect("::1", port, Some(local)).await.unwrap_err();
        assert!(error.to_string().contains("SetMemberLocalAddr"), "{error}");
    }
}
