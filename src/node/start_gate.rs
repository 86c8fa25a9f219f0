//! The shell of the start gate: gathers the evidence, and reports why the member waits.

use super::{backup, millis, threads};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use rusd_backup_archive::Location;
use rusd_disk::adoption::nearby;
use rusd_members::start_gate::{
    Archive, Candidate, Evidence, Restored, StartGate, Surroundings, Verdict,
};
use rusd_messages::start_gate::Answer;
use rusd_messages::{MemberId, Seldom};
use rusd_net::tls::Connector;
use rusd_peer::{EarlyPort, Found, Standing};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::{shell, text};
use rusd_raft::Identity;
use rusd_settings::{BindAddress, Cluster, EtcdUrl, Urls};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::sync::watch;
use tracing::{info, warn};

/// For how long a sole member listens for an existing cluster, whose members redial at least four times a second. A
/// member on another host also needs three round trips for its request, which may be 150 ms each.
const LISTEN_LOCALLY: Duration = Duration::from_millis(400);
const LISTEN: Duration = Duration::from_millis(700);
/// A listing of the archive that takes longer is reported.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a listing stands that makes the member wait.
const RELIST_PAUSE: Duration = Duration::from_secs(5);
/// The pause between two rounds while nothing is wrong, and while the member waits.
const PENDING_PAUSE: Duration = Duration::from_millis(20);
const WAITING_PAUSE: Duration = Duration::from_millis(200);

/// The gate has refused the start.
#[derive(Debug, Error)]
#[error("{}", text::printable(&.0.to_string()))]
pub struct Refused(pub(super) Evidence);

/// What the gate is told, and what it shows.
pub(crate) struct Gate {
    pub(crate) port: EarlyPort,
    /// Why the member waits.
    pub(crate) waiting: watch::Sender<Option<String>>,
    /// When the peer port began to accept, and for how long a sole member listens on it.
    opened: OnceLock<(Instant, Duration)>,
    name: String,
    data_dir: PathBuf,
    adopts: bool,
    archive: Option<Location>,
}

/// One member's passage through the gate.
pub(super) struct Passage {
    core: StartGate,
    own: Option<MemberId>,
    /// The last member list of each contact that runs.
    running: BTreeMap<String, Found>,
    listing: Option<BoxFuture<'static, Archive>>,
    /// The last listing and its time, unless the archive was empty.
    objection: Option<(Archive, Instant)>,
}

/// What the gate has learned when it lets a member pass.
pub(super) struct Passed {
    /// The URLs of the contacts that run.
    pub(super) running: Vec<Urls>,
    /// The restored cluster that an empty member must join.
    pub(super) joins: Option<Found>,
}

/// A developer's member listens on the default port or on any free one. No cluster would call it there.
fn listen_time(listeners: &Urls) -> Duration {
    let time = |url: &EtcdUrl| match url.bind_address() {
        Ok(BindAddress::Localhost(0 | 2380) | BindAddress::Ip(_, 0)) => Duration::ZERO,
        Ok(BindAddress::Ip(address, _)) if !address.is_loopback() => LISTEN,
        _ => LISTEN_LOCALLY,
    };
    listeners.iter().map(time).max().unwrap_or_default()
}

/// The peer URLs of each other member in `--initial-cluster`.
pub(super) fn listed_others(name: &str, cluster: &Cluster) -> Vec<String> {
    let others = cluster.initial.members().filter(|it| it.0 != name);
    others.map(|it| it.1.to_strings().join(",")).collect()
}

impl Gate {
    pub(super) fn new(
        (name, own): (String, Urls),
        data_dir: PathBuf,
        adopts: bool,
        archive: Option<Location>,
    ) -> Self {
        Self {
            port: EarlyPort::new(own),
            waiting: watch::Sender::new(None),
            opened: OnceLock::new(),
            name,
            data_dir,
            adopts,
            archive,
        }
    }

    /// The peer port accepts on these listeners from now on. With None, a sole member waits for no caller.
    pub(crate) fn open(&self, listeners: Option<&Urls>) {
        let time = listeners.map_or(Duration::ZERO, listen_time);
        (self.opened).get_or_init(|| (Instant::now(), time));
    }

    /// A member that is embedded in another program has no port to listen on.
    fn opened(&self) -> (Instant, Duration) {
        *self.opened.get_or_init(|| (Instant::now(), Duration::ZERO))
    }

    /// A copy of a sole voter may be from before its cluster grew. The members of that cluster then stop it.
    pub(crate) async fn listen_as_copy(&self) {
        info!("the data directory is a copy; listening for other members before serving");
        tokio::time::sleep(self.opened().1).await;
    }

    pub(super) fn begin(&self, mut candidate: Candidate) -> Passage {
        candidate.listen_ms = millis(self.opened().1);
        Passage {
            own: candidate.ids.map(|it| it.1),
            core: StartGate::new(candidate),
            running: BTreeMap::new(),
            listing: None,
            objection: None,
        }
    }

    /// The directories around an empty one. Pass false for a member that is about to restore its archive.
    pub(super) fn surroundings(&self, begins_empty: bool) -> Surroundings {
        let path = std::path::absolute(&self.data_dir).unwrap_or_else(|_| self.data_dir.clone());
        let quoted = |it: PathBuf| shell::path(it);
        let adopts = self.adopts && begins_empty;
        Surroundings {
            stopped_rusd: nearby::stopped_rusd(&path).map(quoted),
            stopped_etcd: adopts
                .then(|| nearby::stopped_etcd(&path))
                .flatten()
                .map(quoted),
            data_dir: quoted(path),
            adopts,
            archive: match self.archive.is_some() && begins_empty {
                true => Archive::Unlisted,
                false => Archive::Empty,
            },
        }
    }

    /// Asks each contact once, and lists the archive if nothing else objects.
    pub(super) async fn round(
        &self,
        passage: &mut Passage,
        surroundings: &Surroundings,
        connector: &Connector,
    ) -> Verdict {
        self.take_calls(passage);
        let (core, own) = (&passage.core, (passage.own, &*self.name));
        let contacts: Vec<String> = core.contacts().map(str::to_owned).collect();
        let ask = |urls| {
            self.port
                .ask(connector, urls, own, |it| core.needs_leader(it))
        };
        let answers = join_all(contacts.iter().map(String::as_str).map(ask)).await;
        for (urls, (answer, found)) in contacts.into_iter().zip(answers) {
            passage.core.answered(&urls, answer);
            if answer != Answer::Silent {
                passage.running.remove(&urls);
            }
            passage.running.extend(found.map(|it| (urls, it)));
        }
        let verdict = self.verdict(passage, surroundings);
        if verdict != Verdict::List {
            return verdict;
        }
        let mut surroundings = surroundings.clone();
        surroundings.archive = self.list_archive(passage).await;
        self.verdict(passage, &surroundings)
    }

    fn verdict(&self, passage: &mut Passage, surroundings: &Surroundings) -> Verdict {
        // The clock is read first, so that a pass covers each call until then.
        let open_ms = millis(self.opened().0.elapsed());
        self.take_calls(passage);
        passage.core.verdict(surroundings, open_ms)
    }

    fn take_calls(&self, passage: &mut Passage) {
        for (urls, call) in self.port.take_calls() {
            if call.is_at_own_url || call.addressee.is_some() && call.addressee == passage.own {
                passage.core.called(&urls, call.cluster);
            }
        }
    }

    /// Waits until a member without data may begin.
    pub(super) async fn pass_empty(
        &self,
        Identity { cluster, member }: Identity,
        listed: Vec<String>,
        connector: &Connector,
    ) -> Result<Passed, Refused> {
        let candidate = Candidate {
            ids: Some((cluster, member)),
            is_sole: listed.is_empty(),
            listed,
            ..Candidate::default()
        };
        self.pass(candidate, self.surroundings(true), connector)
            .await
    }

    /// Waits until restored data may be started. `members` are the restored ones.
    pub(super) async fn pass_restored(
        &self,
        (identity, fingerprint, members): (Identity, u64, &[Member]),
        (name, flags): (&str, &Cluster),
        connector: &Connector,
    ) -> Result<(), Refused> {
        // Two members that start together each set this before they ask, so at least one sees the other.
        (self.port).set_standing(Standing::Restored(identity.cluster, fingerprint));
        let (mut listed, own_urls) = (
            listed_others(name, flags),
            flags.own_peer_urls(name).to_strings(),
        );
        let is_this =
            |it: &Member| it.name == name || it.peer_ur_ls.iter().any(|url| own_urls.contains(url));
        let lists_others = !listed.is_empty() || flags.discovery.is_some();
        let described = members
            .iter()
            .map(|it| format!("{}={}", it.name, it.peer_ur_ls.join(",")));
        let foreign_members = (lists_others && !members.iter().any(is_this))
            .then(|| described.collect::<Vec<_>>().join(","));
        let others = members.iter().filter(|it| it.id != identity.member.0);
        listed.extend(others.map(|it| it.peer_ur_ls.join(",")));
        let candidate = Candidate {
            ids: Some((identity.cluster, identity.member)),
            restored: Some(Restored {
                fingerprint,
                foreign_members,
            }),
            is_sole: members.len() == 1,
            listed,
            listen_ms: 0,
        };
        let passed = self.pass(candidate, Surroundings::default(), connector);
        passed.await.map(drop)
    }

    async fn pass(
        &self,
        candidate: Candidate,
        surroundings: Surroundings,
        connector: &Connector,
    ) -> Result<Passed, Refused> {
        let mut passage = self.begin(candidate);
        let (logged, mut reported) = (Seldom::default(), None);
        let joins = loop {
            let pause = match self.round(&mut passage, &surroundings, connector).await {
                Verdict::Pass => break None,
                Verdict::Join(urls) => break Some(urls),
                Verdict::Exit(evidence) => return Err(Refused(evidence)),
                Verdict::Pending | Verdict::List => PENDING_PAUSE,
                Verdict::Wait(evidence) => {
                    let (reason, kind) = (
                        text::printable(&evidence.to_string()),
                        discriminant(&evidence),
                    );
                    if logged.due("waits", 1).is_some() || reported != Some(kind) {
                        warn!(reason, "the member waits, and does not begin a cluster");
                    }
                    reported = Some(kind);
                    self.waiting.send_replace(Some(reason));
                    WAITING_PAUSE
                }
            };
            tokio::time::sleep(pause).await;
        };
        if self.waiting.send_replace(None).is_some() {
            info!("the member no longer waits, and starts");
        }
        let running = passage.running.keys().filter_map(|it| it.parse().ok());
        Ok(Passed {
            running: running.collect(),
            joins: joins.and_then(|it| passage.running.remove(&it)),
        })
    }

    /// A listing that takes long continues, and a later round gets its result.
    async fn list_archive(&self, passage: &mut Passage) -> Archive {
        if let Some((archive, at)) = &passage.objection
            && at.elapsed() < RELIST_PAUSE
        {
            return archive.clone();
        }
        let listing = passage.listing.get_or_insert_with(|| self.listing());
        let Ok(archive) = tokio::time::timeout(LISTING_TIMEOUT, listing).await else {
            return Archive::Unreadable("no response yet".to_owned());
        };
        passage.listing = None;
        passage.objection = (archive != Archive::Empty).then(|| (archive.clone(), Instant::now()));
        archive
    }

    fn listing(&self) -> BoxFuture<'static, Archive> {
        let (location, scratch) = (self.archive.clone(), self.data_dir.clone());
        let list = move || location.map_or(Ok(false), |it| backup::has_backup(&it, &scratch));
        let listed = threads::detached("list-archive", list).map(|listed| match listed {
            Ok(Ok(true)) => Archive::Backup,
            Ok(Ok(false)) => Archive::Empty,
            Ok(Err(error)) => Archive::Unreadable(error.to_string()),
            Err(error) => Archive::Unreadable(error.to_string()),
        });
        listed.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_a_cluster_could_call_delays_a_sole_member() -> Result<(), String> {
        for (urls, expected) in [
            ("http://localhost:2380", Duration::ZERO),
            ("http://127.0.0.1:0", Duration::ZERO),
            ("http://127.0.0.1:2380", LISTEN_LOCALLY),
            ("http://localhost:2381", LISTEN_LOCALLY),
            ("http://0.0.0.0:2380", LISTEN),
            ("http://localhost:2380,https://10.0.0.1:2380", LISTEN),
        ] {
            assert_eq!(listen_time(&urls.parse()?), expected, "{urls}");
        }
        Ok(())
    }
}
