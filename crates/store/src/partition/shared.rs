//! What the threads of a partition share, and the way of a write into it.
//!
//! Locks are taken in this order and none is held across an `await`: the gate, the layers, a write buffer.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::committer::Job;
use super::open::Opened;
use super::record::Record;
use super::{PartitionConfig, Recovery, Stats};
use crate::block::{DeviceKind, OnFull};
use crate::cache::Cache;
use crate::error::{Error, Result};
use crate::executor::Notify;
use crate::freelist::Leases;
use crate::mailbox::Mailbox;
use crate::tree::Tree;
use crate::wal::{Full, Position, Ticket, Wal, WalMode};
use crate::writebuf::{Batch, EVERYTHING, WriteBuffer};

/// The content of a partition. Each layer hides those after it.
#[derive(Clone)]
pub(super) struct Layers {
    pub active: Arc<WriteBuffer>,
    /// The buffer that is being committed, and where its records end in the log.
    pub frozen: Option<(Arc<WriteBuffer>, Position)>,
    pub tree: Tree,
}

/// Whoever holds it may append or replace the layers. So the log and the buffers have batches in one order.
struct Gate {
    /// Why no write is taken any more.
    refusal: Option<Error>,
    wal: Option<Arc<Wal>>,
    /// The generation of the last [`Record::Requires`].
    required_generation: u64,
    holds_logged_writes: bool,
}

/// What became of a batch at the gate.
enum Admission {
    Done,
    /// To be revealed when the log acknowledges it, so that nobody reads what the log may yet lose.
    Logged {
        wal: Arc<Wal>,
        ticket: Ticket,
        buffer: Arc<WriteBuffer>,
        horizon: u32,
    },
    /// Both buffers are full, or writes are held.
    AfterCommit,
    LogFull,
    LargerThanLog,
}

#[derive(Default)]
pub(super) struct Counters {
    pub device_pages: AtomicU64,
    pub writes: AtomicU64,
    pub pages_written: AtomicU64,
    stalls: AtomicU64,
}

pub(super) struct Shared {
    pub config: PartitionConfig,
    pub recovery: Recovery,
    pub cache: Cache,
    pub leases: Leases,
    pub jobs: Mailbox<Job>,
    pub counters: Counters,
    /// How closing went. It stays empty if the partition ends in another way.
    pub closed: OnceLock<Result<()>>,
    pub on_full: OnceLock<OnFull>,
    backend: DeviceKind,
    gate: Mutex<Gate>,
    layers: RwLock<Arc<Layers>>,
    committed_buffers: Mutex<Vec<Weak<WriteBuffer>>>,
    is_shut: AtomicBool,
    has_ended: Mutex<bool>,
    ended: Notify,
}

impl Shared {
    pub fn new(opened: &Opened, config: PartitionConfig) -> Self {
        let leases = Leases::default();
        let tree = Tree {
            meta: opened.meta,
            lease: leases.grant(opened.free.used().clone()),
        };
        Self {
            config,
            recovery: opened.recovery,
            cache: Cache::new(config.cache_pages, &opened.device),
            leases,
            jobs: Mailbox::new(),
            closed: OnceLock::new(),
            on_full: OnceLock::new(),
            counters: Counters {
                device_pages: opened.device.pages().into(),
                ..Counters::default()
            },
            backend: opened.device.kind(),
            gate: Mutex::new(Gate {
                refusal: None,
                wal: opened.wal.clone(),
                required_generation: 0,
                holds_logged_writes: false,
            }),
            layers: RwLock::new(Arc::new(Layers {
                active: opened.replayed.clone(),
                frozen: None,
                tree,
            })),
            committed_buffers: Mutex::default(),
            is_shut: AtomicBool::new(false),
            has_ended: Mutex::new(false),
            ended: Notify::new(),
        }
    }

    pub fn layers(&self) -> Arc<Layers> {
        self.layers.read().clone()
    }

    /// The layers, which are not replaced while this is held.
    pub fn current_layers(&self) -> RwLockReadGuard<'_, Arc<Layers>> {
        self.layers.read()
    }

    pub fn hold_logged_writes(&self, holds: bool) {
        self.gate.lock().holds_logged_writes = holds;
    }

    pub async fn write(&self, batch: &Batch) -> Result<()> {
        batch.validate()?;
        loop {
            let remedy = match self.admit(batch)? {
                Admission::Done => return Ok(()),
                Admission::Logged {
                    wal,
                    ticket,
                    buffer,
                    horizon,
                } => {
                    wal.acknowledged(ticket)
                        .await
                        .map_err(|error| self.refuse(error.into()))?;
                    buffer.reveal(horizon);
                    return Ok(());
                }
                Admission::LargerThanLog => {
                    return self
                        .jobs
                        .ask(|reply| Job::Load(batch.clone().into_sorted(), reply))
                        .await;
                }
                Admission::AfterCommit => |reply| Job::CommitFrozen(Some(reply)),
                Admission::LogFull => Job::Flush,
            };
            self.counters.stalls.fetch_add(1, Relaxed);
            self.jobs.ask(remedy).await?;
        }
    }

    fn admit(&self, batch: &Batch) -> Result<Admission> {
        let mut gate = self.gate.lock();
        let wal = self.log(&gate)?;
        if batch.is_empty() {
            return Ok(Admission::Done);
        }
        if wal.is_some_and(|wal| !wal.can_hold(batch.encoded().len())) {
            return Ok(Admission::LargerThanLog);
        }
        if wal.is_some() && gate.holds_logged_writes {
            return Ok(Admission::AfterCommit);
        }
        let mut layers = self.layers();
        let has_room = layers.active.has_room_for(batch);
        // One half of the log is released while the other fills.
        let is_log_long = wal.is_some_and(|wal| wal.used_pages() > layers.tree.meta.log_pages / 2);
        if layers.frozen.is_none() && (!has_room || is_log_long) {
            self.freeze_behind(&gate);
            // If the mailbox is full, any of its jobs will do.
            self.jobs.offer(Job::CommitFrozen(None));
            layers = self.layers();
        } else if !has_room {
            return Ok(Admission::AfterCommit);
        }
        let buffer = &layers.active;
        let Some(wal) = wal.cloned() else {
            buffer.reveal(buffer.append(batch));
            return Ok(Admission::Done);
        };
        let required = layers.tree.meta.unlogged_generation;
        if gate.required_generation < required
            && wal.append(&Record::encode_requires(required)).is_err()
        {
            return Ok(Admission::LogFull);
        }
        gate.required_generation = required;
        Ok(match wal.append(batch.encoded()) {
            Ok(ticket) => Admission::Logged {
                wal,
                ticket,
                horizon: buffer.append(batch),
                buffer: buffer.clone(),
            },
            Err(Full) => Admission::LogFull,
        })
    }

    /// The log, if writes go to it.
    fn log<'a>(&self, gate: &'a Gate) -> Result<Option<&'a Arc<Wal>>> {
        let wal = gate
            .wal
            .as_ref()
            .filter(|_| self.config.wal_mode != WalMode::None);
        gate.refusal.clone().map_or(Ok(wal), Err)
    }

    pub async fn sync(&self) -> Result<()> {
        let wal = self.log(&self.gate.lock())?.cloned();
        match wal {
            Some(wal) => wal.sync().await.map_err(|error| self.refuse(error.into())),
            None => self.jobs.ask(Job::Flush).await,
        }
    }

    /// Freezes the active buffer, unless one is frozen or there is nothing to commit.
    pub fn freeze(&self) {
        self.freeze_behind(&self.gate.lock());
    }

    fn freeze_behind(&self, gate: &Gate) {
        let old = self.layers();
        let committed = Position(old.tree.meta.log_position);
        let cut = gate.wal.as_ref().map_or(committed, |wal| wal.cut());
        if old.frozen.is_none() && (!old.active.is_empty() || cut != committed) {
            *self.layers.write() = Arc::new(Layers {
                active: Arc::new(WriteBuffer::new(self.config.write_buffer_bytes)),
                frozen: Some((old.active.clone(), cut)),
                tree: old.tree.clone(),
            });
        }
    }

    /// Shows readers a tree that is durable.
    pub fn publish(&self, tree: Tree, covers_frozen: bool) {
        let _gate = self.gate.lock();
        let mut layers = Layers {
            tree,
            ..Layers::clone(&self.layers())
        };
        if covers_frozen && let Some((buffer, _)) = &layers.frozen {
            // A slice shows parts of batches whose writers may not have woken yet.
            buffer.reveal(EVERYTHING);
        }
        let is_merged = covers_frozen && layers.tree.meta.backlog.is_none();
        if let Some((buffer, _)) = layers.frozen.take_if(|_| is_merged) {
            let mut committed = self.committed_buffers.lock();
            committed.retain(|buffer| buffer.strong_count() > 0);
            committed.push(Arc::downgrade(&buffer));
        }
        *self.layers.write() = Arc::new(layers);
    }

    /// Takes no more writes. Returns the first reason that was given.
    pub fn refuse(&self, reason: Error) -> Error {
        self.gate.lock().refusal.get_or_insert(reason).clone()
    }

    /// Takes no more calls at all, and has the tasks end.
    pub fn shut(&self) {
        self.is_shut.store(true, Relaxed);
        self.gate.lock().refusal = Some(Error::Closed);
        self.jobs.close();
        self.cache.close();
    }

    pub fn ensure_open(&self) -> Result<()> {
        if self.is_shut.load(Relaxed) {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }

    /// The tasks are gone, and the device with them.
    pub fn end(&self) {
        self.shut();
        self.gate.lock().wal = None;
        *self.has_ended.lock() = true;
        self.ended.notify_all();
    }

    pub async fn ended(&self) {
        self.ended.until(|| *self.has_ended.lock()).await;
    }

    pub fn stats(&self) -> Stats {
        let Layers {
            active,
            frozen,
            tree,
        } = &*self.layers();
        let (used_pages, leased_pages) = (tree.lease.len(), self.leases.pages().len());
        let device_pages = self.counters.device_pages.load(Relaxed);
        let pending_buffers: Vec<_> = self
            .committed_buffers
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        Stats {
            backend: self.backend,
            generation: tree.meta.generation,
            keys: tree.meta.keys,
            height: tree.meta.root.map_or(0, |root| u32::from(root.level) + 1),
            device_pages,
            used_pages,
            free_pages: device_pages.saturating_sub(leased_pages),
            pending_pages: leased_pages - used_pages,
            snapshot_alarm: leased_pages - used_pages > self.config.snapshot_alarm_pages,
            cached_pages: self.cache.cached_pages() as u64,
            buffered_bytes: (active.bytes()
                + frozen.as_ref().map_or(0, |(buffer, _)| buffer.bytes()))
                as u64,
            pending_bytes: pending_buffers
                .iter()
                .map(|buffer| buffer.bytes() as u64)
                .sum(),
            reads: self.cache.reads.load(Relaxed),
            pages_read: self.cache.pages_read.load(Relaxed),
            writes: self.counters.writes.load(Relaxed),
            pages_written: self.counters.pages_written.load(Relaxed),
            stalls: self.counters.stalls.load(Relaxed),
        }
    }
}
