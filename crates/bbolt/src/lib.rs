//! The files of bbolt, in which etcd keeps its data: a [`Reader`] of whole files, and a [`Writer`] of new ones.
//!
//! ```text
//!   file     := meta meta page*                 pages of one size, by number; integers are little-endian
//!   page     := number u64 | kind u16 | count u16 | overflow u32 | body       `overflow` more pages belong to it
//!
//!   meta     := magic u32 (ed0cdaed) | version u32 (2) | page size u32 | flags u32                      kind 0x04
//!             | bucket | free list's page u64 | pages u64 | transaction u64 | FNV-1a of these 56 bytes u64
//!   branch   := (offset u32 | key length u32 | child's page u64)*count | key*                           kind 0x01
//!   leaf     := (flags u32 | offset u32 | key length u32 | value length u32)*count | (key | value)*     kind 0x02
//!   free     := (page u64)*count                                                                        kind 0x10
//!
//!   bucket   := root's page u64 | sequence u64 | page, only if the root's page is 0
//! ```
//!
//! The sound meta with the later transaction counts. Its bucket is a B+ tree whose keys are names, with flag 1 and a
//! bucket as the value. An offset counts from the element that it stands in. The key of a branch's element is the first
//! one of its child. etcd nests no buckets, and neither does this crate.
//!
//! Why not `bbolt-rs`: it is the whole database, transactions over a mapped file. A snapshot has to leave as a stream,
//! without a file, and one that arrives may be damaged or hostile, so it is read with checked bounds and no `unsafe`.

#![forbid(unsafe_code)]

mod appended;
mod page;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use appended::AppendedSize;
pub use reader::{Bucket, ReadError, Reader, Source};
pub use writer::{Head, WriteError, Writer};
