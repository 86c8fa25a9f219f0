//! Creation and recovery.

use std::io::ErrorKind;
use std::sync::Arc;

use super::record::Record;
use super::{PartitionConfig, Recovery};
use crate::block::{BlockDevice, Buffer};
use crate::cache::loader::{read, read_value, within};
use crate::error::{Error, Result, intact};
use crate::freelist::FreeList;
use crate::page::PageId;
use crate::page::meta::{META_PAGES, Meta};
use crate::page::node::Node;
use crate::tree::check::check;
use crate::wal::{Position, Region, Replay, Wal, WalMode};
use crate::writebuf::{Batch, WriteBuffer};

/// All that a partition starts from.
pub(super) struct Opened {
    pub device: Arc<dyn BlockDevice>,
    pub meta: Meta,
    pub free: FreeList,
    pub wal: Option<Arc<Wal>>,
    pub replayed: Arc<WriteBuffer>,
    pub recovery: Recovery,
}

pub(super) async fn format(device: &Arc<dyn BlockDevice>, config: PartitionConfig) -> Result<()> {
    for slot in 0..META_PAGES {
        match read_meta(device, slot).await {
            Err(Error::NotAStore) => {}
            Err(error @ Error::Io(_)) => return Err(error),
            _ => return Err(Error::AlreadyExists),
        }
    }
    let log_pages = if config.wal_mode == WalMode::None {
        0
    } else {
        config.wal_pages
    };
    let mut meta = Meta {
        identity: fastrand::u64(..),
        log_pages,
        ..Meta::default()
    };
    meta.pages = meta.reserved_pages();
    if device.pages() < meta.pages {
        device.resize(meta.pages).await?;
        device.flush().await?;
    }
    if log_pages > 0 {
        Wal::create(device.clone(), log_region(&meta), config.wal_mode)
            .await?
            .close()
            .await?;
    }
    // Both, so that a meta which is missing always means damage.
    for generation in 0..META_PAGES {
        meta.generation = generation;
        device
            .write_durable(meta.slot(), Arc::new(meta.encode()))
            .await?;
    }
    Ok(())
}

pub(super) async fn recover(
    device: Arc<dyn BlockDevice>,
    config: PartitionConfig,
) -> Result<Opened> {
    // A process that was killed may have left its last meta in a volatile cache. It has to be durable before the pages
    // of the generation before it are reused.
    device.flush().await?;
    let (meta, free, fell_back) = choose_generation(&device).await?;
    let mut opened = Opened {
        device,
        meta,
        free,
        wal: None,
        replayed: Arc::new(WriteBuffer::new(config.write_buffer_bytes)),
        recovery: Recovery {
            generation: meta.generation,
            fell_back,
            replayed_batches: 0,
        },
    };
    if let Some(backlog) = meta.backlog {
        let batch = Batch::decode(read_value(&opened.device, backlog).await?.to_vec());
        let batch = batch.ok_or(Error::Corrupt {
            page: backlog.pages().start,
            reason: "the backlog is malformed",
        })?;
        opened.replayed.reveal(opened.replayed.append(&batch));
    }
    if meta.log_pages > 0 {
        replay(&mut opened, config.wal_mode).await?;
    } else if config.wal_mode != WalMode::None {
        return Err(Error::NoLog);
    }
    // This comes last, so that an opening which fails destroys no evidence. Without a log it can wait for the first
    // commit: a host that finds the older generation too old can leave the device as it was.
    if fell_back && opened.wal.is_some() {
        erase_other_meta(&opened.device, &meta).await?;
    }
    Ok(opened)
}

/// Before anything is written after a fallback: the meta that was given up could seem intact on another day, when some
/// of its pages have been reused.
pub(super) async fn erase_other_meta(device: &dyn BlockDevice, kept: &Meta) -> Result<()> {
    let other = (kept.slot() + 1) % META_PAGES;
    if !matches!(read_meta(device, other).await, Err(Error::NotAStore)) {
        device
            .write_durable(other, Arc::new(Buffer::zeroed(1)))
            .await?;
    }
    Ok(())
}

/// Only damage leads to the older generation. A read that fails may succeed the next time, and no commit is given up
/// for that.
async fn choose_generation(device: &dyn BlockDevice) -> Result<(Meta, FreeList, bool)> {
    let (mut metas, mut damage) = (Vec::new(), Error::NotAStore);
    for slot in 0..META_PAGES {
        match read_meta(device, slot).await {
            Ok(meta) => metas.push(meta),
            Err(Error::NotAStore) => {}
            Err(error @ Error::Corrupt { .. }) => damage = error,
            Err(error) => return Err(error),
        }
    }
    metas.sort_by_key(|meta| meta.generation);
    let (survivor, newer) = (*metas.first().ok_or(damage)?, metas.get(1));
    if let Some(newer) = newer {
        match load(device, newer).await {
            Err(Error::Corrupt { .. }) => {}
            loaded => return Ok((*newer, loaded?, false)),
        }
    }
    let free = load(device, &survivor).await?;
    // A commit that followed the lost one may have begun to reuse the survivor's pages.
    check(device, &survivor).await?;
    Ok((survivor, free, true))
}

async fn read_meta(device: &dyn BlockDevice, slot: PageId) -> Result<Meta> {
    if slot >= device.pages() {
        return Err(Error::NotAStore);
    }
    Meta::decode(&read(device, slot, 1).await?, slot)
}

async fn load(device: &dyn BlockDevice, meta: &Meta) -> Result<FreeList> {
    within(device, meta.pages)?;
    if let Some(root) = meta.root {
        Node::verify(
            &read(device, root.pointer.id, 1).await?,
            root.pointer,
            root.level,
        )?;
    }
    FreeList::load(device, meta).await
}

fn log_region(meta: &Meta) -> Region {
    Region {
        first_page: META_PAGES,
        pages: meta.log_pages,
        salt: meta.identity,
    }
}

/// The log holds what two write buffers held, so it is replayed into memory, and opening needs no room on the device.
async fn replay(opened: &mut Opened, mode: WalMode) -> Result<()> {
    let damage = || Error::Corrupt {
        page: META_PAGES,
        reason: "the log that begins there has lost records",
    };
    let classify = |error: std::io::Error| {
        if error.kind() == ErrorKind::InvalidData {
            damage()
        } else {
            error.into()
        }
    };
    let mut replay = Replay::new(
        opened.device.clone(),
        log_region(&opened.meta),
        Position(opened.meta.log_position),
    );
    while let Some(record) = replay.next().await.map_err(classify)? {
        match Record::decode(record).ok_or_else(damage)? {
            Record::Batch(batch) => {
                opened.replayed.reveal(opened.replayed.append(&batch));
                opened.recovery.replayed_batches += 1;
            }
            Record::Requires { generation } => {
                let reason = "the log continues from a later commit, which is lost";
                intact(
                    generation <= opened.meta.generation,
                    opened.meta.slot(),
                    reason,
                )?;
            }
        }
    }
    opened.wal = Some(Arc::new(replay.finish(mode).await?));
    Ok(())
}
