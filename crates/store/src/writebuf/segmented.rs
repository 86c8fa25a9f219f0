//! An array that grows by segments: a push never copies what is there, and leaves no outgrown block to the allocator.

use std::ops::{Index, IndexMut};

const SEGMENT_LEN: u32 = 512;

pub(super) struct Segmented<T> {
    segments: Vec<Vec<T>>,
    len: u32,
}

impl<T> Segmented<T> {
    pub fn new() -> Self {
        Self {
            segments: Vec::new(),
            len: 0,
        }
    }

    pub fn len(&self) -> u32 {
        self.len
    }

    pub fn push(&mut self, item: T) {
        if self.len.is_multiple_of(SEGMENT_LEN) {
            self.segments.push(Vec::with_capacity(SEGMENT_LEN as usize));
        }
        self.segments[(self.len / SEGMENT_LEN) as usize].push(item);
        self.len += 1;
    }
}

impl<T> Index<u32> for Segmented<T> {
    type Output = T;

    fn index(&self, at: u32) -> &T {
        &self.segments[(at / SEGMENT_LEN) as usize][(at % SEGMENT_LEN) as usize]
    }
}

impl<T> IndexMut<u32> for Segmented<T> {
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.segments[(at / SEGMENT_LEN) as usize][(at % SEGMENT_LEN) as usize]
    }
}
