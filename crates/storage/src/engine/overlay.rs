//! A file that is only read. What is written to it stays in memory.
//!
//! Engines write when they open: they repair, and mark their file as in use. Over this they can be opened without a
//! change to the disk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::RwLock;

const PAGE_BYTES: u64 = 4096;
/// 256 MiB. Opening an engine changes a few pages.
const PAGES_MAX: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Overlay {
    file: File,
    state: RwLock<State>,
}

#[derive(Debug)]
struct State {
    bytes: u64,
    /// How much of the file is visible. Zeros follow it.
    file_bytes: u64,
    /// The pages that were written, by offset.
    pages: BTreeMap<u64, Vec<u8>>,
}

/// Copies the bytes that two buffers have in common. Each is given with its offset in the file.
fn copy_overlap((from_at, from): (u64, &[u8]), (to_at, to): (u64, &mut [u8])) {
    let start = from_at.max(to_at);
    let end = (from_at + from.len() as u64).min(to_at + to.len() as u64);
    let within = |at: u64| (start - at) as usize..(end - at) as usize;
    if start < end {
        to[within(to_at)].copy_from_slice(&from[within(from_at)]);
    }
}

impl Overlay {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let state = State {
            bytes,
            file_bytes: bytes,
            pages: BTreeMap::new(),
        };
        Ok(Self {
            file,
            state: RwLock::new(state),
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.read().bytes
    }

    fn read_file(&self, file_bytes: u64, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let visible = file_bytes.saturating_sub(offset).min(out.len() as u64);
        let (stored, beyond) = out.split_at_mut(visible as usize);
        beyond.fill(0);
        self.file.read_exact_at(stored, offset)
    }

    pub(super) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (state, end) = (self.state.read(), offset.saturating_add(out.len() as u64));
        if end > state.bytes {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.read_file(state.file_bytes, offset, out)?;
        for (at, page) in state.pages.range(offset - offset % PAGE_BYTES..end) {
            copy_overlap((*at, page), (offset, out));
        }
        Ok(())
    }

    pub(super) fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let (mut state, end) = (self.state.write(), offset.saturating_add(data.len() as u64));
        let file_bytes = state.file_bytes;
        for at in (offset - offset % PAGE_BYTES..end).step_by(PAGE_BYTES as usize) {
            if state.pages.len() >= PAGES_MAX {
                return Err(io::Error::other(
                    "it needs more repairs than fit in memory while it is read-only",
                ));
            }
            let page = match state.pages.entry(at) {
                Entry::Occupied(page) => page.into_mut(),
                Entry::Vacant(place) => {
                    let mut page = vec![0; PAGE_BYTES as usize];
                    self.read_file(file_bytes, at, &mut page)?;
                    place.insert(page)
                }
            };
            copy_overlap((offset, data), (at, page));
        }
        state.bytes = state.bytes.max(end);
        Ok(())
    }

    pub(super) fn resize(&self, bytes: u64) {
        let mut state = self.state.write();
        (state.bytes, state.file_bytes) = (bytes, state.file_bytes.min(bytes));
        state.pages.split_off(&bytes);
        if let Some(last) = state.pages.get_mut(&(bytes - bytes % PAGE_BYTES)) {
            last[(bytes % PAGE_BYTES) as usize..].fill(0);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn it_behaves_like_a_file_and_leaves_its_file_alone() {
        let mut random = StdRng::seed_from_u64(1);
        let original: Vec<u8> = (0..15_000).map(|_| random.random()).collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &original).unwrap();
        for _ in 0..20 {
            let (overlay, mut model) = (Overlay::open(file.path()).unwrap(), original.clone());
            for _ in 0..10 {
                let (at, length) = (random.random_range(0..20_000), random.random_range(1..6000));
                if random.random_bool(0.3) {
                    overlay.resize(at as u64);
                    model.resize(at, 0);
                } else {
                    let data = vec![random.random(); length];
                    overlay.write_at(at as u64, &data).unwrap();
                    model.resize(model.len().max(at + length), 0);
                    model[at..at + length].copy_from_slice(&data);
                }
                let from = random.random_range(0..=model.len());
                let mut found = vec![7; model.len() - from];
                overlay.read_at(from as u64, &mut found).unwrap();
                assert!(found == model[from..]);
                assert!(overlay.read_at(overlay.bytes(), &mut [0]).is_err());
            }
        }
        assert!(std::fs::read(&file).unwrap() == original);
    }
}
