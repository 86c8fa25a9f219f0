//! The one task that changes the tree.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Accounting;
use super::open::erase_other_meta;
use super::shared::Shared;
use crate::MAX_VALUE_BYTES;
use crate::block::BlockDevice;
use crate::error::{Error, Result, intact};
use crate::executor::yield_now;
use crate::freelist::FreeList;
use crate::mailbox::Reply;
use crate::page::meta::{META_PAGES, Meta};
use crate::range::Direction;
use crate::tree::Tree;
use crate::tree::check::check;
use crate::tree::merge::{Plan, Sweep, merge};
use crate::tree::output::Output;
use crate::wal::{Position, Wal, WalMode};
use crate::writebuf::{Change, EVERYTHING};

/// Other tasks get their turn after this many changes have been taken from a buffer.
const CHANGES_PER_TURN: usize = 2048;

/// A commit changes at most one in so many pages of the tree, which bounds the room for two versions of them.
const SLICES: usize = 6;

/// Whatever the job, a frozen buffer is committed first.
pub(super) enum Job {
    CommitFrozen(Option<Reply<()>>),
    Flush(Reply<()>),
    /// Commits sorted changes that were in no buffer and no log, after all that were.
    Load(Vec<Change>, Reply<()>),
    /// Answers where the next sweep starts.
    Sweep(Sweep, Reply<Option<Vec<u8>>>),
    Truncate(Reply<()>),
    Check(Reply<Accounting>),
    Close,
}

/// Where the changes of a commit come from.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    /// There are none.
    Nowhere,
    /// The frozen buffer, whose records end there in the log.
    Frozen(Position),
    /// What earlier commits left of it.
    Backlog,
    /// The caller, directly.
    Load,
}

/// What a merge that stopped at `stop` has left to do.
fn unmerged<'a>(changes: &'a [Change], stop: Option<&[u8]>) -> &'a [Change] {
    stop.map_or(&[], |stop| {
        &changes[changes.partition_point(|change| change.key() < stop)..]
    })
}

pub(super) struct Committer<'a> {
    pub shared: &'a Shared,
    pub device: &'a dyn BlockDevice,
    pub wal: Option<Arc<Wal>>,
    pub free: FreeList,
    /// After a commit has failed nobody knows what the device holds, and a flush that succeeds would prove nothing.
    /// Only opening again finds out.
    pub health: Result<()>,
}

impl Committer<'_> {
    pub async fn serve(mut self) {
        while let Some(job) = self.shared.jobs.receive().await {
            let committed = self.commit_frozen().await;
            match job {
                Job::CommitFrozen(reply) => {
                    let others = self.gather(|job| matches!(job, Job::CommitFrozen(Some(_))));
                    reply
                        .into_iter()
                        .chain(others)
                        .for_each(|reply| reply.send(committed.clone()));
                }
                Job::Flush(reply) => {
                    let others = self.gather(|job| matches!(job, Job::Flush(_)));
                    let flushed = self.flush().await;
                    [reply]
                        .into_iter()
                        .chain(others)
                        .for_each(|reply| reply.send(flushed.clone()));
                }
                Job::Load(changes, reply) => reply.send(self.load(changes).await),
                Job::Sweep(sweep, reply) => reply.send(self.sweep(sweep).await),
                Job::Truncate(reply) => reply.send(self.truncate().await),
                Job::Check(reply) => reply.send(self.check().await),
                Job::Close => self.close().await,
            }
        }
    }

    /// Those who queue next for the same thing. Served one by one, each would wait for a commit of what the one before
    /// it went on to write.
    fn gather(&self, is_alike: fn(&mut Job) -> bool) -> Vec<Reply<()>> {
        let jobs = std::iter::from_fn(|| self.shared.jobs.take_if(is_alike));
        let replies = jobs.filter_map(|job| match job {
            Job::CommitFrozen(Some(reply)) | Job::Flush(reply) => Some(reply),
            _ => None,
        });
        replies.collect()
    }

    async fn commit_frozen(&mut self) -> Result<()> {
        self.health.clone()?;
        let Some((buffer, position)) = self.shared.layers().frozen.clone() else {
            return Ok(());
        };
        let mut walk = buffer.walk(None, Direction::Forward, EVERYTHING);
        let mut changes = Vec::with_capacity(buffer.keys());
        while let Some(change) = buffer.step(&mut walk) {
            changes.push(change);
            if changes.len() % CHANGES_PER_TURN == 0 {
                yield_now().await;
            }
        }
        let slice_pages = self
            .shared
            .config
            .step_pages()
            .max(self.free.used().len() as usize / SLICES);
        // A backlog is stored as one value.
        let budget_pages = if buffer.bytes() <= MAX_VALUE_BYTES {
            slice_pages
        } else {
            usize::MAX
        };
        let (mut changes, mut origin) = (&changes[..], Origin::Frozen(position));
        loop {
            let plan = Plan {
                changes,
                sweep: None,
                budget_pages,
            };
            let stop = self.commit(origin, plan).await?;
            (changes, origin) = (unmerged(changes, stop.as_deref()), Origin::Backlog);
            if changes.is_empty() {
                return Ok(());
            }
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.commit_frozen().await?;
        // If a writer is the first to freeze the buffer, that is as good: it holds all that came before the call.
        self.shared.freeze();
        self.commit_frozen().await
    }

    async fn load(&mut self, changes: Vec<Change>) -> Result<()> {
        // A write that slipped in would be seen before these changes and yet hide them.
        self.shared.hold_logged_writes(true);
        let plan = Plan {
            changes: &changes,
            sweep: None,
            budget_pages: usize::MAX,
        };
        // After a failure writes are refused, held or not.
        self.flush().await?;
        self.commit(Origin::Load, plan).await?;
        self.shared.hold_logged_writes(false);
        Ok(())
    }

    async fn sweep(&mut self, sweep: Sweep) -> Result<Option<Vec<u8>>> {
        let plan = Plan {
            changes: &[],
            sweep: Some(sweep),
            budget_pages: self.shared.config.step_pages(),
        };
        self.commit(Origin::Nowhere, plan).await
    }

    async fn truncate(&mut self) -> Result<()> {
        // Neither meta may point into what is cut off.
        for _ in 0..META_PAGES {
            self.free.touch();
            self.commit(Origin::Nowhere, Plan::default()).await?;
        }
        let resized = self.device.resize(self.free.end()).await;
        self.shared
            .counters
            .device_pages
            .store(self.device.pages(), Relaxed);
        resized.map_err(|error| self.fail(error.into()))
    }

    async fn check(&self) -> Result<Accounting> {
        let tree = self.shared.layers().tree.clone();
        let found = check(self.device, &tree.meta).await?;
        let leased = self.shared.leases.pages();
        let mut pages = Accounting {
            reachable: found.len(),
            free: 0,
            pending: 0,
            total: self.device.pages(),
        };
        for id in 0..pages.total {
            intact(
                found.contains(id) == tree.lease.contains(id),
                id,
                "memory and device disagree on its use",
            )?;
            pages.free += u64::from(!leased.contains(id));
            pages.pending += u64::from(leased.contains(id) && !tree.lease.contains(id));
        }
        Ok(pages)
    }

    async fn close(&mut self) {
        self.shared.refuse(Error::Closed);
        let mut outcome = self.flush().await;
        if let Some(wal) = &self.wal {
            outcome = outcome.and(wal.close().await.map_err(Error::from));
        }
        self.shared.closed.get_or_init(|| outcome);
        self.shared.shut();
    }

    fn fail(&mut self, error: Error) -> Error {
        self.health = Err(error.clone());
        self.shared.refuse(error.clone());
        error
    }

    /// Returns where the merge stopped short, if it did.
    async fn commit(&mut self, origin: Origin, plan: Plan<'_>) -> Result<Option<Vec<u8>>> {
        self.health.clone()?;
        self.try_commit(origin, plan)
            .await
            .map_err(|error| self.fail(error))
    }

    async fn try_commit(&mut self, origin: Origin, plan: Plan<'_>) -> Result<Option<Vec<u8>>> {
        let Shared {
            cache,
            leases,
            counters,
            recovery,
            ..
        } = self.shared;
        let old = self.shared.layers().tree.clone();
        if recovery.fell_back && recovery.generation == old.meta.generation {
            erase_other_meta(self.device, &old.meta).await?;
        }

        // 1. The new pages, where neither the old generation nor a snapshot has any.
        self.free.begin_commit(leases);
        let mut output = Output::new(self.device, cache, &mut self.free, old.meta.generation + 1);
        output.on_full = self.shared.on_full.get();
        let (mut meta, stop) = match build(self.shared, &old, origin, plan, &mut output).await {
            Ok(built) => built,
            Err(error) => return output.settle().await.and(Err(error)),
        };
        let written = output.finish().await?;
        (meta.directory, meta.pages) = (written.directory, self.free.used().end());

        // 2. All that the meta names is durable before it is written.
        if let Some(wal) = &self.wal {
            wal.sync().await?;
        }
        self.device.flush().await?;

        // 3. The commit.
        self.device
            .write_durable(meta.slot(), Arc::new(meta.encode()))
            .await?;

        // 4. Only now does the old generation let go of its log and its pages.
        if let Some(wal) = &self.wal {
            wal.release(Position(meta.log_position));
        }
        counters.device_pages.store(self.device.pages(), Relaxed);
        counters.writes.fetch_add(written.writes + 1, Relaxed);
        counters.pages_written.fetch_add(written.pages + 1, Relaxed);
        let lease = leases.grant(self.free.used().clone());
        let covers_frozen = matches!(origin, Origin::Frozen(_) | Origin::Backlog);
        self.shared.publish(Tree { meta, lease }, covers_frozen);
        cache.retire(written.replaced);
        Ok(stop)
    }
}

/// Makes the generation after `old`, but for its free list.
async fn build(
    shared: &Shared,
    old: &Tree,
    origin: Origin,
    plan: Plan<'_>,
    output: &mut Output<'_>,
) -> Result<(Meta, Option<Vec<u8>>)> {
    let changes = plan.changes;
    let merged = merge(old, plan, &shared.cache, output).await?;
    let rest = unmerged(changes, merged.stop.as_deref());
    let mut meta = Meta {
        generation: old.meta.generation + 1,
        keys: merged.keys,
        root: merged.root,
        ..old.meta
    };
    if origin == Origin::Load || shared.config.wal_mode == WalMode::None {
        meta.unlogged_generation = meta.generation;
    }
    // The first slice stores what it leaves, so each generation has whole batches. To apply some of that twice does no
    // harm, so it stays until the last. A backlog that opening found is part of the next buffer that is frozen.
    let outdated = match origin {
        Origin::Frozen(position) => {
            meta.log_position = position.0;
            match rest {
                [] => meta.backlog.take(),
                rest => meta.backlog.replace(output.backlog(rest).await?),
            }
        }
        Origin::Backlog => meta.backlog.take_if(|_| rest.is_empty()),
        Origin::Nowhere | Origin::Load => None,
    };
    outdated.map_or(Ok(()), |backlog| output.release(backlog.pages()))?;
    Ok((meta, merged.stop))
}
