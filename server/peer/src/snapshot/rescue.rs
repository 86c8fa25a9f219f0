//! A member with a lost store and an intact log fetches a snapshot from any other member before it starts. Its term,
//! vote and entries are in the log, so it breaks no promise of Raft. It takes no part in the cluster meanwhile.

use super::PAGE_TIMEOUT;
use super::fetch::{FetchError, Pages, Source, blocking, present};
use super::handle::{Handle, Worker, ask};
use super::image::{self, Arriving, Origin};
use crate::handshake::Identity;
use crate::{join, neighbours};
use rusd_disk::Damaged;
use rusd_messages::lineage::Lineage;
use rusd_messages::snapshot::{FailureKind, Outcome, Rescue, RescueStep, Step};
use rusd_messages::{Index, MemberId, Term, fatal};
use rusd_proto::raftpb::SnapshotMetadata;
use rusd_settings::EtcdUrl;
use rusd_storage::engine::Replacement;
use tracing::warn;

/// There is nothing to rescue.
#[derive(Debug, thiserror::Error)]
#[error(
    "the member has been permanently removed from the cluster: delete its directory, and add it as a new member"
)]
pub struct Removed;

/// Stores the lineage of a state. False if that state provably lacks an entry that this member has committed.
type Adopt<'a> = &'a (dyn Fn(&Lineage, Index, Term) -> bool + Sync);

/// Asks one member after the other until the damaged store is replaced by a state that `adopt` accepts.
pub async fn rescue(
    identity: &Identity,
    damaged: &Damaged,
    adopt: Adopt<'_>,
) -> Result<(), Removed> {
    warn!(damage = %damaged.reason, "fetching a snapshot from another member to replace the local storage");
    let (actor, _running) = Handle::for_rescue();
    let (sources, takes_etcd) = (damaged.others.len(), identity.takes_etcd);
    loop {
        let request = |reply| Rescue {
            sources,
            takes_etcd,
            reply,
        };
        let position = match ask(&actor.ports.rescue, request).await {
            Ok(RescueStep::Fetch(position)) => position,
            Ok(RescueStep::Done) => return Ok(()),
            Ok(RescueStep::Removed) => return Err(Removed),
            Err(error) => fatal("replacing the damaged storage", &error),
        };
        let Some((from, url)) = damaged.others.get(position) else {
            continue;
        };
        let mut attempt = Rescuing {
            identity,
            damaged,
            adopt,
            lineage: Lineage::default(),
            from: *from,
            url,
            pages: None,
            replacement: None,
        };
        let first = attempt.fetch_first().await;
        if let Err(failure) = actor.run(attempt, first).await
            && failure.kind != FailureKind::Removed
        {
            warn!(%from, %url, error = %failure.reason, "failed to fetch a snapshot from a peer");
            if position + 1 == sources {
                warn!(
                    "the storage is damaged, and no other member could provide a snapshot; retrying. If no other \
                     member is left, restore a backup. If the others are healthy, remove this member and add it again"
                );
            }
        }
    }
}

/// The data of one transfer from one source.
struct Rescuing<'a> {
    identity: &'a Identity,
    damaged: &'a Damaged,
    adopt: Adopt<'a>,
    /// That of the source.
    lineage: Lineage,
    from: MemberId,
    url: &'a EtcdUrl,
    pages: Option<Pages>,
    replacement: Option<Replacement>,
}

impl Rescuing<'_> {
    async fn fetch_first(&mut self) -> Result<Outcome, FetchError> {
        let mut source = Source::new(self.url.clone(), self.identity, self.from);
        let first = source.begin(self.damaged.log_begins_after).await?;
        self.lineage = source.lineage().await?;
        let replacement = self.replacement.insert(self.damaged.begin_replacement()?);
        let engine = replacement.engine().clone();
        let pages = Pages::new(source, &first, engine, &self.damaged.store)?;
        Ok(self.pages.insert(pages).keep(first))
    }

    fn adopt_lineage(&self, (index, term): (Index, Term)) -> Result<(), FetchError> {
        match (self.adopt)(&self.lineage, index, term) {
            true => Ok(()),
            false => Err(FetchError::Unfit(
                "the history has forked: it lacks entries that this member has committed. See \"Copies and stale \
                 volumes\" in docs/guides/cluster.md".to_owned(),
            )),
        }
    }

    /// etcd pushes snapshots only to members whose log is behind. So the image comes from its client port (PP-69).
    async fn stage_image(&mut self) -> Result<(Index, Term), FetchError> {
        let (identity, damaged, from, url) = (self.identity, self.damaged, self.from, self.url);
        let source =
            neighbours::ask(&identity.connector, &vec![url.clone()].into(), PAGE_TIMEOUT).await;
        let release = source.and_then(|source| source.release());
        let mut origin = Origin {
            release: release
                .ok_or_else(|| FetchError::Unfit("its version is unknown".to_owned()))?,
            ..Origin::default()
        };
        let blobs = async {
            let found = join::ask(&identity.connector, url, PAGE_TIMEOUT).await?;
            let own = found.member(identity.cluster, identity.member);
            own.ok_or("it does not list this member: if this member was removed, delete its data directory")?;
            let member = found
                .member(identity.cluster, from)
                .ok_or("it belongs to another cluster")?;
            identity
                .visitor
                .visit(identity.cluster, &member.clone().into())
                .await
                .map_err(|why| why.to_string())?
                .snapshot()
                .await
        };
        let blobs = blobs.await.map_err(FetchError::ClientPort)?;
        let file = Arriving::new(blobs).spool(&damaged.store).await?;
        let replacement = self.replacement.insert(damaged.begin_replacement()?);
        let engine = replacement.engine().clone();
        let (own, least) = (identity.member, damaged.log_begins_after);
        blocking(move || {
            rusd_etcd_files::verify(&file)?;
            let conf = rusd_etcd_files::Image::open(&file)?.configuration()?;
            origin
                .learners
                .extend(conf.iter().flat_map(|it| &it.learners));
            let machine = image::stage(&file, engine, &origin, &|_| true)?;
            // etcd 3.5's table of members can be stale, and this image comes without the v2 store.
            if let Some(conf) = conf {
                let (index, term) = machine.applied();
                let (index, term, conf_state) = (index.0, term.0, Some(conf));
                image::check(
                    &machine,
                    SnapshotMetadata {
                        conf_state,
                        index,
                        term,
                    },
                )?;
            }
            let is_known = machine.members().get(own).is_some();
            match is_known && machine.applied().0 >= least {
                true => Ok(machine.applied()),
                false => Err(FetchError::Unfit(
                    "it is older than this member's Raft log, or does not list this member"
                        .to_owned(),
                )),
            }
        })
        .await
    }
}

impl Worker for Rescuing<'_> {
    async fn perform(&mut self, step: Step) -> Result<Outcome, FetchError> {
        match step {
            Step::StageAndFetch => return present(self.pages.as_mut())?.stage_and_fetch().await,
            Step::Refetch => return Ok(present(self.pages.as_mut())?.refetch().await),
            Step::StageLast => {
                let applied = present(self.pages.take())?
                    .finish(|_| true)
                    .await?
                    .applied();
                self.adopt_lineage(applied)?;
            }
            Step::StageImage => {
                let applied = self.stage_image().await?;
                self.adopt_lineage(applied)?;
            }
            Step::Replace => Damaged::replace(present(self.replacement.take())?)?,
            Step::Discard => {
                self.pages = None;
                if let Some(replacement) = self.replacement.take() {
                    replacement.abandon()?;
                }
            }
            Step::Offer | Step::Install | Step::ResetLog | Step::End(_) => {
                return Err(FetchError::OutOfOrder);
            }
        }
        Ok(Outcome::Done)
    }
}
