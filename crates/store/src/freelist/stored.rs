//! The free list on the device: pages of counts, copied on write like all others, and a chain of pages that lists them.
//!
//! These pages do not count themselves: they are known to be in use by having been read. So storing the list does not
//! change what has to be stored.

use futures_util::future::join_all;

use super::{Chunk, FreeList};
use crate::block::{BlockDevice, Buffer};
use crate::cache::loader::read;
use crate::error::{Result, intact};
use crate::page::meta::Meta;
use crate::page::{BODY_BYTES, HEADER_BYTES, Kind, PageId, PageRef, put, seal};

/// A page of the directory begins with the pointer to the next.
const CHUNKS_PER_PAGE: usize = BODY_BYTES / PageRef::BYTES - 1;

impl FreeList {
    pub async fn load(device: &dyn BlockDevice, meta: &Meta) -> Result<Self> {
        let mut list = Self::default();
        (0..meta.reserved_pages()).for_each(|id| list.used.insert(id));
        let mut next = meta.directory;
        while let Some(pointer) = next {
            let page = read(device, pointer.id, 1).await?;
            pointer.verify(&page, Kind::Directory)?;
            list.find_in_use(pointer.id, meta)?;
            list.directory.push(pointer.id);
            let (pointers, _) = page[HEADER_BYTES..].as_chunks::<{ PageRef::BYTES }>();
            let mut pointers = pointers.iter().map(|it| PageRef::decode(it));
            next = pointers.next().and_then(PageRef::non_null);
            let chunks = pointers.map_while(PageRef::non_null);
            for (chunk, page) in
                join_all(chunks.map(async |chunk| (chunk, read(device, chunk.id, 1).await))).await
            {
                list.load_chunk(chunk, &page?, meta)?;
            }
        }
        Ok(list)
    }

    fn load_chunk(&mut self, pointer: PageRef, page: &[u8], meta: &Meta) -> Result<()> {
        pointer.verify(page, Kind::Counts)?;
        self.find_in_use(pointer.id, meta)?;
        let counts = &page[HEADER_BYTES..];
        let first = (self.chunks.len() * BODY_BYTES) as PageId;
        for (id, _) in (first..).zip(counts).filter(|(_, count)| **count > 0) {
            self.find_in_use(id, meta)?;
        }
        self.chunks.push(Chunk {
            counts: counts.into(),
            stored: Some(pointer),
            is_dirty: false,
        });
        Ok(())
    }

    fn find_in_use(&mut self, id: PageId, meta: &Meta) -> Result<()> {
        intact(
            id < meta.pages && !self.used.contains(id),
            id,
            "it is in the free list twice, or is out of range",
        )?;
        self.used.insert(id);
        Ok(())
    }

    /// Has the next commit move all pages of the list.
    pub fn touch(&mut self) {
        self.chunks
            .iter_mut()
            .for_each(|chunk| chunk.is_dirty = true);
    }

    /// The last step of a commit: hands what has changed to `write`, and returns the head of the directory.
    pub fn store(
        &mut self,
        generation: u64,
        mut write: impl FnMut(PageId, Buffer),
    ) -> Option<PageRef> {
        let mut chunks = std::mem::take(&mut self.chunks);
        let outdated = chunks
            .iter_mut()
            .filter(|chunk| chunk.is_dirty)
            .filter_map(|chunk| chunk.stored.take());
        for id in outdated
            .map(|pointer| pointer.id)
            .chain(self.directory.drain(..))
        {
            self.used.remove(id);
        }
        while let Some(empty) = chunks.pop_if(|chunk| chunk.counts.iter().all(|count| *count == 0))
        {
            if let Some(pointer) = empty.stored {
                self.used.remove(pointer.id);
            }
        }

        let mut store = |list: &mut Self, kind, body: &[u8]| {
            let id = list.first_fit(1);
            list.take(id);
            let mut page = Buffer::zeroed(1);
            put(&mut page, HEADER_BYTES, body);
            let pointer = seal(&mut page, kind, id, generation);
            write(id, page);
            pointer
        };
        let mut next = PageRef::default();
        for listed in chunks.chunks_mut(CHUNKS_PER_PAGE).rev() {
            let mut body = next.encode().to_vec();
            for chunk in listed {
                body.extend(
                    chunk
                        .stored
                        .get_or_insert_with(|| store(self, Kind::Counts, &chunk.counts))
                        .encode(),
                );
                chunk.is_dirty = false;
            }
            next = store(self, Kind::Directory, &body);
            self.directory.push(next.id);
        }
        self.chunks = chunks;
        next.non_null()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::block::memory::MemoryBlockDevice;
    use crate::executor::block_on;
    use crate::freelist::Leases;

    #[test]
    fn a_directory_of_several_pages_is_read_back_and_shrinks() {
        block_on(async {
            let (device, leases) = (MemoryBlockDevice::new(1000), Leases::default());
            let far = (CHUNKS_PER_PAGE * BODY_BYTES) as u64 + 7;
            let mut meta = Meta {
                pages: far + 1,
                ..Meta::default()
            };
            let mut list = FreeList::load(&device, &meta).await.unwrap();
            let _lease = leases.grant(list.used.clone());
            list.begin_commit(&leases);
            list.reference(far..far + 1);
            let mut writes = Vec::new();
            meta.directory = list.store(2, |id, page| {
                writes.push(device.write(id, vec![page.into()]))
            });
            assert!(join_all(writes).await.iter().all(Result::is_ok));

            let mut loaded = FreeList::load(&device, &meta).await.unwrap();
            assert_eq!((loaded.directory.len(), loaded.count(far)), (2, 1));
            assert_eq!(loaded.used.len(), list.used.len());
            assert!(loaded.release(far).unwrap());
            assert_eq!(loaded.store(3, |_, _| ()), None);
            assert_eq!(loaded.used.len(), meta.reserved_pages());
        });
    }
}
