//! Members tell each other which backup archives they have had. A new member cannot otherwise tell a new location from
//! a file system that is not mounted.

use super::peers::Peers;
use super::remote::Remote;
use super::responses::{PeerBody, json};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use rusd_messages::MemberId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

/// The response is a JSON array of the checksums of URLs.
pub(super) const PATH: &str = "/rusd/archives";
const TIMEOUT: Duration = Duration::from_secs(2);

/// The link between the backup and the peer port.
#[derive(Debug, Default)]
pub struct Archives {
    own: Mutex<Vec<u32>>,
    /// An archive that a peer has had. It still counts when that peer is down.
    heard: OnceLock<u32>,
    peers: OnceLock<(Weak<Peers>, Handle)>,
}

impl Archives {
    /// Call it in the runtime of the peer connections.
    pub fn connect(self: &Arc<Self>, peers: &Arc<Peers>) {
        self.peers
            .get_or_init(|| (Arc::downgrade(peers), Handle::current()));
        peers.archives.get_or_init(|| self.clone());
    }

    /// Sets those that this member has had.
    pub fn publish(&self, own: &[u32]) {
        *self.own.lock().unwrap_or_else(PoisonError::into_inner) = own.to_vec();
    }

    /// Whether another member has had this archive. None if too few have responded. It blocks for the responses.
    pub fn peer_had(&self, archive: u32) -> Option<bool> {
        if self.heard.get().is_none() && self.ask(archive)? {
            self.heard.get_or_init(|| archive);
        }
        Some(self.heard.get() == Some(&archive))
    }

    fn ask(&self, archive: u32) -> Option<bool> {
        let (peers, runtime) = self.peers.get()?;
        let peers = peers.upgrade()?;
        let (own, published) = (
            peers.shared().identity.member,
            peers.shared().published.load_full(),
        );
        let connected = peers.shared().connections.all();
        let (sender, responses) = flume::bounded(connected.len());
        let mut known = BTreeMap::from([(own, Some(false))]);
        for (id, connection) in connected {
            known.insert(id, connection.is_etcd.then_some(false));
            if let Some(remote) = peers.remote(id).filter(|_| !connection.is_etcd) {
                let sender = sender.clone();
                runtime.spawn(async move {
                    let _has_capacity = sender.try_send((id, had(&remote, archive).await));
                });
            }
        }
        drop((sender, peers));
        known.extend(responses);
        let voters = published.members.iter().filter(|it| !it.is_learner);
        conclude(&known, &Vec::from_iter(voters.map(|it| MemberId(it.id))))
    }
}

async fn had(remote: &Remote, archive: u32) -> Option<bool> {
    let request = remote.ask(Method::GET, PATH, Bytes::new());
    match tokio::time::timeout(TIMEOUT, request).await.ok()?.ok()? {
        (StatusCode::OK, body) => Some(
            serde_json::from_slice::<Vec<u32>>(&body)
                .ok()?
                .contains(&archive),
        ),
        _ => None,
    }
}

/// `known` has this member and the connected ones. A minority that is down must not prevent a cluster's first backup.
fn conclude(known: &BTreeMap<MemberId, Option<bool>>, voters: &[MemberId]) -> Option<bool> {
    if known.values().any(|it| *it == Some(true)) {
        return Some(true);
    }
    let asked = voters.iter().filter(|it| known.contains_key(it)).count();
    (asked > voters.len() / 2 && known.values().all(Option::is_some)).then_some(false)
}

/// Responds to another member.
pub(super) fn report(peers: &Peers) -> Response<PeerBody> {
    let own = peers.archives.get().map(|it| {
        it.own
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    });
    json(serde_json::Value::from(own.unwrap_or_default()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_does_not_show_that_there_was_no_archive() {
        let (yes, no) = (Some(true), Some(false));
        for (responses, voters, expected) in [
            (&[no][..], 1, no),
            (&[no, no], 3, no),
            (&[no, None, yes], 3, yes),
            (&[no, no, None], 3, None),
            (&[no], 2, None),
            (&[no], 0, None),
        ] {
            let known = (1..).map(MemberId).zip(responses.iter().copied()).collect();
            let voters = Vec::from_iter((1..=voters).map(MemberId));
            assert_eq!(conclude(&known, &voters), expected, "{responses:?}");
        }
    }
}
