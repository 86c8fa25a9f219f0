//! Members tell each other which backup archives they have had. A new member cannot otherwise tell a new location from
//! a file system that is not mounted.

use super::peers::Peers;
use super::responses::{PeerBody, json};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

/// The response is a JSON array of the checksums of URLs. Releases through 1.1.0 respond with 404.
pub(super) const PATH: &str = "/rusd/archives";
const TIMEOUT: Duration = Duration::from_secs(2);

/// The link between the backup and the peer port.
#[derive(Debug, Default)]
pub(crate) struct Archives {
    own: Mutex<Vec<u32>>,
    /// An archive that a peer has had. It still counts when that peer is down.
    heard: OnceLock<u32>,
    peers: OnceLock<(Weak<Peers>, Handle)>,
}

impl Archives {
    /// Call it in the runtime of the peer connections.
    pub(crate) fn connect(self: &Arc<Self>, peers: &Arc<Peers>) {
        self.peers
            .get_or_init(|| (Arc::downgrade(peers), Handle::current()));
        peers.archives.get_or_init(|| self.clone());
    }

    /// Sets those that this member has had.
    pub(crate) fn publish(&self, own: &[u32]) {
        *self.own.lock().unwrap_or_else(PoisonError::into_inner) = own.to_vec();
    }

    /// Whether a connected member says that it has had this archive. It blocks for the responses.
    pub(crate) fn peer_had(&self, archive: u32) -> bool {
        if self.heard.get().is_none() && self.ask(archive) == Some(true) {
            self.heard.get_or_init(|| archive);
        }
        self.heard.get() == Some(&archive)
    }

    fn ask(&self, archive: u32) -> Option<bool> {
        let (peers, runtime) = self.peers.get()?;
        let peers = peers.upgrade()?;
        let mut connected = peers.shared().connections.all();
        connected.retain(|_, it| !it.is_etcd);
        let (sender, responses) = flume::bounded::<Vec<u32>>(connected.len());
        for remote in connected.keys().filter_map(|it| peers.remote(*it)) {
            let sender = sender.clone();
            runtime.spawn(async move {
                let request = remote.ask(Method::GET, PATH, Bytes::new());
                if let Ok(Ok((StatusCode::OK, body))) = tokio::time::timeout(TIMEOUT, request).await
                {
                    let _decided =
                        sender.try_send(serde_json::from_slice(&body).unwrap_or_default());
                }
            });
        }
        drop((sender, peers));
        Some(responses.into_iter().any(|it| it.contains(&archive)))
    }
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
