//! Both ends of the start gate's questions. `rusd_members::start_gate` decides.
//!
//! The gate asks `GET /members` with the header `x-rusd-start`. A running member of any release, and etcd, ignore the
//! header and list their members. A process whose member does not run yet responds at once, with its standing in the
//! same header.

use super::join::{self, Found};
use super::responses::PeerBody;
use super::{dial, greeting, handshake, hello};
use bytes::Bytes;
use futures_util::future::join_all;
use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use rusd_messages::start_gate::{Answer, CALLERS_MAX, Running};
use rusd_messages::{ClusterId, MemberId};
use rusd_net::tls::Connector;
use rusd_settings::{EtcdUrl, Urls};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const HEADER: HeaderName = HeaderName::from_static("x-rusd-start");
/// For a connection, and again for its response. Members that do not run yet may be silent for longer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// For the linearizable read that shows a leader. It outlasts an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The most URLs of one caller that are asked.
const URLS_MAX: usize = 8;

/// What a process has, before its member runs.
#[derive(Clone, Copy, Debug, Default)]
pub enum Standing {
    /// The member has no data.
    Empty,
    /// It is still opening its data.
    #[default]
    Opening,
    /// With the cluster ID and the fingerprint.
    Restored(ClusterId, u64),
}

impl Standing {
    fn text(self) -> String {
        match self {
            Self::Empty => "empty".to_owned(),
            Self::Opening => "opening".to_owned(),
            Self::Restored(cluster, fingerprint) => format!("restored {cluster} {fingerprint:x}"),
        }
    }
}

fn parse_standing(text: &str) -> Option<Answer> {
    let hex = |it| u64::from_str_radix(it, 16).ok();
    Some(match text.split(' ').collect::<Vec<_>>()[..] {
        ["empty"] => Answer::Empty,
        ["restored", cluster, fingerprint] => {
            Answer::Restored(ClusterId(hex(cluster)?), hex(fingerprint)?)
        }
        _ => Answer::Opening,
    })
}

/// Makes a process whose member does not run yet respond to a request at once.
pub(super) fn ask_at_once(headers: &mut HeaderMap) {
    headers.insert(HEADER, HeaderValue::from_static("key"));
}

/// A request that a running member has sent to this port.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub cluster: ClusterId,
    /// False if a stale DNS record may have led it here.
    pub is_at_own_url: bool,
    pub addressee: Option<MemberId>,
}

/// The peer port before the member runs.
#[derive(Debug)]
pub struct EarlyPort {
    own: Urls,
    /// Tells this process's own question, which a list with another name for this member leads here.
    process: HeaderValue,
    /// The headers with this process's key and incarnation, once it has them.
    identity: Mutex<HeaderMap>,
    /// The standing, and the calls since they were last taken, by the peer URLs of their senders.
    state: Mutex<(Standing, BTreeMap<String, Call>)>,
}

impl EarlyPort {
    /// `own` are the advertised peer URLs.
    pub fn new(own: Urls) -> Self {
        Self {
            own,
            process: rand::random::<u64>().into(),
            identity: Mutex::default(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, (Standing, BTreeMap<String, Call>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes what callers are told.
    pub fn set_standing(&self, standing: Standing) {
        self.state().0 = standing;
    }

    /// Shows this process to the peers that call back. Call it before the first signed request.
    pub fn show(&self, own: &handshake::Identity) {
        *self.identity() = own.of_response();
    }

    fn identity(&self) -> MutexGuard<'_, HeaderMap> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the calls that have arrived since the last time.
    pub fn take_calls(&self) -> BTreeMap<String, Call> {
        std::mem::take(&mut self.state().1)
    }

    /// Records a member's request, which then waits for the node. Responds only to the question of another gate.
    pub fn receive(&self, headers: &HeaderMap) -> Option<Response<PeerBody>> {
        let Some(asker) = headers.get(HEADER) else {
            self.record(headers);
            return None;
        };
        let standing = match asker == self.process {
            true => Standing::Empty,
            false => self.state().0,
        };
        let mut response = greeting::not_started();
        let value = HeaderValue::try_from(standing.text()).ok()?;
        response.headers_mut().insert(HEADER, value);
        response.headers_mut().extend(self.identity().clone());
        Some(response)
    }

    fn record(&self, headers: &HeaderMap) {
        let Some(cluster) = handshake::sender(headers).and(handshake::cluster(headers)) else {
            return;
        };
        let host = headers.get(HOST).and_then(|it| it.to_str().ok());
        let call = Call {
            cluster,
            is_at_own_url: (self.own.iter()).any(|it| host == Some(it.authority().as_str())),
            addressee: handshake::addressee(headers),
        };
        // A caller that advertises one of this member's URLs cannot be asked there.
        let urls = handshake::peer_urls(headers).into_iter().take(URLS_MAX);
        let urls = urls.filter_map(|it| it.parse::<EtcdUrl>().ok());
        let urls: Vec<_> = urls
            .filter(|it| self.own.iter().all(|own| own != it))
            .collect();
        let urls = Urls::from(urls).to_strings().join(",");
        let calls = &mut self.state().1;
        if calls.len() < CALLERS_MAX {
            calls.insert(urls, call);
        }
    }

    /// Asks the process at these URLs, which are joined by commas. `own` is the ID that this member would have,
    /// and `name` its name. Also returns the member list of a running one.
    pub async fn ask(
        &self,
        connector: &Connector,
        urls: &str,
        (own, name): (Option<MemberId>, &str),
        needs_leader: impl Fn(&Running) -> bool,
    ) -> (Answer, Option<Found>) {
        let urls: Urls = urls.parse().unwrap_or_default();
        let own_urls = self.own.to_strings();
        let headers = HeaderMap::from_iter([(HEADER, self.process.clone())]);
        let question = |url| join::request(connector, url, headers.clone(), TIMEOUT);
        let responses = join_all(urls.iter().map(question)).await;
        for (url, response) in urls.iter().zip(responses) {
            let Ok(response) = response else { continue };
            if let Some(standing) = response.1.get(HEADER) {
                let answer = standing.to_str().ok().and_then(parse_standing);
                return (answer.unwrap_or(Answer::Opening), None);
            }
            let claims = hello::claims(&response.1).unwrap_or_default();
            let Ok(found) = join::read(response) else {
                continue;
            };
            let mut started = found.members.iter().filter(|it| !it.client_urls.is_empty());
            let mut running = Running {
                cluster: found.cluster,
                fingerprint: claims.fingerprint,
                is_established: started.clone().next().is_some(),
                knows_candidate: started.any(|it| Some(MemberId(it.id)) == own),
                lists_candidate: found.members.iter().any(|it| {
                    it.name == name || it.peer_urls.iter().any(|url| own_urls.contains(url))
                }),
                has_leader: false,
            };
            running.has_leader = needs_leader(&running) && has_leader(connector, url).await;
            return (Answer::Running(running), Some(found));
        }
        (Answer::Silent, None)
    }
}

/// etcd and rusd both answer this route with a linearizable read (PP-40).
async fn has_leader(connector: &Connector, url: &EtcdUrl) -> bool {
    let path = "/downgrade/enabled";
    let response = dial::get(connector, url, path, Bytes::new(), LEADER_TIMEOUT).await;
    response.is_ok_and(|it| it.0 == StatusCode::OK)
}
