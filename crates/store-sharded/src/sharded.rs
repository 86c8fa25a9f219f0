//! Calls, passed on to the shards that they concern.

use std::sync::Arc;

use futures_util::future::join_all;
use store::{Batch, Handle, Value};

use crate::error::of_shard;
use crate::scan::Direction;
use crate::{Error, Result, Routing, Scan};

/// An ordered map over several partitions. Clones share them, and may be used on any thread.
#[derive(Clone)]
pub struct Sharded {
    routing: Arc<Routing>,
    shards: Arc<[Handle]>,
}

impl Sharded {
    /// Joins partitions that are open. Their order and the routing have to be the same each time.
    pub fn from_handles(routing: Routing, shards: Vec<Handle>) -> Result<Self> {
        let (wanted, given) = (routing.shards(), shards.len());
        if wanted != given {
            return Err(Error::Routing(format!(
                "it has {wanted} shards, but {given} partitions are given"
            )));
        }
        Ok(Self {
            routing: routing.into(),
            shards: shards.into(),
        })
    }

    /// Which shard has which keys.
    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    /// The partitions, for their statistics, snapshots and checks. What is written to one has to be routed to it.
    pub fn shards(&self) -> &[Handle] {
        &self.shards
    }

    /// The value of a key.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Value>> {
        let shard = self.routing.shard_of(key);
        self.shards[shard].get(key).await.map_err(of_shard(shard))
    }

    /// Sets the value of a key.
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        let shard = self.routing.shard_of(key);
        self.shards[shard]
            .put(key, value)
            .await
            .map_err(of_shard(shard))
    }

    /// Removes a key, present or not.
    pub async fn delete(&self, key: &[u8]) -> Result<()> {
        let shard = self.routing.shard_of(key);
        self.shards[shard]
            .delete(key)
            .await
            .map_err(of_shard(shard))
    }

    /// Gives each shard its part of a batch. Each part is atomic; [the whole is not](crate#what-is-atomic).
    pub async fn batch(&self, batch: &Batch) -> Result<()> {
        batch.validate().map_err(Error::Batch)?;
        let mut parts = vec![Batch::new(); self.shards.len()];
        for (key, value) in batch.iter() {
            let part = &mut parts[self.routing.shard_of(key)];
            match value {
                Some(value) => part.put(key, value),
                None => part.delete(key),
            }
        }
        let mut writes = Vec::new();
        for (shard, part) in parts.iter().enumerate() {
            if !part.is_empty() {
                writes.push((shard, self.shards[shard].batch(part)));
            }
        }
        at_once(writes).await.map(drop)
    }

    /// The records of `[start, end)`, from the smallest key up.
    pub async fn scan(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.merged(start, end, Direction::Forward).await
    }

    /// The records of `[start, end)`, from the largest key down.
    pub async fn scan_back(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.merged(start, end, Direction::Backward).await
    }

    async fn merged(&self, start: &[u8], end: Option<&[u8]>, direction: Direction) -> Result<Scan> {
        let first = |shard: usize| async move {
            let mut scan = match direction {
                Direction::Forward => self.shards[shard].scan(start, end).await?,
                Direction::Backward => self.shards[shard].scan_back(start, end).await?,
            };
            Ok(scan.advance().await?.then_some((shard, scan)))
        };
        let shards = self.routing.shards_of(start, end);
        let scans = at_once(shards.map(|shard| (shard, first(shard))).collect()).await?;
        Ok(Scan::new(scans.into_iter().flatten().collect(), direction))
    }

    /// [`Handle::sync`], of all shards.
    pub async fn sync(&self) -> Result<()> {
        self.all(Handle::sync).await
    }

    /// [`Handle::flush`], of all shards.
    pub async fn flush(&self) -> Result<()> {
        self.all(Handle::flush).await
    }

    /// [`Handle::compact`], of all shards.
    pub async fn compact(&self) -> Result<()> {
        self.all(Handle::compact).await
    }

    /// [`Handle::close`], of all shards. To drop the last clone without it is as a crash.
    pub async fn close(&self) -> Result<()> {
        self.all(Handle::close).await
    }

    async fn all<'a, F>(&'a self, call: fn(&'a Handle) -> F) -> Result<()>
    where
        F: Future<Output = store::Result<()>>,
    {
        let calls = self.shards.iter().map(call).enumerate().collect();
        at_once(calls).await.map(drop)
    }
}

/// Runs calls of shards side by side, each to its end even if another fails.
async fn at_once<T>(calls: Vec<(usize, impl Future<Output = store::Result<T>>)>) -> Result<Vec<T>> {
    let (shards, calls): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
    let results = join_all(calls).await.into_iter().zip(shards);
    results
        .map(|(result, shard)| result.map_err(of_shard(shard)))
        .collect()
}
