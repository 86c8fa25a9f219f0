//! The members and pins that other members list. A member that is behind recognizes its callers by them.

use super::remote::Remote;
use super::vetting::Vetting;
use super::{credential, join};
use futures_util::future::join_all;
use rusd_messages::peer_keys::PublicKey;
use rusd_messages::{MemberId, Seldom};
use rusd_net::discovery;
use rusd_proto::member_json::MemberJson;
use rusd_settings::{EtcdUrl, SrvRecords};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::warn;

/// The least time from the end of one refresh to the next.
const PAUSE_MS: u64 = 1_000;
/// The most URLs that one refresh asks at a time.
const URLS_MAX: usize = 64;

/// One response to `/members`.
#[derive(Debug, Default)]
struct List {
    applied: u64,
    members: Vec<MemberJson>,
    pins: BTreeMap<MemberId, PublicKey>,
}

#[derive(Debug, Default)]
struct State {
    /// The newest first.
    lists: Vec<List>,
    next_ms: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Listing {
    /// The other members' URLs in `--initial-cluster`.
    initial: Vec<EtcdUrl>,
    /// `--discovery-srv`, which replaces that flag.
    records: Option<SrvRecords>,
    state: Mutex<State>,
    warned: Seldom,
}

impl Listing {
    /// `joined` is the list that this member got when it joined.
    pub fn new(
        initial: Vec<EtcdUrl>,
        records: Option<SrvRecords>,
        joined: Vec<MemberJson>,
    ) -> Self {
        let list = List {
            members: joined,
            ..List::default()
        };
        let (lists, next_ms) = (vec![list], 0);
        Self {
            initial,
            records,
            state: Mutex::new(State { lists, next_ms }),
            warned: Seldom::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn urls_of(&self, member: MemberId) -> Option<Vec<String>> {
        let state = self.state();
        let mut all = state.lists.iter().flat_map(|it| &it.members);
        Some(all.find(|it| it.id == member.0)?.peer_urls.clone())
    }

    /// Gives a peer the newest pin that another member lists for it.
    pub(super) fn report_pin(&self, peer: &Remote) {
        let pin = self
            .state()
            .lists
            .iter()
            .find_map(|it| it.pins.get(&peer.id).copied());
        if let Some(key) = pin {
            peer.note_reported(key);
        }
    }

    /// Asks the known members in the background, and then calls `done`. If that is for an `unknown` caller and none of
    /// them responds, it asks those of `--initial-cluster` or `--discovery-srv`.
    pub(super) fn refresh(
        self: &Arc<Self>,
        vetting: &Arc<Vetting>,
        unknown: Option<MemberId>,
        done: impl FnOnce() + Send + 'static,
    ) {
        let (mut state, shared) = (self.state(), &vetting.shared);
        if shared.clock.now_ms() < state.next_ms {
            return;
        }
        state.next_ms = u64::MAX;
        let (published, own) = (shared.published.load(), shared.identity.member.0);
        let recorded = published.members.iter().map(|it| (it.id, &it.peer_ur_ls));
        let newest = state.lists.iter().take(1).flat_map(|it| &it.members);
        let known = recorded.chain(newest.map(|it| (it.id, &it.peer_urls)));
        let known = known.filter(|it| it.0 != own && !published.removed.contains(&MemberId(it.0)));
        let known: std::collections::BTreeSet<_> = known.flat_map(|it| it.1).collect();
        let urls: Vec<EtcdUrl> = known.iter().filter_map(|it| it.parse().ok()).collect();
        let (listing, vetting) = (self.clone(), vetting.clone());
        rusd_messages::spawn(async move {
            let mut lists = ask_all(&vetting, &urls).await;
            if lists.is_empty() && unknown.is_some() {
                let urls = match &listing.records {
                    Some(records) => discovery::srv_urls(records).await,
                    None => listing.initial.clone(),
                };
                lists = ask_all(&vetting, &urls).await;
            }
            if let Some(caller) = unknown.filter(|_| lists.is_empty())
                && listing.warned.due("unanswered", 1).is_some()
            {
                warn!(
                    "remote-peer-id" = %caller,
                    "cannot verify a caller, because no known member responds. If the membership has changed while \
                     this member was down, restart it with a current --initial-cluster"
                );
            }
            let mut state = listing.state();
            state.next_ms = vetting.shared.clock.now_ms() + PAUSE_MS;
            if !lists.is_empty() {
                state.lists = lists;
            }
            drop(state);
            done();
        });
    }
}

async fn ask_all(vetting: &Vetting, urls: &[EtcdUrl]) -> Vec<List> {
    let responses = join_all(urls.iter().take(URLS_MAX).map(|it| ask(vetting, it))).await;
    let mut lists: Vec<List> = responses.into_iter().flatten().collect();
    lists.sort_by_key(|it| std::cmp::Reverse(it.applied));
    lists
}

/// None unless another member of this cluster responds.
async fn ask(vetting: &Vetting, url: &EtcdUrl) -> Option<List> {
    let (own, timeout) = (&vetting.shared.identity, vetting.shared.dial_timeout);
    let response = join::request(&own.connector, url, own.of_unsigned_request(), timeout);
    let response = response.await.ok()?;
    let peer = vetting.hello(&response.1);
    let list = List {
        applied: peer.process.applied.unwrap_or_default().0,
        pins: credential::read_pins(&response.1),
        members: join::read(response).ok()?.members,
    };
    vetting.own().trusts_list_of(&peer).then_some(list)
}
