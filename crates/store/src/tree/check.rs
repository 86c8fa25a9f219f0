//! Reads all of a generation from the device, trusting nothing that is in memory.

use std::ops::Range;

use futures_util::stream::{self, StreamExt};

use crate::block::BlockDevice;
use crate::cache::loader::{read, read_value};
use crate::error::{Result, intact};
use crate::freelist::{FreeList, PageSet};
use crate::page::PageId;
use crate::page::meta::{Meta, Root};
use crate::page::node::Node;
use crate::page::overflow::Overflow;

const READS_IN_FLIGHT: usize = 32;

struct Check<'a> {
    device: &'a dyn BlockDevice,
    /// Each reference that is found is taken off it.
    unclaimed: FreeList,
    keys: u64,
}

/// Verifies every checksum, the order and the number of the keys, and that the stored free list counts exactly the
/// references that there are. Returns the pages in use.
pub(crate) async fn check(device: &dyn BlockDevice, meta: &Meta) -> Result<PageSet> {
    let unclaimed = FreeList::load(device, meta).await?;
    let used = unclaimed.used().clone();
    let mut check = Check {
        device,
        unclaimed,
        keys: 0,
    };
    if let Some(root) = meta.root {
        check
            .subtree(root, &read(device, root.pointer.id, 1).await?, &[], None)
            .await?;
    }
    check.values(Vec::from_iter(meta.backlog)).await?;
    intact(
        check.keys == meta.keys,
        meta.slot(),
        "its count of keys is wrong",
    )?;
    for id in 0..meta.pages {
        intact(
            check.unclaimed.count(id) == 0,
            id,
            "it is neither free nor reachable",
        )?;
    }
    Ok(used)
}

impl Check<'_> {
    async fn subtree(
        &mut self,
        root: Root,
        page: &[u8],
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<()> {
        let (node, id) = (
            Node::verify(page, root.pointer, root.level)?,
            root.pointer.id,
        );
        let is_within = node.rank(start) == 0 && end.is_none_or(|end| node.rank(end) == node.len());
        intact(is_within, id, "its keys are not between its separators")?;
        self.claim(id..id + 1)?;
        if root.level == 0 {
            self.keys += node.len() as u64;
            return self
                .values((0..node.len()).filter_map(|at| node.overflow(at)).collect())
                .await;
        }
        let device = self.device;
        let reads = (0..node.len()).map(|at| read(device, node.child(at).id, 1));
        let mut children = stream::iter(reads).buffered(READS_IN_FLIGHT).enumerate();
        while let Some((at, page)) = children.next().await {
            let next = (at + 1 < node.len()).then(|| node.key(at + 1));
            Box::pin(self.subtree(
                root.child(node, at),
                &page?,
                &node.key(at),
                next.as_deref().or(end),
            ))
            .await?;
        }
        Ok(())
    }

    async fn values(&mut self, values: Vec<Overflow>) -> Result<()> {
        let device = self.device;
        let in_flight = if values.iter().all(|value| value.is_cached()) {
            READS_IN_FLIGHT
        } else {
            1
        };
        let reads = values
            .into_iter()
            .map(async |value| read_value(device, value).await.map(|_| value.pages()));
        let mut verified = stream::iter(reads).buffered(in_flight);
        while let Some(pages) = verified.next().await {
            self.claim(pages?)?;
        }
        Ok(())
    }

    fn claim(&mut self, mut pages: Range<PageId>) -> Result<()> {
        pages.try_for_each(|id| self.unclaimed.release(id).map(drop))
    }
}
