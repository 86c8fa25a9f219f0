//! Verifies the certificates of open connections again after a CA bundle or a revocation list has changed.
//!
//! One thread polls the files while there are such connections. It is not a task, because it may parse a large list.

use super::Stream;
use super::credentials::Credentials;
use super::revocable::{Revocable, Revoker};
use super::verifier::Trust;
use rusd_x509::{Certificate, Role};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tracing::warn;

/// A connection closes at its second failure in a row, so within two of these.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The connections that the thread has not seen yet. None while the thread does not run.
static ARRIVALS: Mutex<Option<Vec<Connection>>> = Mutex::new(None);

type Chain = Vec<CertificateDer<'static>>;

/// What the other end of a handshake is verified against.
pub(super) struct Handshake {
    credentials: Arc<Credentials>,
    /// The last version of the files that has accepted the certificate.
    trust: Trust,
    role: Role,
    time: UnixTime,
}

struct Connection {
    handshake: Handshake,
    chain: Arc<Chain>,
    remote: String,
    revoker: Weak<Revoker>,
    failed_last_poll: bool,
}

impl Handshake {
    /// `role` is that of the other end.
    pub(super) fn begin(credentials: &Arc<Credentials>, trust: Trust, role: Role) -> Self {
        Self {
            credentials: credentials.clone(),
            trust,
            role,
            time: UnixTime::now(),
        }
    }

    /// Makes the stream of a completed handshake fail once `chain` is no longer trusted.
    pub(super) fn follow(
        self,
        chain: Chain,
        remote: String,
        stream: impl Stream,
    ) -> io::Result<Box<dyn Stream>> {
        if !self.credentials.can_revoke() {
            return Ok(Box::new(stream));
        }
        let revoker = Arc::default();
        let connection = Connection {
            handshake: self,
            chain: chain.into(),
            remote,
            revoker: Arc::downgrade(&revoker),
            failed_last_poll: false,
        };
        let mut arrivals = arrivals();
        if arrivals.is_none() {
            std::thread::Builder::new()
                .name("tls-recheck".to_owned())
                .spawn(run)?;
        }
        arrivals.get_or_insert_default().push(connection);
        Ok(Box::new(Revocable { stream, revoker }))
    }
}

fn arrivals() -> MutexGuard<'static, Option<Vec<Connection>>> {
    ARRIVALS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run() {
    let mut open = Vec::new();
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let mut arrivals = arrivals();
        open.append(arrivals.get_or_insert_default());
        if open.is_empty() {
            *arrivals = None;
            return;
        }
        drop(arrivals);
        poll(&mut open);
    }
}

/// The files of one end as they are in this poll, and the verdict for each chain. Many connections share a chain.
struct Verdicts {
    trust: Trust,
    of_chains: HashMap<Arc<Chain>, Verdict>,
}

struct Verdict {
    outcome: Result<(), CertificateError>,
    /// The remote ends of the connections that it has closed.
    closed: Vec<String>,
}

/// Revokes the connections that fail for the second time, and forgets those that are closed.
fn poll(open: &mut Vec<Connection>) {
    let mut ends: HashMap<usize, Verdicts> = HashMap::new();
    // `open` keeps all credentials alive until `retain`, so their addresses identify them.
    for connection in open.iter_mut() {
        let Some(revoker) = connection.revoker.upgrade() else {
            continue;
        };
        let credentials = &connection.handshake.credentials;
        let end = ends
            .entry(Arc::as_ptr(credentials).addr())
            .or_insert_with(|| Verdicts {
                trust: credentials.trust(),
                of_chains: HashMap::new(),
            });
        if end.trust.is_same_version(&connection.handshake.trust) {
            continue;
        }
        let verdict = end
            .of_chains
            .entry(connection.chain.clone())
            .or_insert_with(|| Verdict {
                outcome: connection.verify(&end.trust),
                closed: Vec::new(),
            });
        let has_failed = verdict.outcome.is_err();
        if !has_failed {
            connection.handshake.trust = end.trust.clone();
        } else if connection.failed_last_poll {
            revoker.revoke();
            connection.revoker = Weak::new();
            verdict.closed.push(std::mem::take(&mut connection.remote));
        }
        // One failure is not enough, because a bundle may be half written.
        connection.failed_last_poll = has_failed;
    }
    open.retain(|it| it.revoker.strong_count() > 0);
    for (chain, verdict) in ends.into_values().flat_map(|end| end.of_chains) {
        verdict.log(&chain);
    }
}

impl Connection {
    /// The time of the handshake counts, because expiry closes nothing: certificates that expire together would end a
    /// quorum. The present time counts too, because a renewed CA may not have been valid then.
    fn verify(&self, trust: &Trust) -> Result<(), CertificateError> {
        let (leaf, intermediates) = self
            .chain
            .split_first()
            .ok_or(CertificateError::BadEncoding)?;
        let at = |time| trust.verify(leaf, intermediates, self.handshake.role, time);
        at(self.handshake.time).or_else(|error| at(UnixTime::now()).map_err(|_| error))
    }
}

impl Verdict {
    fn log(self, chain: &Chain) {
        let (Err(error), Some(remote)) = (self.outcome, self.closed.first()) else {
            return;
        };
        let leaf = chain.first().and_then(|der| Certificate::parse(der).ok());
        warn!(
            subject = leaf.map(|it| it.subject_text()),
            "remote-addr" = remote,
            connections = self.closed.len(),
            error = rusd_x509::of_certificate(&error).text,
            "closed the connections of a certificate that is no longer trusted"
        );
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
    };
    use rusd_settings::Security;
    use std::ops::Range;
    use tempfile::NamedTempFile;

    const ALWAYS: Range<i32> = 2000..4000;
    /// In 2001.
    const HANDSHAKE: Duration = Duration::from_secs(1_000_000_000);

    type Issuer = CertifiedIssuer<'static, KeyPair>;

    fn parameters(name: &str, years: Range<i32>) -> CertificateParams {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.not_before = date_time_ymd(years.start, 1, 1);
        parameters.not_after = date_time_ymd(years.end, 1, 1);
        parameters
    }

    fn authority(name: &str, years: Range<i32>, key: KeyPair) -> Issuer {
        let mut parameters = parameters(name, years);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(parameters, key).unwrap()
    }

    /// One open connection of a client of `ca`.
    struct Port {
        ca: Issuer,
        bundle: NamedTempFile,
        open: Vec<Connection>,
        _revoker: Arc<Revoker>,
    }

    impl Port {
        fn new(client_years: Range<i32>) -> Self {
            let ca = authority("ca", ALWAYS, KeyPair::generate().unwrap());
            let bundle = NamedTempFile::new().unwrap();
            std::fs::write(&bundle, ca.pem()).unwrap();
            let security = Security {
                trusted_ca_file: Some(bundle.path().into()),
                ..Security::default()
            };
            let credentials = Arc::new(Credentials::load(&security, None, &[]).unwrap());
            let client =
                parameters("client", client_years).signed_by(&KeyPair::generate().unwrap(), &ca);
            let mut handshake = Handshake::begin(&credentials, credentials.trust(), Role::Client);
            handshake.time = UnixTime::since_unix_epoch(HANDSHAKE);
            let revoker = Arc::default();
            let connection = Connection {
                handshake,
                chain: vec![client.unwrap().der().clone()].into(),
                remote: String::new(),
                revoker: Arc::downgrade(&revoker),
                failed_last_poll: false,
            };
            Self {
                ca,
                bundle,
                open: vec![connection],
                _revoker: revoker,
            }
        }

        /// Replaces the bundle, and returns whether the connection is open after each of two polls.
        fn stays_with(&mut self, bundle: &str) -> [bool; 2] {
            [self.polls_with(bundle), self.polls_with(bundle)]
        }

        fn polls_with(&mut self, bundle: &str) -> bool {
            let new = NamedTempFile::new().unwrap();
            std::fs::write(&new, bundle).unwrap();
            new.persist(self.bundle.path()).unwrap();
            poll(&mut self.open);
            !self.open.is_empty()
        }
    }

    fn other_authority() -> String {
        authority("other", ALWAYS, KeyPair::generate().unwrap()).pem()
    }

    #[test]
    fn t_03_a_connection_closes_at_its_second_failure_in_a_row() {
        let (mut port, other) = (Port::new(ALWAYS), other_authority());
        assert!(port.polls_with(&other), "half a bundle");
        assert!(port.polls_with(&(other.clone() + &port.ca.pem())));
        assert_eq!(port.stays_with(&other), [true, false]);
    }

    #[test]
    fn t_03_an_expired_certificate_keeps_its_connection_until_its_ca_is_removed() {
        let (mut port, other) = (Port::new(2000..2002), other_authority());
        assert_eq!(port.stays_with(&(port.ca.pem() + &other)), [true, true]);
        assert_eq!(port.stays_with(&other), [true, false]);
    }

    #[test]
    fn t_03_a_renewed_ca_and_an_invalid_bundle_close_nothing() {
        let mut port = Port::new(ALWAYS);
        let key = KeyPair::from_pem(&port.ca.key().serialize_pem()).unwrap();
        assert_eq!(
            port.stays_with(&authority("ca", 2002..4000, key).pem()),
            [true, true]
        );
        assert_eq!(port.stays_with(""), [true, true]);
    }
}
