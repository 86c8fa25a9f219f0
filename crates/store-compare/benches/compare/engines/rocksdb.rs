//! RocksDB, through the C interface of the system's library: the crate would compile it from source. With Bloom filters
//! and without compression, as the values are random.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::ptr::{null, null_mut};

use super::{Engine, Load, Settings};
use crate::records::{Change, Key, number_of};

type Object = *mut c_void;
type Failure = *mut *mut c_char;

#[rustfmt::skip]
#[link(name = "rocksdb")]
unsafe extern "C" {
    fn rocksdb_options_create() -> Object;
    fn rocksdb_options_destroy(options: Object);
    fn rocksdb_options_set_create_if_missing(options: Object, on: u8);
    fn rocksdb_options_set_compression(options: Object, kind: c_int);
    fn rocksdb_options_set_use_direct_reads(options: Object, on: u8);
    fn rocksdb_options_set_write_buffer_size(options: Object, bytes: usize);
    fn rocksdb_options_set_block_based_table_factory(options: Object, table: Object);
    fn rocksdb_block_based_options_create() -> Object;
    fn rocksdb_block_based_options_destroy(table: Object);
    fn rocksdb_block_based_options_set_block_cache(table: Object, cache: Object);
    fn rocksdb_block_based_options_set_filter_policy(table: Object, policy: Object);
    fn rocksdb_filterpolicy_create_bloom_full(bits_per_key: f64) -> Object;
    fn rocksdb_cache_create_lru(bytes: usize) -> Object;
    fn rocksdb_cache_destroy(cache: Object);
    fn rocksdb_readoptions_create() -> Object;
    fn rocksdb_readoptions_destroy(options: Object);
    fn rocksdb_writeoptions_create() -> Object;
    fn rocksdb_writeoptions_destroy(options: Object);
    fn rocksdb_writeoptions_set_sync(options: Object, on: u8);
    fn rocksdb_writeoptions_disable_WAL(options: Object, disable: c_int);
    fn rocksdb_flushoptions_create() -> Object;
    fn rocksdb_flushoptions_destroy(options: Object);
    fn rocksdb_open(options: Object, path: *const c_char, failure: Failure) -> Object;
    fn rocksdb_close(db: Object);
    fn rocksdb_writebatch_create() -> Object;
    fn rocksdb_writebatch_destroy(batch: Object);
    fn rocksdb_writebatch_put(batch: Object, key: *const u8, key_len: usize, value: *const u8, value_len: usize);
    fn rocksdb_writebatch_delete(batch: Object, key: *const u8, len: usize);
    fn rocksdb_write(db: Object, options: Object, batch: Object, failure: Failure);
    fn rocksdb_flush(db: Object, options: Object, failure: Failure);
    fn rocksdb_compact_range(db: Object, start: *const u8, start_len: usize, end: *const u8, end_len: usize);
    fn rocksdb_get_pinned(db: Object, options: Object, key: *const u8, len: usize, failure: Failure) -> Object;
    fn rocksdb_pinnableslice_value(slice: Object, len: *mut usize) -> *const u8;
    fn rocksdb_pinnableslice_destroy(slice: Object);
    fn rocksdb_create_iterator(db: Object, options: Object) -> Object;
    fn rocksdb_iter_destroy(iterator: Object);
    fn rocksdb_iter_seek(iterator: Object, key: *const u8, len: usize);
    fn rocksdb_iter_valid(iterator: Object) -> u8;
    fn rocksdb_iter_next(iterator: Object);
    fn rocksdb_iter_value(iterator: Object, len: *mut usize) -> *const u8;
}

fn checked<T>(call: impl FnOnce(Failure) -> T) -> T {
    let mut failure = null_mut();
    let result = call(&raw mut failure);
    if !failure.is_null() {
        // SAFETY: RocksDB has put a C string there.
        panic!("{:?}", unsafe { CStr::from_ptr(failure) });
    }
    result
}

/// Its objects live until `close` takes it.
pub struct RocksDb {
    db: Object,
    reading: Object,
    writing: Object,
}

// SAFETY: a database may be called from many threads, and the options are only read.
unsafe impl Sync for RocksDb {}

impl Engine for RocksDb {
    const NAME: &str = "rocksdb";

    async fn open(settings: Settings<'_>) -> Self {
        let path = CString::new(settings.dir.as_os_str().as_bytes()).unwrap();
        let is_durable = settings.load == Load::Durable;
        // SAFETY: each object is used between its making and its end. The table's options take the filter over, and
        // the database copies or shares the rest.
        unsafe {
            let (options, table) = (
                rocksdb_options_create(),
                rocksdb_block_based_options_create(),
            );
            let cache = rocksdb_cache_create_lru(settings.cache_bytes);
            let filter = rocksdb_filterpolicy_create_bloom_full(10.0);
            rocksdb_block_based_options_set_block_cache(table, cache);
            rocksdb_block_based_options_set_filter_policy(table, filter);
            rocksdb_options_set_block_based_table_factory(options, table);
            rocksdb_options_set_create_if_missing(options, 1);
            rocksdb_options_set_compression(options, 0);
            rocksdb_options_set_use_direct_reads(options, (settings.load == Load::Uncached).into());
            rocksdb_options_set_write_buffer_size(options, settings.buffer_bytes);
            let db = checked(|failure| rocksdb_open(options, path.as_ptr(), failure));
            rocksdb_options_destroy(options);
            rocksdb_block_based_options_destroy(table);
            rocksdb_cache_destroy(cache);
            let (reading, writing) = (rocksdb_readoptions_create(), rocksdb_writeoptions_create());
            rocksdb_writeoptions_set_sync(writing, is_durable.into());
            rocksdb_writeoptions_disable_WAL(writing, (!is_durable).into());
            Self {
                db,
                reading,
                writing,
            }
        }
    }

    async fn write(&self, changes: &[Change]) {
        // SAFETY: the batch copies the slices, which come with their lengths.
        unsafe {
            let batch = rocksdb_writebatch_create();
            for (key, value) in changes {
                let (key, len) = (key.as_ptr(), key.len());
                match value {
                    Some(value) => {
                        rocksdb_writebatch_put(batch, key, len, value.as_ptr(), value.len())
                    }
                    None => rocksdb_writebatch_delete(batch, key, len),
                }
            }
            checked(|failure| rocksdb_write(self.db, self.writing, batch, failure));
            rocksdb_writebatch_destroy(batch);
        }
    }

    async fn flush(&self) {
        // SAFETY: the options outlive the call, which waits for the flush.
        unsafe {
            let options = rocksdb_flushoptions_create();
            checked(|failure| rocksdb_flush(self.db, options, failure));
            rocksdb_flushoptions_destroy(options);
        }
    }

    async fn get(&self, key: &Key) -> u64 {
        let (key, mut len) = (key.as_ptr(), key.len());
        // SAFETY: the value is read while it is pinned.
        unsafe {
            let pinned =
                checked(|failure| rocksdb_get_pinned(self.db, self.reading, key, len, failure));
            assert!(!pinned.is_null());
            let value = rocksdb_pinnableslice_value(pinned, &raw mut len);
            let number = number_of(std::slice::from_raw_parts(value, len));
            rocksdb_pinnableslice_destroy(pinned);
            number
        }
    }

    async fn scan(&self, start: &Key, records: usize) -> u64 {
        let (mut sum, mut len) = (0, 0);
        // SAFETY: each value is read while the iterator is valid, and before it moves.
        unsafe {
            let iterator = rocksdb_create_iterator(self.db, self.reading);
            rocksdb_iter_seek(iterator, start.as_ptr(), start.len());
            for _ in 0..records {
                assert_ne!(rocksdb_iter_valid(iterator), 0);
                let value = rocksdb_iter_value(iterator, &raw mut len);
                sum += number_of(std::slice::from_raw_parts(value, len));
                rocksdb_iter_next(iterator);
            }
            rocksdb_iter_destroy(iterator);
        }
        sum
    }

    async fn compact(&mut self) -> bool {
        // SAFETY: null bounds stand for all keys.
        unsafe { rocksdb_compact_range(self.db, null(), 0, null(), 0) };
        true
    }

    async fn close(self) {
        // SAFETY: this is the last use of each.
        unsafe {
            rocksdb_close(self.db);
            rocksdb_readoptions_destroy(self.reading);
            rocksdb_writeoptions_destroy(self.writing);
        }
    }
}
