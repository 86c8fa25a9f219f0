//! A partition: write buffers over a tree on one device, and the tasks that do its I/O.

mod committer;
mod config;
mod handle;
mod image;
mod open;
mod record;
mod shared;
mod snapshot;
mod stats;
mod tasks;
mod thread;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::block::BlockDevice;
use crate::error::Result;
pub use config::PartitionConfig;
pub use handle::Handle;
pub use image::Image;
use shared::Shared;
pub use snapshot::Snapshot;
pub use stats::{Accounting, Recovery, Stats};
use tasks::Tasks;
pub use thread::wait;

/// An ordered map on a device. It has all methods of [`Handle`].
///
/// It belongs to the [`executor`](crate::executor) on which it was opened, and its I/O goes on while that runs. To
/// drop it without [`close`](Handle::close) is to crash: what is not durable is lost.
pub struct Partition {
    handle: Handle,
    tasks: Tasks,
}

impl Partition {
    /// [`create_with`](Self::create_with) the default settings.
    pub async fn create(device: impl BlockDevice) -> Result<Self> {
        Self::create_with(device, PartitionConfig::default()).await
    }

    /// Makes an empty partition on a device that holds none. The device is grown as needed.
    pub async fn create_with(device: impl BlockDevice, config: PartitionConfig) -> Result<Self> {
        let device: Arc<dyn BlockDevice> = Arc::new(device);
        open::format(&device, config).await?;
        Self::start(device, config).await
    }

    /// [`open_with`](Self::open_with) the default settings.
    pub async fn open(device: impl BlockDevice) -> Result<Self> {
        Self::open_with(device, PartitionConfig::default()).await
    }

    /// Opens the newest generation and replays the log. See [`recovery`](Handle::recovery) for what was found.
    pub async fn open_with(device: impl BlockDevice, config: PartitionConfig) -> Result<Self> {
        Self::start(Arc::new(device), config).await
    }

    /// For other threads and tasks.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    async fn start(device: Arc<dyn BlockDevice>, config: PartitionConfig) -> Result<Self> {
        let opened = open::recover(device, config).await?;
        let shared = Arc::new(Shared::new(&opened, config));
        Ok(Self {
            handle: Handle::new(shared.clone()),
            tasks: Tasks::start(shared, opened),
        })
    }
}

impl Deref for Partition {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Partition").field(&self.stats()).finish()
    }
}
