//! The other members, as this one knows them: those of the applied state, and callers that it does not have yet, but
//! that others list.

use super::compression::Prefixes;
use super::lease_times::LeaseTimesLink;
use super::listing::Listing;
use super::remote::{Reading, Remote};
use super::shared::Shared;
use super::stream::Kind;
use super::vetting::Vetting;
use super::{events, metrics};
use rusd_disk::note_others;
use rusd_doctor::facts::PeerFault;
use rusd_messages::cells::outbox::{LinkReader, Outbox, PeerQueue};
use rusd_messages::leadership::Notice;
use rusd_messages::members::MembersChanged;
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_messages::{Delivery, MemberId, Port, Published};
use rusd_proto::apply_mode::Modes;
use rusd_settings::EtcdUrl;
use rusd_state::ModeView;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::{info, warn};

/// Strangers that are answered at the same time: members that were added a moment ago, which is one at a time.
const STRANGERS_MAX: usize = 8;
/// How long a member that was removed is still listened to: a leader calls its successor.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The other members.
#[derive(Debug)]
pub struct Peers {
    shared: Shared,
    verdicts: Port<PeerVerdict>,
    vetting: Arc<Vetting>,
    modes: ModeView,
    pub(super) notices: Port<Notice>,
    pub(super) lease_times: LeaseTimesLink,
    pub(super) archives: OnceLock<Arc<super::archives::Archives>>,
    pub(super) compressed: Prefixes,
    reading: Handle,
    listing: Arc<Listing>,
    outbox: Arc<Outbox>,
    peers: Mutex<BTreeMap<MemberId, Peer>>,
}

/// What [`Peers`] sends to, and what it consults.
#[derive(Debug)]
pub struct PeerLinks {
    /// The messages for the other members.
    pub outbox: Arc<Outbox>,
    /// Compares each peer's history with this member's, and carries its messages to Raft.
    pub vetting: Vetting,
    /// Gets what peers say about this member.
    pub verdicts: Port<PeerVerdict>,
    /// Gets the leadership notices of peers.
    pub notices: Port<Notice>,
    /// Carries the lease times of a former leader.
    pub lease_times: LeaseTimesLink,
    /// The apply modes to report.
    pub modes: ModeView,
    /// A caller that the applied state lacks is dialled if this lists it.
    pub listing: Listing,
    /// Entries under these key prefixes are compressed, for each peer that offers to decompress them.
    pub compressed_prefixes: Vec<String>,
    /// Reads established streams. On Raft's runtime, a message wakes one thread and not two.
    pub reading: Handle,
}

#[derive(Debug)]
struct Peer {
    remote: Arc<Remote>,
    queue: Arc<PeerQueue>,
    /// Whether the applied state has it.
    is_member: bool,
    tasks: JoinSet<()>,
}

impl Peers {
    /// Nobody yet.
    pub fn new(links: PeerLinks) -> Self {
        Self {
            shared: links.vetting.shared.clone(),
            verdicts: links.verdicts,
            vetting: Arc::new(links.vetting),
            modes: links.modes,
            notices: links.notices,
            lease_times: links.lease_times,
            archives: OnceLock::new(),
            compressed: Prefixes(links.compressed_prefixes.into()),
            reading: links.reading,
            listing: Arc::new(links.listing),
            outbox: links.outbox,
            peers: Mutex::default(),
        }
    }

    /// What judges the processes of these peers.
    pub fn vetting(&self) -> &Vetting {
        &self.vetting
    }

    /// What is wrong with the other members, by name.
    pub fn faults(&self) -> Vec<(String, PeerFault)> {
        let published = self.shared.published.load();
        let started = published.members.iter().filter(|it| !it.name.is_empty());
        started
            .filter_map(|it| Some((it.name.clone(), self.remote(MemberId(it.id))?.fault()?)))
            .collect()
    }

    pub(super) fn modes(&self) -> Modes {
        **self.modes.load()
    }

    /// Passes on what a refused caller has shown. If the queue is full, its next call shows that again.
    pub(super) fn report(&self, peer: MemberId, verdict: Verdict) {
        let _full = self.verdicts.tell(PeerVerdict { peer, verdict });
    }

    /// All peers, also those that the applied state lacks.
    pub(super) fn remotes(&self) -> Vec<Arc<Remote>> {
        self.lock().values().map(|it| it.remote.clone()).collect()
    }

    /// The peers whose names any caller can use.
    pub(crate) fn open_names(&self) -> Vec<MemberId> {
        let peers = self.lock();
        let open = peers.iter().filter(|it| it.1.remote.is_open());
        open.map(|it| *it.0).collect()
    }

    /// Asks the other members for their lists, and takes their pins. `unknown` is a caller that was not recognized.
    pub(super) fn refresh_listing(self: &Arc<Self>, unknown: Option<MemberId>) {
        let peers = self.clone();
        self.listing.refresh(&self.vetting, unknown, move || {
            for peer in peers.lock().values() {
                peers.listing.report_pin(&peer.remote);
            }
        });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Peer>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects the members of the applied state, and lets go of those that have left it. Call it in the runtime that
    /// the connections are to run in.
    pub fn follow(&self, published: &Published) {
        self.update(&mut self.lock(), published);
    }

    /// The same for the newest applied state. It is read under the lock, so that it cannot undo a newer change.
    pub fn follow_newest(&self) {
        let mut peers = self.lock();
        self.update(&mut peers, &self.shared.published.load());
    }

    fn update(&self, peers: &mut BTreeMap<MemberId, Peer>, published: &Published) {
        let own = self.shared.identity.member;
        metrics::knows_itself(own);
        self.vetting.follow(published);
        let has_left = |id: &MemberId, peer: &mut Peer| match peer.is_member {
            true => published.members.iter().all(|member| member.id != id.0),
            false => published.removed.contains(id),
        };
        for (id, mut peer) in peers.extract_if(.., has_left) {
            info!("local-member-id" = %own, "removed-remote-peer-id" = %id, "removed remote peer");
            self.outbox.close(id);
            if !published.removed.contains(&id) {
                // It comes back when the entry that adds it is applied again, and its next connections are to count.
                metrics::forgotten(own, id);
                continue;
            }
            let removed = published.removed.clone();
            rusd_messages::spawn(async move {
                tokio::time::sleep(LAST_WORDS).await;
                peer.tasks.shutdown().await;
                // A snapshot that outlasted an earlier removal has been counted since.
                removed.iter().for_each(|id| metrics::forgotten(own, *id));
            });
        }
        for member in published.members.iter().filter(|member| member.id != own.0) {
            let id = MemberId(member.id);
            let urls = urls(id, &member.peer_ur_ls);
            match peers.get_mut(&id) {
                Some(peer) => {
                    peer.remote.is_at(urls);
                    peer.is_member = true;
                }
                None => drop(peers.insert(id, self.connect(id, urls, true))),
            }
        }
    }

    /// What all of them share.
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Another member, if it is known.
    pub fn remote(&self, id: MemberId) -> Option<Arc<Remote>> {
        Some(self.lock().get(&id)?.remote.clone())
    }

    /// Follows the membership as it changes, in a task of its own, until nobody tells it any more; and notes it in
    /// the directory `store`.
    pub fn follow_all(
        self: Arc<Self>,
        changes: flume::Receiver<Delivery<MembersChanged>>,
        store: Arc<Path>,
    ) {
        rusd_messages::spawn(async move {
            let mut before = None;
            while let Ok(changed) = changes.recv_async().await {
                let published = changed.open().published;
                let before = before.replace(published.clone());
                events::membership(&self.shared.identity, before.as_deref(), &published);
                self.follow(&published);
                if changes.is_empty() {
                    let (own, store) = (self.shared.identity.member, store.clone());
                    let note = move || note_others(&store, own, &published.members);
                    let _stopped = tokio::task::spawn_blocking(note).await;
                }
            }
        });
    }

    /// The peer that a caller names. One that the applied state lacks is connected if another member lists it, or else
    /// at the URLs that this member's key has `introduced`. A joining member needs that to reach its leader (PP-27).
    pub(super) fn meet(
        &self,
        id: MemberId,
        introduced: Option<Vec<String>>,
    ) -> Option<Arc<Remote>> {
        let listed = || Some(urls(id, &self.listing.urls_of(id).or(introduced)?));
        let mut peers = self.lock();
        match peers.get(&id) {
            Some(peer) if peer.is_member => {}
            Some(peer) => listed().into_iter().for_each(|it| peer.remote.is_at(it)),
            None if id == self.shared.identity.member => return None,
            None => {
                let urls = listed().filter(|it| !it.is_empty())?;
                self.make_room(&mut peers)?;
                peers.insert(id, self.connect(id, urls, false));
            }
        }
        let remote = peers.get(&id)?.remote.clone();
        self.listing.report_pin(&remote);
        Some(remote)
    }

    /// None if no further peer can be met.
    fn make_room(&self, peers: &mut BTreeMap<MemberId, Peer>) -> Option<()> {
        let strangers = peers.iter().filter(|(_, peer)| !peer.is_member);
        if strangers.clone().count() >= STRANGERS_MAX {
            // One that cannot be reached was none of ours.
            let is_away = |id: &MemberId| self.shared.connections.get(*id).is_none();
            let away = strangers.map(|(id, _)| *id).find(is_away)?;
            self.outbox.close(away);
            peers.remove(&away);
        }
        Some(())
    }

    fn connect(&self, id: MemberId, urls: Vec<EtcdUrl>, is_member: bool) -> Peer {
        let own = self.shared.identity.member;
        let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
        info!("local-member-id" = %own, "remote-peer-id" = %id, "remote-peer-urls" = ?texts, "added remote peer");
        metrics::known(own, id);
        let queue = self.outbox.open(id);
        let remote = Arc::new(Remote::new(
            id,
            urls,
            self.shared.clone(),
            self.verdicts.clone(),
            self.vetting.add(id, queue.clone()),
            Reading {
                runtime: self.reading.clone(),
                compressed: self.compressed.clone(),
            },
        ));
        Peer {
            tasks: remote.connect(&queue),
            remote,
            queue,
            is_member,
        }
    }

    /// Takes the verified sender of any request. A member that cannot be dialled gives no other sign of life.
    pub(super) fn called_by(&self, id: MemberId) {
        let Shared {
            connections, clock, ..
        } = &self.shared;
        if connections.get(id).is_none() && self.outbox.has_stream(id) {
            connections.health().note_caller(id, clock.now_ms());
        }
    }

    /// What is sent to a member on a stream that it has asked for; None if it is not known.
    pub fn attach(&self, id: MemberId, kind: Kind) -> Option<LinkReader> {
        Some(self.lock().get(&id)?.queue.attach(kind.link()))
    }
}

/// The URLs that can be used. They were checked when they were proposed, though not necessarily by this version.
fn urls(id: MemberId, texts: &[String]) -> Vec<EtcdUrl> {
    let readable = |text: &String| match text.parse() {
        Ok(url) => Some(url),
        Err(reason) => {
            warn!(peer = %id, url = text, reason, "a member has an invalid peer URL");
            None
        }
    };
    texts.iter().filter_map(readable).collect()
}
