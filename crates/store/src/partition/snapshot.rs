//! A partition at one point in time.

use std::sync::Arc;

use super::Handle;
use super::shared::{Layers, Shared};
use crate::cache::Cache;
use crate::error::Result;
use crate::range::{Direction, Scan};
use crate::tree::Tree;
use crate::value::{Source, Value};
use crate::writebuf::{EVERYTHING, WriteBuffer};

/// The layers, and how far to look into each buffer.
#[derive(Clone)]
pub(super) struct View {
    layers: Arc<Layers>,
    active_horizon: u32,
    frozen_horizon: u32,
}

impl View {
    pub fn new(shared: &Shared) -> Result<Self> {
        shared.ensure_open()?;
        // Or else a horizon could show a write that came after a load which this tree lacks.
        let layers = shared.current_layers();
        let active_horizon = layers.active.horizon();
        // A batch that is revealed reveals all before it, though their writers may not have woken yet.
        let frozen_horizon = match &layers.frozen {
            Some((frozen, _)) if active_horizon == 0 => frozen.horizon(),
            _ => EVERYTHING,
        };
        Ok(Self {
            layers: layers.clone(),
            active_horizon,
            frozen_horizon,
        })
    }

    fn buffers(&self) -> impl Iterator<Item = (&WriteBuffer, u32)> {
        let frozen = self
            .layers
            .frozen
            .as_ref()
            .map(|(buffer, _)| (&**buffer, self.frozen_horizon));
        [(&*self.layers.active, self.active_horizon)]
            .into_iter()
            .chain(frozen)
            .filter(|(_, horizon)| *horizon > 0)
    }

    pub async fn get(&self, cache: &Cache, key: &[u8]) -> Result<Option<Value>> {
        let buffered = self
            .buffers()
            .find_map(|(buffer, horizon)| buffer.get(key, horizon));
        match buffered {
            Some(change) => Ok(change
                .value()
                .is_some()
                .then_some(Value(Source::Buffered(change)))),
            None => self.layers.tree.get(cache, key).await,
        }
    }
}

/// A partition as it was between two batches.
///
/// Taking one takes constant time, and no writer ever waits for one. It keeps the pages of one generation from being
/// reused and up to two write buffers in memory; [`Stats`](crate::Stats) shows both as *pending*.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) handle: Handle,
    pub(super) view: View,
}

impl Snapshot {
    /// The value that `key` had.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Value>> {
        self.handle.shared().ensure_open()?;
        self.view.get(self.cache(), key).await
    }

    /// The records from `start` to before `end`, ascending.
    pub async fn scan(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.clone().into_scan(start, end, Direction::Forward)
    }

    /// The same records, descending.
    pub async fn scan_back(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.clone().into_scan(start, end, Direction::Backward)
    }

    pub(super) fn into_scan(
        self,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Scan> {
        self.handle.shared().ensure_open()?;
        Ok(Scan::new(self, start, end, direction))
    }

    /// Those that show anything, the newer first, with their horizons.
    pub(crate) fn buffers(&self) -> impl Iterator<Item = (&WriteBuffer, u32)> {
        self.view.buffers()
    }

    #[inline]
    pub(crate) fn tree(&self) -> &Tree {
        &self.view.layers.tree
    }

    #[inline]
    pub(crate) fn cache(&self) -> &Cache {
        &self.handle.shared().cache
    }
}
