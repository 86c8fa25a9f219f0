//! The TLS handshakes of one listener: each in its connection's task, and bounded in time and number (T-10).

use super::guests::Guests;
use crate::tls::{Acceptor, Attempt, Reason, Stream};
use crate::{Peer, PeerAddress};
use rusd_messages::Seldom;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tracing::{debug, field, warn};

/// How long a handshake may take (V-12).
const TIMEOUT: Duration = Duration::from_secs(10);
/// Beyond so many, or a quarter of all connections, the oldest handshake has to make room.
const HANDSHAKES_MAX: usize = 1024;
/// How long it then has left to say hello, and to finish: a crowd of honest clients must not push each other out.
const HELLO_GRACE: Duration = Duration::from_millis(20);
const FINISH_GRACE: Duration = Duration::from_secs(1);
/// The first byte of TLS, which no request of HTTP begins with.
const HANDSHAKE_RECORD: u8 = 22;

/// See the module.
#[derive(Debug)]
pub struct Handshakes {
    acceptor: Arc<Acceptor>,
    takes_plain_text: bool,
    pending: Arc<Guests>,
    told: Seldom,
}

impl Handshakes {
    /// For a listener that has room for so many connections, and may serve plain text too (P-03).
    pub fn new(acceptor: Arc<Acceptor>, takes_plain_text: bool, connections_max: usize) -> Self {
        Self {
            acceptor,
            takes_plain_text,
            pending: Guests::new((connections_max / 4).clamp(1, HANDSHAKES_MAX)),
            told: Seldom::default(),
        }
    }

    /// The connection to serve; None if it is rejected, which is logged.
    pub(super) async fn admit(
        &self,
        stream: Box<dyn Stream>,
        peer: &mut Peer,
        is_held: bool,
    ) -> Option<Box<dyn Stream>> {
        let (guest, attempt) = (self.pending.enter(), Arc::new(Attempt::new(is_held)));
        let crowded_out = async {
            guest.leaves().await;
            tokio::time::sleep(HELLO_GRACE).await;
            if attempt.server_name().is_some() {
                tokio::time::sleep(FINISH_GRACE).await;
            }
        };
        let (class, error) = tokio::select! {
            biased;
            done = self.handshake(stream, peer, &attempt) => match done {
                Ok(stream) => return Some(stream),
                Err(error) => (None, error),
            },
            () = crowded_out => (Some("crowded"), io::Error::other("too many TLS handshakes are unfinished")),
            () = tokio::time::sleep(TIMEOUT) => (Some("slow"), io::Error::other("the TLS handshake takes too long")),
        };
        self.log_rejection(&peer.address, &attempt, class, &error);
        None
    }

    /// The message and the fields are etcd's. `times` counts the rejections of this class since its last line.
    fn log_rejection(
        &self,
        remote: &PeerAddress,
        attempt: &Attempt,
        class: Option<&'static str>,
        error: &io::Error,
    ) {
        let (endpoint, reason) = (self.acceptor.endpoint, Reason::of(error));
        let server_name = attempt.server_name().unwrap_or_default();
        if matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
        ) {
            // Probes of load balancers.
            debug!(
                "remote-addr" = %remote,
                "server-name" = server_name,
                error = reason.text,
                "rejected connection on {endpoint} endpoint"
            );
        } else if let Some(times) = self.told.due(class.unwrap_or(reason.class), 1) {
            warn!(
                "remote-addr" = %remote,
                "server-name" = server_name,
                "ip-addresses" = attempt.hosts().map(|hosts| field::debug(&hosts.ip_addresses)),
                "dns-names" = attempt.hosts().map(|hosts| field::debug(&hosts.dns_names)),
                error = reason.text,
                times,
                "rejected connection on {endpoint} endpoint"
            );
        }
    }

    async fn handshake(
        &self,
        mut stream: Box<dyn Stream>,
        peer: &mut Peer,
        attempt: &Arc<Attempt>,
    ) -> io::Result<Box<dyn Stream>> {
        if self.takes_plain_text {
            // Later reads are larger than this buffer, and go past it.
            let mut peeking = BufReader::with_capacity(1, stream);
            let is_plain = peeking.fill_buf().await? != [HANDSHAKE_RECORD];
            stream = Box::new(peeking);
            if is_plain {
                return Ok(stream);
            }
        }
        self.acceptor.handshake(stream, peer, attempt).await
    }
}
